//! Copies streams from a [`Source`] to a destination, each of which is a server or an archive.
//!
//! | file | holds |
//! |---|---|
//! | `commands` | `stream copy`, `export` and `import` |
//! | `model` | what a source provides |
//! | `server_source`, `server_stream`, `foreign` | a server as the source; one of its streams; opaque offsets |
//! | `server_destination`, `plan`, `appender` | a server as the destination; existing streams; verified appends |
//! | `subscriptions` | subscriptions and their positions |
//! | `archive` | the archive as source and destination |
//! | `messages` | JSON arrays, and the stored form of their messages |
//! | `report` | progress and summary |

mod appender;
mod archive;
mod commands;
mod foreign;
mod messages;
mod model;
mod plan;
mod report;
mod server_destination;
mod server_source;
mod server_stream;
mod subscriptions;

use futures_util::{TryStreamExt, stream};
use node::stream::StreamName;

pub(super) use commands::{CopyArgs, TargetArgs};
pub(crate) use commands::{ExportArgs, ImportArgs};
pub(super) use model::{BucketInfo, Item, Limits, SnapshotInfo, Source, SourceStream, StreamInfo};

use super::failure::Failure;
pub(super) use super::selection::Selection;
use report::{Copied, Report};
use subscriptions::SubscriptionItem;

/// How much is read or appended at once. A longer JSON message is not split.
const PIECE_BYTES: usize = 1 << 20;

/// The code of a read that failed because the stream was trimmed, deleted or given a new snapshot after it was opened.
const CHANGED: &str = "stream_changed";

/// How often a stream is opened before [`CHANGED`] is final.
const ATTEMPTS_MAX: u32 = 8;

trait Destination {
    /// Whether the failure of one stream makes the others useless.
    const IS_ATOMIC: bool;

    async fn bucket(&self, bucket: BucketInfo) -> Result<(), Failure>;
    async fn stream(&self, name: &StreamName, source: &mut impl SourceStream) -> Result<Copied, Failure>;
    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure>;
}

/// What to copy.
struct Transfer {
    selection: Selection,
    /// The same streams at the destination.
    renamed: Selection,
    subscriptions: bool,
    /// How many streams are copied at once.
    jobs: usize,
    report: Report,
}

impl Transfer {
    async fn run<S: Source, D: Destination>(&self, mut source: S, destination: &D) -> Result<(), Failure> {
        let mut buckets = Vec::new();
        while let Some(item) = self.streams(&mut source, destination, &mut buckets).await? {
            let subject = format!("subscription {}", item.id());
            self.settle::<D>(&subject, destination.subscription(item).await)?;
        }
        if self.report.selected() == 0 && buckets.is_empty() && self.selection != Selection::All {
            let message = "the source has no such stream; a prefix ends in / or *";
            return Err(Failure::refused("stream_not_found", message));
        }
        // Last, because some buckets can be created only with a stream.
        for bucket in buckets {
            let subject = format!("bucket {}", bucket.name);
            self.settle::<D>(&subject, destination.bucket(bucket).await)?;
        }
        self.report.check()
    }

    /// Copies the streams that precede the next item of a subscription, and returns that item.
    async fn streams<S: Source, D: Destination>(
        &self,
        source: &mut S,
        destination: &D,
        buckets: &mut Vec<BucketInfo>,
    ) -> Result<Option<SubscriptionItem>, Failure> {
        let mut last = None;
        let streams = stream::try_unfold((source, buckets, &mut last), |(source, buckets, last)| async move {
            while let Some(item) = source.next().await? {
                match item {
                    Item::Stream(name, stream) if self.selection.contains(&name) => {
                        return Ok(Some(((name, stream), (source, buckets, last))));
                    }
                    Item::Bucket(BucketInfo { name, retention }) => {
                        let name = self.selection.map_bucket(&name, &self.renamed);
                        buckets.extend(name.map(|name| BucketInfo { name, retention }));
                    }
                    Item::Subscription(item) if self.subscriptions => {
                        *last = Some(item);
                        break;
                    }
                    Item::Stream(..) | Item::Subscription(_) => {}
                }
            }
            Ok::<_, Failure>(None)
        });
        let copy = |(name, stream): (StreamName, S::Stream)| async move {
            self.settle::<D>(&name.path(), self.stream(&name, stream, destination).await)
        };
        streams.try_for_each_concurrent(self.jobs, copy).await?;
        Ok(last)
    }

    async fn stream(
        &self,
        name: &StreamName,
        mut stream: impl SourceStream,
        destination: &impl Destination,
    ) -> Result<(), Failure> {
        let new_name = self.selection.map(name, &self.renamed)?;
        let mut attempts = 1;
        loop {
            match destination.stream(&new_name, &mut stream).await {
                Err(failure) if failure.code() == CHANGED && attempts < ATTEMPTS_MAX => attempts += 1,
                Ok(Copied::Missing) if matches!(self.selection, Selection::Names(_)) => {
                    let message = "the source has no such stream; a prefix ends in / or *";
                    return Err(Failure::refused("stream_not_found", message));
                }
                result => return result.map(|copied| self.report.add(copied)),
            }
        }
    }

    /// Reports a failure that concerns only its subject, and returns any other.
    fn settle<D: Destination>(&self, subject: &str, result: Result<(), Failure>) -> Result<(), Failure> {
        let Err(failure) = result else { return Ok(()) };
        let failure = failure.about(&super::table::printable(subject));
        let is_general = failure.is_transient()
            || failure.is_never_reached()
            || failure.status() == Some(401)
            || failure.code() == "not_trusted";
        if D::IS_ATOMIC || is_general {
            return Err(failure);
        }
        self.report.fail(&failure);
        Ok(())
    }
}

/// The error for a destination that a copy must not change.
fn conflict(message: impl Into<String>) -> Failure {
    Failure::refused("destination_differs", message)
}
