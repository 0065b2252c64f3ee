//! Checks that the counts, queues and holds of subscriptions follow from their links and leases.

use std::collections::{BTreeMap, BTreeSet};

use super::id::SubscriptionId;
use super::pool_row::{Queue, QueueState};
use super::row::{Lease, Link, Subscription, SubscriptionRow};
use crate::stream::name::StreamName;

/// The rows of one subscription.
#[derive(Default)]
struct Rows<'a> {
    subscription: Option<&'a Subscription>,
    links: Vec<&'a Link>,
    places: BTreeSet<(Queue, u64, &'a StreamName)>,
    leases: BTreeMap<u64, &'a Lease>,
    listings: BTreeMap<u64, Vec<&'a StreamName>>,
    holds: BTreeSet<(&'a StreamName, u64)>,
}

/// The first inconsistency among all rows of a group.
#[must_use]
pub fn inconsistency(rows: &[SubscriptionRow]) -> Option<String> {
    let mut all: BTreeMap<&SubscriptionId, Rows<'_>> = BTreeMap::new();
    for row in rows.iter().filter(|row| {
        !matches!(
            row,
            SubscriptionRow::Watch(_) | SubscriptionRow::Change(_) | SubscriptionRow::Closure(_)
        )
    }) {
        let own = all.entry(row.owner()).or_default();
        match row {
            SubscriptionRow::Subscription(subscription) => own.subscription = Some(subscription),
            SubscriptionRow::Link(link) => own.links.push(link),
            SubscriptionRow::Pending { index, stream, .. } => own.places.extend([(Queue::Ready, *index, stream)]),
            SubscriptionRow::Place {
                queue, rank, stream, ..
            } => own.places.extend([(*queue, *rank, stream)]),
            SubscriptionRow::Lease(lease) => own.leases.extend([(lease.generation, &**lease)]),
            SubscriptionRow::Listing {
                generation, entries, ..
            } => {
                own.listings
                    .insert(*generation, entries.iter().map(|entry| &entry.stream).collect());
            }
            SubscriptionRow::Hold { stream, generation, .. } => own.holds.extend([(stream, *generation)]),
            _ => {}
        }
    }
    all.into_iter()
        .find_map(|(id, rows)| Some(format!("subscription `{id}`: {}", rows.check().err()?)))
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, stored: T, derived: T) -> Result<(), String> {
    match stored == derived {
        true => Ok(()),
        false => Err(format!("{what} are {stored:?}, but should be {derived:?}")),
    }
}

impl Rows<'_> {
    fn check(&self) -> Result<(), String> {
        let row = self.subscription.ok_or("it does not exist, but has rows")?;
        let count =
            |is_counted: &dyn Fn(&Link) -> bool| self.links.iter().filter(|link| is_counted(link)).count() as u64;
        let bytes = self
            .links
            .iter()
            .map(|link| link.tail.0.saturating_sub(link.acked.0))
            .fold(0, u64::wrapping_add);
        same(
            "the counts of links, pending links and pending bytes",
            [row.links, row.pending_links, row.pending_bytes],
            [count(&|_| true), count(&Link::is_pending), bytes],
        )?;
        let mut places = BTreeSet::new();
        for link in &self.links {
            places.extend(
                Queue::ALL
                    .into_iter()
                    .filter_map(|queue| Some((queue, link.rank(queue)?, &link.stream))),
            );
            let is_held = self
                .holds
                .range((&link.stream, 0)..=(&link.stream, u64::MAX))
                .next()
                .is_some();
            let is_ready = link.is_pending() && !is_held && link.rank(Queue::Deferred).is_none();
            if is_ready != link.queued.is_some() {
                return Err(format!("the queue disagrees with its link to `{}`", link.stream));
            }
        }
        if let Some((queue, _, stream)) = places.symmetric_difference(&self.places).next() {
            return Err(format!("the queue {queue:?} disagrees with its link to `{stream}`"));
        }
        same(
            "the listings",
            Vec::from_iter(self.listings.keys()),
            Vec::from_iter(self.leases.keys()),
        )?;
        let shared = self
            .listings
            .iter()
            .filter(|(generation, _)| !self.leases[generation].is_exclusive);
        let holds = shared.flat_map(|(generation, streams)| streams.iter().map(|stream| (*stream, *generation)));
        same("the holds", &self.holds, &holds.collect())?;
        let Some(pool) = &row.pool else {
            return same("the leases", self.leases.len(), 0);
        };
        let state = |queue| {
            let members = || places.iter().filter(move |(of, ..)| *of == queue);
            QueueState {
                len: members().count() as u64,
                head: members().next().map(|(_, rank, stream)| (*rank, (*stream).clone())),
            }
        };
        same("the queues", &pool.queues, &Queue::ALL.map(state))?;
        let failing = count(&|link| link.progress.as_ref().is_some_and(|progress| progress.attempts > 0));
        let parked = count(&|link| link.progress.as_ref().is_some_and(|progress| progress.is_parked()));
        let exclusive = self.leases.values().filter(|lease| lease.is_exclusive).count() as u64;
        same(
            "the counts of leases, exclusive leases, failing links and parked links",
            [
                pool.leases.into(),
                pool.is_exclusive.into(),
                pool.failing_links,
                pool.parked_links,
            ],
            [self.leases.len() as u64, exclusive, failing, parked],
        )
    }
}
