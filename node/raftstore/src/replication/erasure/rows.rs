//! Rows that still refer to deleted data: unfinished deletions, forks and subscriptions.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use node_model::stream::subscription::{Delivery, Phase, RegistrationState, SubscriptionId, SubscriptionRow};
use node_model::stream::{Offset, Reference, StreamName};

use super::wait::{ErasureWait, ErasureWaiter};
use crate::keys::{Key, KeyRange};
use crate::replication::maintenance::pacing::paced;
use crate::replication::read::view::GroupView;
use crate::replication::state_machine::rows::{PAGE, next_key};

impl GroupView {
    /// Waits until the streams that are due at `now_ms` have expired, and until other groups have processed the
    /// deletions in this one.
    pub async fn finish_deletions(&self, now_ms: u64, waiter: &mut ErasureWaiter<'_>) -> io::Result<()> {
        let kinds: [&(dyn Fn(GroupId, u64) -> KeyRange + Sync); 6] = [
            &|group, generation| KeyRange::deadlines(group, generation, now_ms),
            &KeyRange::deleting,
            &KeyRange::fork_intents,
            &KeyRange::unconfirmed_references,
            &KeyRange::blobs,
            &KeyRange::subscription_rows,
        ];
        let unfinished = move |view: &Self, key: Key<'_>, value: &[u8]| {
            Ok(view.is_unfinished(key, value, now_ms)?.then(|| key.encode()))
        };
        for kind in kinds {
            let keys: Vec<Bytes> = self.select(kind, unfinished).await?;
            for key in keys {
                while let Some(value) = self.machine.index.get(&key)?
                    && self.is_unfinished(Key::decode(&key)?, &value, now_ms)?
                {
                    waiter.pause(ErasureWait::Deletions).await;
                }
                rt::yield_now().await;
            }
        }
        Ok(())
    }

    fn is_unfinished(&self, key: Key<'_>, value: &[u8], now_ms: u64) -> io::Result<bool> {
        let is_deleted = |stream: &StreamName, incarnation: u64| {
            let row = self.row(stream)?;
            Ok(row.is_none_or(|row| row.is_tombstone || row.incarnation != incarnation))
        };
        match key {
            Key::Deadline { bucket, name, .. } => {
                let row = self.row(&StreamName::from_parts(bucket, name))?;
                Ok(row
                    .and_then(|row| row.next_expiry_ms())
                    .is_some_and(|due_ms| due_ms <= now_ms))
            }
            Key::Subscription { .. } => match SubscriptionRow::decode(value)? {
                SubscriptionRow::Change(change) | SubscriptionRow::Closure(change) => {
                    is_deleted(&change.stream, change.incarnation)
                }
                SubscriptionRow::Subscription(subscription) => {
                    Ok(subscription.phase == Phase::Deleting || subscription.backfill().is_some())
                }
                SubscriptionRow::Registration(registration) => Ok(registration.state == RegistrationState::Removing),
                SubscriptionRow::Watch(watch) => Ok(!watch.is_confirmed),
                _ => Ok(false),
            },
            _ => Ok(true),
        }
    }

    /// The forks that keep the name or trimmed data of their source, each after its source.
    pub async fn retained_by_forks(&self) -> io::Result<Vec<(StreamName, StreamName)>> {
        let retaining = |view: &Self, _: Key<'_>, value: &[u8]| {
            let reference = Reference::decode(value)?;
            let kept = reference.kept();
            let is_retained = view
                .row(&reference.source)?
                .is_some_and(|source| source.is_tombstone || kept.overlaps(&(Offset(0)..source.earliest)));
            Ok(is_retained.then_some((reference.source, reference.fork)))
        };
        self.select(&KeyRange::references, retaining).await
    }

    /// The streams to which the subscriptions of the group append their wake events.
    pub async fn wake_streams(&self) -> io::Result<BTreeSet<StreamName>> {
        let wake_stream = |_: &Self, _: Key<'_>, value: &[u8]| {
            let SubscriptionRow::Subscription(subscription) = SubscriptionRow::decode(value)? else {
                return Ok(None);
            };
            Ok(match &subscription.config.delivery {
                Delivery::PullWake { wake_stream } => Some(wake_stream.clone()),
                Delivery::Webhook { .. } => None,
            })
        };
        let streams = self.select(&KeyRange::subscription_rows, wake_stream).await?;
        Ok(streams.into_iter().collect())
    }

    /// The subscriptions that store the name of a deleted or unlinked stream.
    pub async fn retaining_subscriptions(&self) -> io::Result<Vec<SubscriptionId>> {
        let retaining = |view: &Self, _: Key<'_>, value: &[u8]| {
            let row = SubscriptionRow::decode(value)?;
            let named: Vec<&StreamName> = match &row {
                SubscriptionRow::Link(link) if link.is_missing => return Ok(Some(link.id.clone())),
                SubscriptionRow::Snapshot { entries, .. } | SubscriptionRow::Listing { entries, .. } => {
                    entries.iter().map(|entry| &entry.stream).collect()
                }
                SubscriptionRow::Subscription(subscription) => subscription
                    .control
                    .iter()
                    .flat_map(|control| &control.isolated)
                    .collect(),
                _ => Vec::new(),
            };
            for stream in named {
                if view.subscriptions(|rows, _| rows.link(row.owner(), stream))?.is_none() {
                    return Ok(Some(row.owner().clone()));
                }
            }
            Ok(None)
        };
        let mut ids = self.select(&KeyRange::subscription_rows, retaining).await?;
        ids.sort();
        ids.dedup();
        Ok(ids)
    }

    /// Filters and maps the rows of one kind, a page at a time on a blocking thread.
    pub(super) async fn select<T: Send + 'static>(
        &self,
        kind: &(dyn Fn(GroupId, u64) -> KeyRange + Sync),
        filter: impl Fn(&Self, Key<'_>, &[u8]) -> io::Result<Option<T>> + Copy + Send + 'static,
    ) -> io::Result<Vec<T>> {
        let generation = self.machine.state().generation();
        let range = kind(self.machine.group, generation);
        let (mut next, mut selected) = (Some(range.from), Vec::new());
        while let Some(from) = next {
            let (view, to) = (self.clone(), range.to.clone());
            let scanning = rt::blocking(move || {
                let page = view.machine.index.scan(&from, &to, PAGE.get())?;
                for (key, value) in &page {
                    selected.extend(filter(&view, Key::decode(key)?, value)?);
                }
                let last = page.last().filter(|_| page.len() == PAGE.get());
                io::Result::Ok((last.map(|(key, _)| next_key(key)), selected))
            });
            (next, selected) = paced(scanning).await.map_err(io::Error::other)??;
        }
        if self.machine.state().generation() != generation {
            return Err(io::Error::other("a Raft snapshot replaced the replica during a scan"));
        }
        Ok(selected)
    }
}
