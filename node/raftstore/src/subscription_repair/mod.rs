//! Repair of subscriptions after their groups and those of their streams were restored from different moments.
//!
//! | what may be wrong | repair |
//! |---|---|
//! | a worker of the lost cluster holds a token, or has seen a later generation | end the wake, replace the secret, raise the generation |
//! | a link is ahead of its stream, or behind it with no entry in the outbox | set its tail to the stream's, and its cursor to at most that |
//! | a link is of another incarnation, or a matching stream has none | start it at the first append since the subscription's creation |
//! | a watch is missing or obsolete | replace all watches by those that the subscriptions have registered |
//!
//! Work may be repeated, but every restored append that is not acknowledged is pending afterwards. A restore that crashes repeats all of
//! this. Watches are replaced last, because the repair of links reads the old ones.

use std::collections::BTreeMap;
use std::io;

use net::entropy::Entropy;
use net::rt::Quantum;
use node_model::ids::GroupId;
use node_model::stream::subscription::{
    Link, Phase, RegistrationState, RestoreStep, Secret, StreamTail, Subscription, Target,
};
use node_model::stream::{Offset, StreamName, StreamRow, group_of};

use crate::replication::{GroupView, Groups};

/// How far the time of a subscription's group may have been ahead of that of a stream's group, in milliseconds.
const CLOCK_SKEW_MS: u64 = 60_000;

/// Rows that are read at once.
const PAGE: Quantum = Quantum::new(1..=1024);

/// Steps, by the group that applies them.
pub(crate) type Steps = BTreeMap<GroupId, Vec<RestoreStep>>;

/// All repairs. It is empty for a cluster that has no subscriptions, whose members may not read their log format.
#[derive(Default)]
pub struct Plan {
    /// For the groups of subscriptions.
    pub subscriptions: Steps,
    /// For the groups of streams.
    pub watches: Steps,
}

impl Plan {
    /// Reads all links; and all streams, if there is a pattern.
    pub fn of(groups: &Groups, entropy: &dyn Entropy) -> io::Result<Self> {
        let mut plan = Self::default();
        for group in groups.ids() {
            let view = groups.view(group);
            if view.subscription_catalog(|catalog| catalog.has_watches() || catalog.outbox_rows() > 0) {
                plan.watches.insert(group, vec![RestoreStep::ClearWatches]);
            }
        }
        // The high half is the restore counter, which exceeds that of the lost cluster.
        let generation = groups.restores() & !u64::from(u32::MAX);
        let mut with_pattern = Vec::new();
        for group in groups.ids() {
            let all = groups
                .view(group)
                .subscriptions(|rows, _| rows.subscriptions(None, usize::MAX))?;
            for subscription in all.into_iter().filter(|found| found.phase != Phase::Deleting) {
                plan.subscriptions.entry(group).or_default().push(RestoreStep::Reset {
                    id: subscription.id.clone(),
                    secret: Secret(entropy.bytes()),
                    generation,
                });
                plan.repair_links(groups, &subscription)?;
                plan.put_watches(groups, &subscription)?;
                if subscription.config.pattern.is_some() {
                    with_pattern.push(subscription);
                }
            }
        }
        if !with_pattern.is_empty() {
            for group in groups.ids() {
                plan.link_matching_streams(groups, &groups.view(group), &with_pattern)?;
            }
        }
        Ok(plan)
    }

    fn repair_links(&mut self, groups: &Groups, subscription: &Subscription) -> io::Result<()> {
        let home = groups.view(subscription.id.group(groups.count()));
        let mut after = None;
        loop {
            let links = home.subscriptions(|rows, _| rows.links(&subscription.id, after.as_ref(), PAGE.get()))?;
            for link in &links {
                let view = groups.view(group_of(&link.stream, groups.count()));
                let row = view.row(&link.stream)?.filter(|row| !row.is_tombstone);
                let current = row.as_deref().and_then(StreamTail::of);
                let is_closed = match &row {
                    // A close from before the subscription causes no wake.
                    Some(row) if has_close(subscription, row) => {
                        link.close.is_some()
                            || row.last_arrival_ms() >= watched_since_ms(&view, subscription, Some(&link.stream))?
                    }
                    _ => false,
                };
                let acked = match (cursor_repair(link, current), &row) {
                    (CursorRepair::Keep, _) if link.close.is_some() == is_closed => continue,
                    (CursorRepair::Keep | CursorRepair::Clamp, Some(row)) => link.acked.min(row.tail),
                    (CursorRepair::Restart, Some(row)) => {
                        let since_ms = watched_since_ms(&view, subscription, Some(&link.stream))?;
                        link_start(&view, subscription, row, since_ms)?
                    }
                    (_, None) => Offset(0),
                };
                self.set_link(groups, subscription, &link.stream, row.as_deref(), acked);
            }
            if links.len() < PAGE.get() {
                return Ok(());
            }
            after = links.into_iter().last().map(|link| link.stream);
        }
    }

    /// Links the streams of one group that have matched a pattern since its creation, and whose notification is lost.
    fn link_matching_streams(
        &mut self,
        groups: &Groups,
        view: &GroupView,
        with_pattern: &[Subscription],
    ) -> io::Result<()> {
        let since = with_pattern
            .iter()
            .map(|subscription| watched_since_ms(view, subscription, None));
        let since = since.collect::<io::Result<Vec<u64>>>()?;
        view.each_stream(|stream, row| {
            for (subscription, &since_ms) in with_pattern.iter().zip(&since) {
                if row.is_tombstone || row.last_arrival_ms() < since_ms || !subscription.config.matches(stream) {
                    continue;
                }
                let home = groups.view(subscription.id.group(groups.count()));
                if home
                    .subscriptions(|rows, _| rows.link(&subscription.id, stream))?
                    .is_some()
                {
                    continue;
                }
                let acked = link_start(view, subscription, row, since_ms)?;
                if acked < row.tail || has_close(subscription, row) {
                    self.set_link(groups, subscription, stream, Some(row), acked);
                }
            }
            Ok(())
        })
    }

    fn set_link(
        &mut self,
        groups: &Groups,
        subscription: &Subscription,
        stream: &StreamName,
        row: Option<&StreamRow>,
        acked: Offset,
    ) {
        let steps = self
            .subscriptions
            .entry(subscription.id.group(groups.count()))
            .or_default();
        steps.push(RestoreStep::SetLink {
            id: subscription.id.clone(),
            stream: stream.clone(),
            current: row.and_then(StreamTail::of),
            acked,
        });
        if row.is_some_and(|row| has_close(subscription, row)) {
            steps.push(RestoreStep::CloseLink {
                id: subscription.id.clone(),
                stream: stream.clone(),
            });
        }
    }

    fn put_watches(&mut self, groups: &Groups, subscription: &Subscription) -> io::Result<()> {
        let home = groups.view(subscription.id.group(groups.count()));
        for registration in home.subscriptions(|rows, _| rows.registrations(&subscription.id))? {
            if registration.state == RegistrationState::Removing {
                continue;
            }
            let watching: Vec<GroupId> = match &registration.target {
                Target::Stream(stream) => vec![group_of(stream, groups.count())],
                Target::Pattern(_) => groups.ids().collect(),
            };
            for group in watching {
                let steps = self.watches.entry(group).or_default();
                steps.push(RestoreStep::PutWatch {
                    subscription: subscription.reference(),
                    target: registration.target.clone(),
                    version: registration.version,
                    excluded: subscription.config.wake_stream().cloned(),
                });
                if subscription.triggers().skips_inherited {
                    steps.push(RestoreStep::WatchTriggers {
                        subscription: subscription.reference(),
                        target: registration.target.clone(),
                        triggers: subscription.triggers(),
                    });
                }
                if subscription.triggers().closes {
                    steps.push(RestoreStep::WatchCloses {
                        subscription: subscription.reference(),
                        target: registration.target.clone(),
                    });
                }
            }
        }
        Ok(())
    }
}

/// Whether a stream has a close that wakes a subscription.
fn has_close(subscription: &Subscription, row: &StreamRow) -> bool {
    subscription.triggers().closes && row.closed.is_some()
}

/// What becomes of the cursor of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CursorRepair {
    /// The link agrees with its stream.
    Keep,
    /// The link is of the restored incarnation, but has another tail.
    Clamp,
    /// The cursor says nothing about the restored stream.
    Restart,
}

fn cursor_repair(link: &Link, current: Option<StreamTail>) -> CursorRepair {
    match current {
        // Any other incarnation may be from the lost end of a log, and higher than that of the next stream of this name.
        None if link.is_missing && link.incarnation == 0 => CursorRepair::Keep,
        Some(current) if current.incarnation == link.incarnation && !link.is_missing => match current.tail == link.tail
        {
            true => CursorRepair::Keep,
            false => CursorRepair::Clamp,
        },
        _ => CursorRepair::Restart,
    }
}

/// A time of a stream's group before which no append to `stream`, or to one that matches the pattern, concerned a subscription.
fn watched_since_ms(view: &GroupView, subscription: &Subscription, stream: Option<&StreamName>) -> io::Result<u64> {
    if subscription.triggers().existing_data {
        return Ok(0);
    }
    let pattern = subscription.config.pattern.clone().map(Target::Pattern);
    let mut since_ms = subscription.created_ms.saturating_sub(CLOCK_SKEW_MS);
    for target in pattern.into_iter().chain(stream.cloned().map(Target::Stream)) {
        // A watch has the time of this group, however far that of the subscription's group was ahead.
        if let Some(watch) = view.subscriptions(|rows, _| rows.watch(&subscription.reference(), &target))? {
            since_ms = since_ms.min(watch.installed_ms);
        }
    }
    Ok(since_ms)
}

/// Where a link starts whose stream has been watched since this time.
fn link_start(view: &GroupView, subscription: &Subscription, row: &StreamRow, since_ms: u64) -> io::Result<Offset> {
    let watched_from = first_append_since(view, row, since_ms)?;
    Ok(subscription.triggers().link_start(watched_from, row.inherited()))
}

/// The offset of the first append that was committed at `since_ms` or later, or else the tail.
pub fn first_append_since(view: &GroupView, row: &StreamRow, since_ms: u64) -> io::Result<Offset> {
    if row.created_ms >= since_ms {
        return Ok(Offset(0));
    }
    // The latest time of an append that has none.
    let untimed_ms = view.history().map_or(row.written_ms, |history| history.times_since_ms);
    // What a fork inherits was written before its creation.
    let (mut low, mut high) = (row.earliest.max(row.inherited()).0, row.tail.0);
    while low < high {
        let middle = low + (high - low) / 2;
        let time_ms = view
            .time_at(row.incarnation, Offset(middle))
            .map_err(io::Error::other)?;
        if time_ms.unwrap_or(untimed_ms) >= since_ms {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(Offset(high))
}

#[cfg(test)]
mod tests;
