//! How far subscriptions had processed a stream. A link forgets that when it learns of the deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use node_model::stream::subscription::{
    Action, Close, ControlAction, Link, Observation, Operation, Phase, PoolAction, SnapshotEntry, StreamFailure,
    StreamTail, Subscription, SubscriptionId, SubscriptionOp,
};
use node_model::stream::{Offset, StreamName};
use node_raftstore::subscription_repair::first_append_since;

use super::reports::{ReplayedWake, reporting_wake};
use super::{History, Part, PastStream};

/// The last cursor of a subscription in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PastCursor {
    pub acked: Offset,
    /// Whether a close of the stream would cause no further wake.
    pub is_close_acked: bool,
    pub is_explicit: bool,
    /// Whether a wake ended after the deletion, and left it open whether its jobs were done or skipped.
    pub is_in_doubt: bool,
}

/// The links that a replay has dropped.
#[derive(Default)]
pub(super) struct Cursors {
    /// Each with the generation of the cluster, in the order of the replay.
    dropped: BTreeMap<(SubscriptionId, StreamName), Vec<(u64, Link)>>,
    /// The wakes that listed them then, by the subscription's incarnation and generation.
    in_flight: BTreeMap<(SubscriptionId, u64, u64), (Vec<SnapshotEntry>, ReplayedWake)>,
    /// See [`PastCursor::is_in_doubt`]. With the incarnation of the stream.
    in_doubt: BTreeSet<(SubscriptionId, StreamName, u64)>,
}

/// What a command tells a subscription about a stream.
pub(super) struct Sighting<'a> {
    pub(super) id: &'a SubscriptionId,
    pub(super) stream: &'a StreamName,
    /// `None` if it is deleted.
    pub(super) incarnation: Option<u64>,
}

impl<'a> Sighting<'a> {
    pub(super) fn all_in(op: &'a SubscriptionOp) -> Vec<Self> {
        let of = |id, one: &'a Observation| Self {
            id,
            stream: &one.stream,
            incarnation: one.tail.map(|_| one.incarnation),
        };
        let (id, action) = match op {
            SubscriptionOp::Act(id, action) => (id, &**action),
            SubscriptionOp::Notify(all) => {
                return all.iter().map(|one| of(&one.subscription.id, &one.observed)).collect();
            }
            SubscriptionOp::Notified(_) | SubscriptionOp::Watch(_) | SubscriptionOp::Restore(_) => return Vec::new(),
        };
        let read = |stream, current: Option<StreamTail>| Self {
            id,
            stream,
            incarnation: current.map(|current| current.incarnation),
        };
        match action {
            Action::Issue { observed, .. }
            | Action::Claim { observed, .. }
            | Action::Pool(PoolAction::Issue { observed, .. })
            | Action::Control(ControlAction::Backfill { observed, .. }) => {
                observed.iter().map(|one| of(id, one)).collect()
            }
            Action::Ack { acks, .. } | Action::Pool(PoolAction::Finish { acks, .. }) => {
                acks.iter().map(|ack| read(&ack.stream, ack.current)).collect()
            }
            Action::Pool(PoolAction::Operate {
                operation: Operation::Seek { stream, current, .. },
                ..
            }) => vec![read(stream, Some(*current))],
            _ => Vec::new(),
        }
    }
}

impl Cursors {
    /// Records a link that the next command may drop.
    pub(super) fn record(&mut self, part: &Part, id: &SubscriptionId, stream: &StreamName) -> io::Result<()> {
        part.view.subscriptions(|rows, catalog| {
            let Some(link) = rows.link(id, stream)?.filter(|link| !link.is_missing) else {
                return Ok(());
            };
            if link.is_pending()
                && let Some(subscription) = rows.subscription(id)?
            {
                let holder = rows.holder(id, stream)?;
                for lease in catalog
                    .leases(id)
                    .filter(|lease| lease.is_exclusive || Some(lease.generation) == holder)
                {
                    let listed = rows.granted(&subscription, lease)?.streams.into_iter();
                    let wake = self
                        .in_flight
                        .entry((id.clone(), subscription.incarnation, lease.generation));
                    let (entries, _) = wake.or_insert_with(|| (Vec::new(), ReplayedWake::of(lease)));
                    entries.extend(listed.filter(|entry| entry.stream == *stream));
                }
            }
            let links = self.dropped.entry((id.clone(), stream.clone())).or_default();
            links.push((part.generation, link));
            Ok(())
        })
    }

    /// Counts the jobs that a worker finished just after the deletion. The subscription accepts and ignores that.
    ///
    /// Only an offset shows that: `done` alone is also the response of a worker that has skipped the missing stream.
    pub(super) fn acknowledge(&mut self, op: &SubscriptionOp) {
        let SubscriptionOp::Act(id, action) = op else { return };
        let Some(claims) = reporting_wake(action) else { return };
        let key = (id.clone(), claims.incarnation, claims.generation);
        let Some((listed, wake)) = self.in_flight.get_mut(&key) else {
            return;
        };
        let Some(report) = wake.apply(action) else { return };
        for entry in listed.iter() {
            let links = self.dropped.get_mut(&(id.clone(), entry.stream.clone()));
            let Some((_, link)) = links
                .into_iter()
                .flatten()
                .rfind(|(_, link)| link.incarnation == entry.incarnation)
            else {
                continue;
            };
            let is_done = report
                .failures
                .as_ref()
                .is_some_and(|failures| StreamFailure::of(failures, &entry.stream).is_none());
            let named = report.offsets.get(&entry.stream).copied();
            if let Some(offset) = named {
                // Beyond the listed tail, the worker may have read another incarnation.
                link.acked = link.acked.max(offset.min(entry.tail));
            }
            let ends_close = is_done && entry.is_closed() && link.acked == link.tail;
            // In a wake that also lists data, the offset may stand for that data alone.
            if ends_close && named.is_some() && entry.acked == entry.tail {
                link.close = Some(Close::Acknowledged);
            } else if ends_close || (is_done && report.covers_listed && link.acked < entry.tail) {
                self.in_doubt
                    .insert((id.clone(), entry.stream.clone(), entry.incarnation));
            }
        }
    }
}

impl History {
    /// The subscriptions that exist at its end.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn subscriptions(&self) -> io::Result<Vec<Subscription>> {
        let mut all = Vec::new();
        for part in self.ends() {
            all.extend(
                part.view
                    .subscriptions(|rows, _| rows.subscriptions(None, usize::MAX))?,
            );
        }
        all.retain(|subscription| subscription.phase != Phase::Deleting);
        Ok(all)
    }

    /// The last cursor of a subscription in a stream, if it covers it. It may be past this state's tail.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn cursor(&self, subscription: &Subscription, stream: &PastStream) -> io::Result<Option<PastCursor>> {
        let (id, PastStream { name, row, .. }) = (&subscription.id, stream);
        let is_matched = subscription.config.matches(name);
        if !is_matched && subscription.explicit_links == 0 {
            return Ok(None);
        }
        let mut links = self
            .cursors
            .dropped
            .get(&(id.clone(), name.clone()))
            .cloned()
            .unwrap_or_default();
        for part in self.parts_of(self.group_of(&id.name())) {
            let link = part.view.subscriptions(|rows, _| rows.link(id, name))?;
            links.extend(link.map(|link| (part.generation, link)));
        }
        let is_explicit = links.iter().any(|(_, link)| link.explicit.is_some());
        if !is_matched && !is_explicit {
            return Ok(None);
        }
        // Another generation may have other data at the same offsets.
        links.retain(|(generation, link)| *generation == stream.part.generation && !link.is_missing);
        let links = || links.iter().map(|(_, link)| link);
        let furthest = |link: &&Link| (link.incarnation, link.acked, link.close == Some(Close::Acknowledged));
        let mut link = links()
            .filter(|link| link.incarnation == row.incarnation)
            .max_by_key(furthest);
        if link.is_some_and(|link| link.is_suspended()) {
            // An interrupted undo left this copy, so the cursor is still that of its original.
            link = self
                .original(stream)
                .and_then(|original| links().filter(|link| link.incarnation == original).max_by_key(furthest))
                .or(link);
        }
        let triggers = subscription.triggers();
        let is_close_acked = match link.and_then(|link| link.close) {
            Some(close) => close == Close::Acknowledged,
            None => !triggers.existing_data && row.last_arrival_ms() < subscription.created_ms,
        };
        let acked = match link {
            Some(link) => link.acked,
            // Nothing was appended under its watch, or the stream was deleted before the notification.
            None => {
                let watched_from = first_append_since(&stream.part.view, row, subscription.created_ms)?;
                triggers.link_start(watched_from, row.inherited())
            }
        };
        let key = link.map(|link| (id.clone(), name.clone(), link.incarnation));
        Ok(Some(PastCursor {
            acked,
            is_close_acked,
            is_explicit,
            is_in_doubt: key.is_some_and(|key| self.cursors.in_doubt.contains(&key)),
        }))
    }

    /// The deleted incarnation of the same name that a stream is a copy of.
    fn original(&self, copy: &PastStream) -> Option<u64> {
        let mut deleted = self.deletions.iter().map(|deletion| &deletion.stream);
        deleted
            .find(|stream| copy.is_copy_of(stream))
            .map(|stream| stream.row.incarnation)
    }
}
