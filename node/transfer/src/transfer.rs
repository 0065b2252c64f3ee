//! The order of a transfer, and its entry points.

use std::{rc::Rc, sync::Arc};

use async_trait::async_trait;
use futures_util::{TryStreamExt, stream};
use net::clock::Clock;
use node::stream::StreamName;

use crate::{
    BucketInfo, Console, Copied, Failure, Item, Plan, Remote, Report, Selection, ServerSource, Source, SourceStream,
    SubscriptionItem,
    server_destination::{Mode, ServerDestination},
    text::printable,
};

/// How many streams are copied at once, unless the user chooses.
pub const DEFAULT_JOBS: u16 = 8;
/// How much is read or appended at once. A longer JSON message is not split.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// The code of a read that failed because the stream was trimmed, deleted or given a new snapshot after it was opened.
pub(crate) const CHANGED: &str = "stream_changed";

/// How often a stream is opened before [`CHANGED`] is final.
const ATTEMPTS_MAX: u32 = 8;

/// Receives the items of a source.
#[async_trait(?Send)]
pub trait Destination {
    /// Whether the failure of one stream makes the others useless.
    fn is_atomic(&self) -> bool;
    /// Creates or updates a bucket.
    async fn bucket(&self, bucket: BucketInfo) -> Result<(), Failure>;
    /// Opens `source`, and stores it as `name`. It is called again if the source changes meanwhile.
    async fn stream(&self, name: &StreamName, source: &mut dyn SourceStream) -> Result<Copied, Failure>;
    /// Stores a subscription, or some of its positions.
    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure>;
}

/// What to copy, and how. Dropping the future of an entry point interrupts it.
pub struct Transfer {
    /// The streams at the source.
    pub selection: Selection,
    /// The same streams at the destination.
    pub renamed: Selection,
    /// `--subscriptions`.
    pub subscriptions: bool,
    /// `--verify`.
    pub verify: bool,
    /// `--dry-run`: a server as the destination gets no writes, and the report says what it would get.
    pub dry_run: bool,
    /// How many streams are copied at once.
    pub jobs: usize,
    /// Decides which streams have expired.
    pub clock: Arc<dyn Clock>,
    /// Also valid after a failure.
    pub report: Report,
}

impl Transfer {
    /// A transfer of `selection` under the same names, without options.
    pub fn new(selection: Selection, clock: Arc<dyn Clock>, console: Rc<dyn Console>) -> Self {
        Self {
            renamed: selection.clone(),
            selection,
            subscriptions: false,
            verify: false,
            dry_run: false,
            jobs: DEFAULT_JOBS.into(),
            clock,
            report: Report::new(console),
        }
    }

    /// Adds to `to` what it lacks of `from`.
    pub async fn copy(&self, from: &Remote, to: &Remote) -> Result<(), Failure> {
        let destination = ServerDestination::new(to, self, Mode::Copy, self.verify);
        self.run(ServerSource::open(from, self).await?, &destination).await
    }

    /// Makes `to` equal to `from`. Nothing is deleted or replaced before `approve` has returned `true`.
    pub async fn mirror(
        &self,
        from: &Remote,
        to: &Remote,
        approve: &mut dyn FnMut(&Plan) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let summary = format!("mirror {} to {}", from.url(), to.url());
        if !approve(&Plan {
            summary,
            steps: Vec::new(),
        })? {
            return Ok(());
        }
        let destination = ServerDestination::new(to, self, Mode::Mirror, self.verify);
        self.run(ServerSource::open(from, self).await?, &destination).await?;
        if !matches!(self.selection, Selection::Names(_)) {
            destination.prune(from).await?;
        }
        Ok(())
    }

    /// Adds to `to` what it lacks of a past state: an archive or a backup.
    pub async fn import(&self, source: impl Source, to: &Remote) -> Result<(), Failure> {
        self.run(source, &ServerDestination::new(to, self, Mode::Import, self.verify))
            .await
    }

    /// Passes the selected items of any source to any destination.
    pub async fn run(&self, mut source: impl Source, destination: &dyn Destination) -> Result<(), Failure> {
        let mut buckets = Vec::new();
        while let Some(item) = self.streams(&mut source, destination, &mut buckets).await? {
            let subject = format!("subscription {}", item.id());
            self.settle(destination, &subject, destination.subscription(item).await)?;
        }
        if self.report.selected() == 0 && buckets.is_empty() && self.selection != Selection::All {
            let message = "the source has no such stream; a prefix ends in / or *";
            return Err(Failure::refused("stream_not_found", message));
        }
        // Last, because some buckets can be created only with a stream.
        for bucket in buckets {
            let subject = format!("bucket {}", bucket.name);
            self.settle(destination, &subject, destination.bucket(bucket).await)?;
        }
        self.report.check()
    }

    /// Copies the streams that precede the next item of a subscription, and returns that item.
    async fn streams<S: Source>(
        &self,
        source: &mut S,
        destination: &dyn Destination,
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
        let copy = |(name, mut stream): (StreamName, S::Stream)| async move {
            self.settle(
                destination,
                &name.path(),
                self.stream(&name, &mut stream, destination).await,
            )
        };
        streams.try_for_each_concurrent(self.jobs, copy).await?;
        Ok(last)
    }

    async fn stream(
        &self,
        name: &StreamName,
        stream: &mut dyn SourceStream,
        destination: &dyn Destination,
    ) -> Result<(), Failure> {
        let new_name = self.selection.map(name, &self.renamed)?;
        let mut attempts = 1;
        loop {
            match destination.stream(&new_name, stream).await {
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
    fn settle(&self, destination: &dyn Destination, subject: &str, result: Result<(), Failure>) -> Result<(), Failure> {
        let Err(failure) = result else { return Ok(()) };
        let failure = failure.about(&printable(subject));
        let is_general = failure.is_transient()
            || failure.is_never_reached()
            || failure.status() == Some(401)
            || failure.code() == "not_trusted";
        if destination.is_atomic() || is_general {
            return Err(failure);
        }
        self.report.fail(&failure);
        Ok(())
    }
}

/// The error for a destination that a copy must not change.
pub(crate) fn conflict(message: impl Into<String>) -> Failure {
    Failure::refused("destination_differs", message)
}
