//! The chosen streams of a backup, with their buckets and positions, as the source of a transfer.

use std::collections::BTreeSet;

use async_trait::async_trait;
use bytes::Bytes;
use node_coldstorage::backup::restore::PastStream;
use node_dataplane::copy_api::{AppendInfo, ProducerPage, StreamState};
use node_model::stream::{Lifetime, Offset};

use super::{Moment, Undo, some_of, unreadable};
use crate::subscriptions::Position;
use crate::turn::{LARGE, Turn};
use crate::{
    BucketInfo, Failure, Item, Limits, Protection, SnapshotInfo, Source, SourceStream, StreamInfo, SubscriptionItem,
    Transfer,
};

/// The items of an [`Undo`].
pub struct BackupSource<'a> {
    undo: &'a Undo,
    items: Box<dyn Iterator<Item = Item<BackupStream<'a>>> + 'a>,
    buckets: Vec<BucketInfo>,
}

/// One of its streams.
pub struct BackupStream<'a> {
    undo: &'a Undo,
    transfer: &'a Transfer,
    stream: &'a PastStream,
    turn: Turn,
}

impl Undo {
    /// The source for the transfer of its request.
    pub fn source<'a>(&'a self, transfer: &'a Transfer) -> Result<BackupSource<'a>, Failure> {
        let positions = self
            .positions(transfer)
            .map_err(unreadable)?
            .into_iter()
            .map(Item::Subscription);
        let buckets = self.buckets.iter().map(|(name, retention)| {
            let retention = Limits {
                age_seconds: retention.age_ms.map(|ms| ms / 1000),
                bytes: retention.bytes,
            };
            BucketInfo {
                name: name.clone(),
                retention,
            }
        });
        let buckets: Vec<BucketInfo> = buckets.collect();
        let turn = Turn::default();
        let streams = self.streams.iter().map(move |chosen| {
            let (undo, stream, turn) = (self, &chosen.stream, turn.another());
            Item::Stream(
                stream.name.clone(),
                BackupStream {
                    undo,
                    transfer,
                    stream,
                    turn,
                },
            )
        });
        let items = positions
            .chain(buckets.clone().into_iter().map(Item::Bucket))
            .chain(streams);
        Ok(BackupSource {
            undo: self,
            items: Box::new(items),
            buckets,
        })
    }

    fn positions(&self, transfer: &Transfer) -> std::io::Result<Vec<SubscriptionItem>> {
        let subscriptions = self.history.subscriptions()?;
        let wake_streams: BTreeSet<_> = subscriptions
            .iter()
            .filter_map(|one| one.config.wake_stream())
            .collect();
        let mut items = Vec::new();
        for subscription in &subscriptions {
            let (mut positions, mut in_doubt) = (Vec::new(), Vec::new());
            for chosen in &self.streams {
                let PastStream { name, row, .. } = &chosen.stream;
                let Some(cursor) = self.history.cursor(subscription, &chosen.stream)? else {
                    continue;
                };
                // A pattern ignores wake events, but their copies are ordinary appends.
                let has_no_jobs = chosen.is_duplicate || (wake_streams.contains(name) && !cursor.is_explicit);
                let acked = if has_no_jobs {
                    row.tail
                } else {
                    cursor.acked.min(row.tail)
                };
                let is_close_acked = row.closed.is_some() && (has_no_jobs || cursor.is_close_acked);
                positions.push(Position::new(name.path(), cursor.is_explicit, acked, is_close_acked));
                in_doubt.extend(cursor.is_in_doubt.then_some(&chosen.stream));
            }
            if let Some(streams) = some_of(in_doubt) {
                transfer.report.warn(&format!(
                    "subscription {} may repeat jobs of {streams}: a wake ended after the deletion, and may have \
                     skipped them",
                    subscription.id
                ));
            }
            items.extend(SubscriptionItem::pages(subscription.id.as_str(), &positions, None));
        }
        Ok(items)
    }
}

#[async_trait(?Send)]
impl<'a> Source for BackupSource<'a> {
    type Stream = BackupStream<'a>;

    async fn next(&mut self) -> Result<Option<Item<Self::Stream>>, Failure> {
        Ok(self.items.next())
    }

    fn buckets(&self) -> Result<Vec<BucketInfo>, Failure> {
        Ok(self.buckets.clone())
    }

    async fn protection(&self) -> Result<Protection, Failure> {
        let undo = self.undo;
        if undo.is_for_owner {
            return Ok(Protection::unchanged());
        }
        let revoked = undo.revoked.as_ref().map(|revoked| undo.rules.names_of(revoked));
        Ok(Protection::stored(undo.is_protected, revoked))
    }

    fn is_backup(&self) -> bool {
        true
    }
}

#[async_trait(?Send)]
impl SourceStream for BackupStream<'_> {
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        let (PastStream { name, row, .. }, Transfer { report, clock, .. }) = (self.stream, self.transfer);
        let snapshot_lost = row.snapshot.is_none() && row.lifecycle.had_snapshot && row.earliest.0 > 0;
        let mut info = StreamInfo::from(&StreamState::of(name, row, self.stream.restores(), snapshot_lost));
        let now_ms = clock.now_ms().max(self.undo.end_ms);
        if self.undo.revives_expired && matches!(row.lifetime, Lifetime::ExpiresAt { ms } if ms <= now_ms) {
            report.warn(&format!("{name} has expired, and is extracted without an expiry time"));
            info.expires_at = None;
        }
        // Commit times are kept, so the limit would at once remove the state that the user has asked for.
        if let (Moment::At(_), Some(age_ms)) = (self.undo.moment, row.retention.age_ms)
            && let Some(first) = self.appends(row.earliest.0).await?.first()
            && first.time_ms.saturating_add(age_ms) <= now_ms
        {
            report.warn(&format!(
                "{name} has data older than its retention, and is extracted without the age limit"
            ));
            info.retention.age_seconds = None;
        }
        Ok(Some(info))
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        self.undo
            .history
            .read(self.stream, Offset(offset))
            .await
            .map_err(unreadable)
    }

    async fn appends(&mut self, offset: u64) -> Result<Vec<AppendInfo>, Failure> {
        self.undo
            .history
            .appends(self.stream, Offset(offset))
            .map_err(unreadable)
    }

    async fn producers(&mut self, after: &str) -> Result<ProducerPage, Failure> {
        self.stream.producers(after).map_err(unreadable)
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some(snapshot) = &self.stream.row.snapshot else {
            return Ok(None);
        };
        if snapshot.len > LARGE.get_u64() {
            self.turn.take().await;
        }
        let info = SnapshotInfo {
            offset: snapshot.offset.0,
            content_type: snapshot.content_type.clone(),
        };
        Ok(Some((info, self.stream.snapshot().await.map_err(unreadable)?)))
    }
}
