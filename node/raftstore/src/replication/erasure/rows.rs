//! Rows that still refer to deleted data: unfinished deletions, forks, subscriptions, and partly trimmed chunks.

use std::io;

use bytes::Bytes;
use net::rt;
use storage::index::Batch;

use super::wait::{ErasureWait, ErasureWaiter, paced};
use crate::ids::GroupId;
use crate::keys::{Chunk, Key, KeyRange, number};
use crate::replication::read::view::GroupView;
use crate::replication::state_machine::rows::{PAGE, next_key};
use crate::stream::subscription::{Phase, RegistrationState, SubscriptionId, SubscriptionRow};
use crate::stream::{Clip, Offset, StreamName, StreamRow};

/// A stream with trimmed bytes that no fork needs.
#[derive(Debug, Clone, Copy)]
pub struct TrimmedStream {
    pub incarnation: u64,
    pub earliest: Offset,
}

impl TrimmedStream {
    fn of(row: &[u8]) -> io::Result<Option<Self>> {
        let StreamRow {
            incarnation,
            earliest,
            refs,
            ..
        } = StreamRow::decode(row)?;
        Ok((refs == 0 && earliest > Offset(0)).then_some(Self { incarnation, earliest }))
    }
}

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

    /// The deleted or trimmed streams whose data is kept for their forks.
    pub async fn retained_by_forks(&self) -> io::Result<Vec<StreamName>> {
        let retained = |_: &Self, key: Key<'_>, value: &[u8]| {
            let (Key::Stream { bucket, name, .. }, row) = (key, StreamRow::decode(value)?) else {
                return Ok(None);
            };
            let is_retained = row.refs > 0 && (row.is_tombstone || row.earliest > Offset(0));
            Ok(is_retained.then(|| StreamName::from_parts(bucket, name)))
        };
        self.select(&KeyRange::streams, retained).await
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

    /// Marks all trimmed chunks as garbage. Those of a run that was recalled from an object store are not marked yet.
    pub(super) async fn mark_trimmed_chunks(&self) -> io::Result<()> {
        let with_trimmed_chunks = |view: &Self, _: Key<'_>, value: &[u8]| {
            let Some(stream) = TrimmedStream::of(value)? else {
                return Ok(None);
            };
            let rows = view.machine.rows(&view.machine.state());
            let trimmed = rows.chunks_ending_in(stream.incarnation, Offset(0)..stream.earliest);
            Ok(rows.chunks(trimmed, 1).next().transpose()?.map(|_| stream))
        };
        for TrimmedStream { incarnation, earliest } in self.select(&KeyRange::streams, with_trimmed_chunks).await? {
            let mut state = self.machine.state();
            let (key, mut batch) = (self.machine.rows(&state).garbage_key(incarnation), Batch::default());
            if !state.backlog.garbage.contains(&key) {
                batch.put(key, number::encode(earliest.0));
            }
            state.swept.insert(incarnation, Offset(0));
            state.has_garbage = true;
            state.rewrites.record(incarnation);
            state.backlog.observe(&batch);
            self.machine.index.write(batch)?;
        }
        Ok(())
    }

    /// The streams that have a [partly trimmed chunk](GroupView::partly_trimmed_chunk).
    pub async fn partly_trimmed_streams(&self) -> io::Result<Vec<TrimmedStream>> {
        let trimmed = |view: &Self, _: Key<'_>, value: &[u8]| {
            let Some(stream) = TrimmedStream::of(value)? else {
                return Ok(None);
            };
            Ok(view.partly_trimmed_chunk(stream)?.map(|_| stream))
        };
        self.select(&KeyRange::streams, trimmed).await
    }

    /// The chunk that has both trimmed and live bytes of a stream, with its end.
    pub fn partly_trimmed_chunk(&self, stream: TrimmedStream) -> io::Result<Option<(Offset, Chunk)>> {
        let rows = self.machine.rows(&self.machine.state());
        let first = rows
            .chunks(rows.chunks_from(stream.incarnation, stream.earliest), 1)
            .next();
        Ok(first
            .transpose()?
            .filter(|(end, chunk)| end.0 - u64::from(chunk.len) < stream.earliest.0))
    }

    /// The clips that remove the trimmed bytes from chunks in the journal.
    pub async fn journal_clips(&self) -> io::Result<Vec<Clip>> {
        let mut clips = Vec::new();
        for stream @ TrimmedStream { incarnation, earliest } in self.partly_trimmed_streams().await? {
            let found = self
                .partly_trimmed_chunk(stream)?
                .filter(|(_, row)| row.location.in_journal().is_some());
            // Only the parts of a joined row are the same on all replicas.
            let part = found.and_then(|(end, row)| row.parts(end).into_iter().find(|(end, _)| *end > earliest));
            let Some((end, chunk)) = part else { continue };
            let start = Offset(end.0 - u64::from(chunk.len));
            if start < earliest {
                let bytes = self
                    .run_bytes(incarnation, &[(end, chunk)])
                    .await
                    .map_err(io::Error::other)?;
                let crc32c = crc32c::crc32c(&bytes[(earliest.0 - start.0) as usize..]);
                clips.push(Clip {
                    incarnation,
                    earliest,
                    end,
                    crc32c,
                });
            }
        }
        Ok(clips)
    }

    /// Filters and maps the rows of one kind, a page at a time on a blocking thread.
    async fn select<T: Send + 'static>(
        &self,
        kind: &(dyn Fn(GroupId, u64) -> KeyRange + Sync),
        filter: impl Fn(&Self, Key<'_>, &[u8]) -> io::Result<Option<T>> + Copy + Send + 'static,
    ) -> io::Result<Vec<T>> {
        let generation = self.machine.state().generation;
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
        if self.machine.state().generation != generation {
            return Err(io::Error::other("a Raft snapshot replaced the replica during a scan"));
        }
        Ok(selected)
    }
}
