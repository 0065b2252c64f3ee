//! The order of a transfer.

use std::{rc::Rc, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use net::clock::Clock;
use node_model::stream::StreamName;

use crate::{
    BucketInfo, Console, Copied, Failure, Item, Protection, Report, Selection, Source, SourceStream, SubscriptionItem,
    selection::no_such_stream, text::printable,
};

/// How many streams are copied at once, unless the user chooses.
pub const DEFAULT_JOBS: u16 = 8;
/// How much is read or appended at once. A longer JSON message is not split.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// The code of a read that failed because the stream was trimmed, deleted or given a new snapshot after it was opened.
pub(crate) const CHANGED: &str = "stream_changed";

/// The code of a destination that a copy must not change.
pub(crate) const CONFLICT: &str = "destination_differs";
/// How often a stream is opened before [`CHANGED`] is final.
const ATTEMPTS_MAX: u32 = 8;

/// Receives the items of a source.
#[async_trait(?Send)]
pub trait Destination {
    /// Whether the failure of one stream makes the others useless.
    fn is_atomic(&self) -> bool;
    /// Precedes all items, with the result of [`Source::protection`].
    async fn protect(&self, protection: Protection) -> Result<(), Failure>;
    /// Creates or updates a bucket.
    async fn bucket(&self, bucket: BucketInfo) -> Result<(), Failure>;
    /// Opens `source`, and stores it as `name`. It is called again if the source changes meanwhile.
    async fn stream(&self, name: &StreamName, source: &mut dyn SourceStream) -> Result<Copied, Failure>;
    /// Stores a subscription, or some of its positions.
    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure>;
    /// Follows the last item, also if single streams have failed.
    async fn finish(&self) -> Result<(), Failure> {
        Ok(())
    }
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
    /// `--allow-reverse`.
    pub allow_reverse: bool,
    /// `--allow-unprotected`.
    pub allow_unprotected: bool,
    /// For [`Self::import`]: a retention by age that would delete data as it arrives counts from the import instead.
    pub restarts_retention: bool,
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
            allow_reverse: false,
            allow_unprotected: false,
            restarts_retention: false,
            jobs: DEFAULT_JOBS.into(),
            clock,
            report: Report::new(console),
        }
    }

    /// Passes the selected items of any source to any destination.
    pub async fn run(&self, source: impl Source, destination: &dyn Destination) -> Result<(), Failure> {
        destination.protect(source.protection().await?).await?;
        self.items(source, destination).await
    }

    /// The rest of [`Self::run`], once the destination protects the data.
    pub(crate) async fn items(&self, mut source: impl Source, destination: &dyn Destination) -> Result<(), Failure> {
        let mut buckets = Vec::new();
        while let Some(item) = self.streams(&mut source, destination, &mut buckets).await? {
            self.subscription(item, destination).await?;
        }
        self.finish(buckets, destination).await
    }

    pub(crate) async fn subscription(
        &self,
        item: SubscriptionItem,
        destination: &dyn Destination,
    ) -> Result<(), Failure> {
        let subject = format!("subscription {}", item.id());
        self.settle(
            destination,
            &subject,
            destination.subscription(item.selected(self)).await,
        )
    }

    async fn finish(&self, buckets: Vec<BucketInfo>, destination: &dyn Destination) -> Result<(), Failure> {
        if self.report.selected() == 0 {
            // An empty bucket or cluster can be copied, and streams that were listed may have expired since.
            if buckets.is_empty() && self.selection != Selection::All && self.report.totals().missing == 0 {
                return Err(self.selection.no_match());
            }
            self.report.warn(&self.selection.no_match().to_string());
        }
        // Last, because some buckets can be created only with a stream.
        let copy = |bucket: BucketInfo| async move {
            let subject = format!("bucket {}", bucket.name);
            self.settle(destination, &subject, destination.bucket(bucket).await)
        };
        stream::iter(buckets)
            .map(Ok)
            .try_for_each_concurrent(self.jobs, copy)
            .await?;
        destination.finish().await?;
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
                    Item::Subscription(item) => {
                        *last = Some(item);
                        break;
                    }
                    Item::Stream(..) => {}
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
                    return Err(no_such_stream(name));
                }
                result => return result.map(|copied| self.report.add(copied)),
            }
        }
    }

    /// Reports a failure that concerns only its subject, and returns any other.
    fn settle(&self, destination: &dyn Destination, subject: &str, result: Result<(), Failure>) -> Result<(), Failure> {
        let Err(failure) = result else { return Ok(()) };
        let failure = failure.about(&printable(subject));
        if destination.is_atomic() || is_general(&failure) {
            return Err(failure);
        }
        self.report.fail(&failure);
        Ok(())
    }
}

/// Whether other streams would fail in the same way.
pub(crate) fn is_general(failure: &Failure) -> bool {
    failure.is_transient()
        || failure.is_never_reached()
        || failure.status() == Some(401)
        || failure.code() == "not_trusted"
}

/// The error for a destination that a copy must not change.
pub(crate) fn conflict(message: impl Into<String>) -> Failure {
    Failure::refused(CONFLICT, message)
}
