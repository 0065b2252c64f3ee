//! Requests on a bucket: creating a stream in it, making it, looking at it, and deleting it across all groups. The state machine is
//! [`stream::apply_bucket`](node_model::stream::apply_bucket); its head says why no stream slips through a deletion.
//!
//! Appends never come here: a stream that exists keeps its bucket alive.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use lru::LruCache;
use net::rt::{self, Instant, Mutex, MutexGuard, Quantum};
use node_model::ids::GroupId;
use node_model::stream::{
    BucketOp, BucketOutcome, BucketRefusal, BucketRow, Command, Op, Outcome, REGISTRY_GROUP, Refusal, Retention,
    RetentionChange, StreamName,
};
use node_policy::config::WriteRouting;
use node_raftstore::replication::Leader;
use rustc_hash::FxBuildHasher;

use super::{
    error::{ReadError, WriteError},
    leaders::Leaders,
    leftovers::Leftovers,
    view::Views,
    write::Writer,
};
use crate::expect_outcome;

/// What a create does whose bucket is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// It makes the bucket.
    Made,
    /// It is refused.
    Refused,
}

/// The pauses while another request deletes the bucket.
const PAUSE: Duration = Duration::from_millis(25);

/// How long a request goes on with a deletion at most. Meanwhile no streams are created in the bucket.
const DELETE_WITHIN: Duration = Duration::from_secs(2);

/// How old a deletion must be before the leader of group 0 ends it: by then the request that began it has given up.
const ORPHANED: Duration = Duration::from_millis(2500);

/// How often the leader of group 0 looks for such deletions, and at how many.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const DELETIONS_MAX: Quantum = Quantum::new(1..=64);

/// Buckets that a node without the registry remembers.
const CACHED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

/// For each bucket, an index of group 0 as of which it existed, and its default retention then.
type BucketCache = LruCache<String, (u64, Retention), FxBuildHasher>;

/// Whether a stream may be created in a bucket.
pub(crate) enum Admission {
    /// Yes: the bucket existed as of this index of group 0, with this retention for its streams.
    Open(u64, Retention),
    Refused(BucketRefusal),
}

/// Requests on buckets.
pub struct Buckets {
    pub(super) leaders: Arc<Leaders>,
    pub(super) views: Arc<Views>,
    writer: Arc<Writer>,
    /// An entry is as safe as a lagging replica of the registry: once it is outdated, every group rejects its index.
    cache: Mutex<BucketCache>,
}

impl Buckets {
    pub fn new(leaders: Arc<Leaders>, views: Arc<Views>, writer: Arc<Writer>) -> Self {
        Self {
            leaders,
            views,
            writer,
            cache: Mutex::new(LruCache::with_hasher(CACHED_MAX, FxBuildHasher)),
        }
    }

    #[track_caller]
    fn cache(&self) -> MutexGuard<'_, BucketCache> {
        self.cache.acquire()
    }

    /// Carries a create to the group of its stream, as of a moment when its bucket existed.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn create(
        &self,
        mut command: Command,
        missing: Missing,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        let mut at_least = 0;
        loop {
            let (registry_index, retention) =
                match self.admit(command.stream.bucket(), missing, at_least, deadline).await? {
                    Admission::Open(registry_index, retention) => (registry_index, retention),
                    Admission::Refused(refusal) => return Ok(Outcome::Refused(Refusal::Bucket(refusal))),
                };
            if let Some(create) = command.create_mut() {
                create.registry_index = registry_index;
                create.retention_default = retention;
            }
            match self
                .writer
                .write_routed(&mut command.clone(), routing, deadline)
                .await?
            {
                Outcome::Refused(Refusal::Bucket(BucketRefusal::Sealed { at })) if Instant::now() < deadline => {
                    at_least = at;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// As of which index of group 0, at least `at_least`, the bucket exists. Waits while it is being deleted.
    pub(crate) async fn admit(
        &self,
        bucket: &str,
        missing: Missing,
        at_least: u64,
        deadline: Instant,
    ) -> Result<Admission, WriteError> {
        if self.leaders.groups.is_local(REGISTRY_GROUP) {
            return self.admit_by_registry(bucket, missing, at_least, deadline).await;
        }
        let cached = self.cache().get(bucket).copied();
        if let Some((registry_index, retention)) = cached.filter(|(index, _)| *index >= at_least) {
            return Ok(Admission::Open(registry_index, retention));
        }
        let admission = self.admit_by_registry(bucket, missing, at_least, deadline).await?;
        match admission {
            Admission::Open(index, retention) => self.cache().put(bucket.to_owned(), (index, retention)),
            Admission::Refused(_) => self.cache().pop(bucket),
        };
        Ok(admission)
    }

    async fn admit_by_registry(
        &self,
        bucket: &str,
        missing: Missing,
        at_least: u64,
        deadline: Instant,
    ) -> Result<Admission, WriteError> {
        let not_stored = |because: String| WriteError::NoLeader { because };
        let registry = self.views.of(REGISTRY_GROUP).until(deadline);
        if at_least > 0 {
            let applied = self
                .leaders
                .wait_applied(REGISTRY_GROUP, at_least, Instant::now(), deadline);
            applied.await.map_err(|error| not_stored(error.to_string()))?;
        }
        let mut confirmed = false;
        loop {
            let seen = registry.bucket(bucket).await;
            match seen.map_err(|error| not_stored(error.to_string()))? {
                (Some(row), registry_index) if row.deleting.is_none() => {
                    debug_assert!(
                        registry_index >= at_least,
                        "a create is admitted as of entry {registry_index}, before the seal of entry {at_least}"
                    );
                    return Ok(Admission::Open(registry_index, row.retention));
                }
                (Some(_), _) => {}
                (None, _) if missing == Missing::Made => {
                    let retention = Retention::default();
                    let create = Op::Bucket(BucketOp::Create { retention });
                    let mut create = Command::new(StreamName::of_bucket(bucket), create, Bytes::new());
                    self.writer.assign_request_id(REGISTRY_GROUP, &mut create);
                    let creating = self
                        .writer
                        .write_to(REGISTRY_GROUP, create, WriteRouting::Forward, deadline);
                    match outcome(creating.await) {
                        Ok(BucketOutcome::Created { registry_index }) => {
                            return Ok(Admission::Open(registry_index, retention));
                        }
                        Ok(BucketOutcome::Exists {
                            registry_index,
                            retention,
                        }) => return Ok(Admission::Open(registry_index, retention)),
                        Ok(BucketOutcome::TooMany) => return Ok(Admission::Refused(BucketRefusal::TooMany)),
                        Ok(_) => {}
                        // The stream is certainly not there. The bucket may come yet, so that a second attempt could make it
                        // again after another client has deleted it.
                        Err(WriteError::Unknown { because }) => return Err(not_stored(because)),
                        Err(error) => return Err(error),
                    }
                }
                (None, _) if confirmed => return Ok(Admission::Refused(BucketRefusal::NotFound)),
                (None, _) => {
                    let barrier = self.leaders.barrier(REGISTRY_GROUP, deadline).await;
                    barrier.map_err(|error| not_stored(error.to_string()))?;
                    confirmed = true;
                    continue;
                }
            }
            if Instant::now() + PAUSE >= deadline {
                return Ok(Admission::Refused(BucketRefusal::Busy));
            }
            rt::sleep(PAUSE).await;
        }
    }

    /// Makes a bucket. Waits while one of its name is being deleted.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn make(
        &self,
        bucket: &str,
        retention: Retention,
        deadline: Instant,
    ) -> Result<BucketOutcome, WriteError> {
        self.unless_busy(bucket, BucketOp::Create { retention }, deadline).await
    }

    /// Changes the default retention of a bucket, and fences all groups: a node whose replica of the registry lags cannot create a
    /// stream with the former default afterwards.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn set_retention(
        &self,
        bucket: &str,
        change: RetentionChange,
        deadline: Instant,
    ) -> Result<BucketOutcome, WriteError> {
        let outcome = self.unless_busy(bucket, BucketOp::SetRetention { change }, deadline);
        let outcome = outcome.await?;
        if let BucketOutcome::Exists { registry_index: at, .. } = outcome {
            let fence = |group| self.in_group(group, bucket, Op::Bucket(BucketOp::Fence { at }), deadline);
            for fenced in join_all(self.leaders.groups.ids().map(fence)).await {
                fenced.map_err(|error| WriteError::Unknown {
                    because: format!("the default was changed, but not all groups enforce it yet: {error}"),
                })?;
            }
        }
        Ok(outcome)
    }

    /// How many streams a bucket holds, and their default retention; `None` if there is no such bucket. Each group is counted at a
    /// moment of its own.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn look(
        &self,
        bucket: &str,
        local: bool,
        deadline: Instant,
    ) -> Result<Option<(u64, Retention)>, ReadError> {
        let Some(row) = self.row(bucket, local, deadline).await? else {
            return Ok(None);
        };
        let groups = &self.leaders.groups;
        let buckets = [bucket.to_owned()];
        let count = async |group| {
            self.leaders.prepare_read(group, local, deadline).await?;
            let counts = self.views.of(group).until(deadline).streams_in(&buckets).await?;
            Ok::<u64, ReadError>(counts.into_iter().sum())
        };
        let counts = join_all(groups.ids().map(count)).await;
        let streams: Result<u64, ReadError> = counts.into_iter().sum();
        Ok(Some((streams?, row.retention)))
    }

    /// The row of a bucket, if there is one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn row(&self, bucket: &str, local: bool, deadline: Instant) -> Result<Option<BucketRow>, ReadError> {
        self.leaders.prepare_read(REGISTRY_GROUP, local, deadline).await?;
        let (row, _) = self.views.of(REGISTRY_GROUP).until(deadline).bucket(bucket).await?;
        Ok(row)
    }

    /// Deletes a bucket that holds no streams.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn delete(&self, bucket: &str, deadline: Instant) -> Result<BucketOutcome, WriteError> {
        let deadline = deadline.min(Instant::now() + DELETE_WITHIN);
        // One that certainly holds streams is refused without a deletion, which would hold up creates in it.
        match self.look(bucket, false, deadline).await {
            Ok(None) => return Ok(BucketOutcome::NotFound),
            Ok(Some((streams, _))) if streams > 0 => return Ok(BucketOutcome::NotEmpty { streams }),
            Ok(Some(_)) => {}
            Err(error) => {
                let because = error.to_string();
                return Err(WriteError::NoLeader { because });
            }
        }
        match self.unless_busy(bucket, BucketOp::BeginDelete, deadline).await? {
            BucketOutcome::Begun { begun } => self.finish_deletion(bucket, begun, deadline).await,
            other => Ok(other),
        }
    }

    /// Seals all groups, then removes the bucket; or keeps it, if a group holds a stream. May be repeated.
    async fn finish_deletion(&self, bucket: &str, begun: u64, deadline: Instant) -> Result<BucketOutcome, WriteError> {
        // Whatever fails from here on, the deletion is finished later, in whichever way.
        let unknown = |because: String| WriteError::Unknown { because };
        let seal = |group| {
            let op = Op::Bucket(BucketOp::Seal { begun });
            self.in_group(group, bucket, op, deadline)
        };
        let mut held = 0;
        for sealed in join_all(self.leaders.groups.ids().map(seal)).await {
            let sealed = sealed.map_err(|error| unknown(error.to_string()))?;
            held +=
                expect_outcome!(sealed, BucketOutcome::Sealed => 0, BucketOutcome::NotEmpty { streams } => streams)?;
        }
        let last = if held > 0 {
            BucketOp::AbortDelete { begun }
        } else {
            BucketOp::FinishDelete { begun }
        };
        deletion_result(self.registry(bucket, last, deadline).await, held)
    }

    /// A command on the registry, repeated while a deletion is under way.
    async fn unless_busy(&self, bucket: &str, op: BucketOp, deadline: Instant) -> Result<BucketOutcome, WriteError> {
        loop {
            match self.registry(bucket, op, deadline).await? {
                BucketOutcome::Busy if Instant::now() + PAUSE < deadline => rt::sleep(PAUSE).await,
                outcome => return Ok(outcome),
            }
        }
    }

    /// A command on the registry of buckets, which group 0 keeps.
    async fn registry(&self, bucket: &str, op: BucketOp, deadline: Instant) -> Result<BucketOutcome, WriteError> {
        let command = Command::new(StreamName::of_bucket(bucket), Op::Bucket(op), Bytes::new());
        outcome(
            self.writer
                .write_to(REGISTRY_GROUP, command, WriteRouting::Forward, deadline)
                .await,
        )
    }

    /// A command on a bucket in one group, repeated until its outcome is known.
    async fn in_group(
        &self,
        group: GroupId,
        bucket: &str,
        op: Op,
        deadline: Instant,
    ) -> Result<BucketOutcome, WriteError> {
        let command = Command::new(StreamName::of_bucket(bucket), op, Bytes::new());
        outcome(self.writer.repeat_in(group, command, deadline).await.0)
    }
}

fn outcome(written: Result<Outcome, WriteError>) -> Result<BucketOutcome, WriteError> {
    expect_outcome!(written?, Outcome::Bucket(outcome) => outcome)
}

/// The result of a deletion, from that of its last command and the number of streams that the groups held.
fn deletion_result(last: Result<BucketOutcome, WriteError>, held: u64) -> Result<BucketOutcome, WriteError> {
    let because = match last {
        Ok(BucketOutcome::Deleted) => return Ok(BucketOutcome::Deleted),
        Ok(BucketOutcome::Aborted) => return Ok(BucketOutcome::NotEmpty { streams: held }),
        Ok(_) => "another request completed or aborted the deletion".into(),
        Err(error) => error.to_string(),
    };
    Err(WriteError::Unknown { because })
}

/// Finishes deletions whose request has given up, as long as this node leads group 0.
pub(crate) async fn finish_deletions(buckets: Arc<Buckets>) {
    let groups = &buckets.leaders.groups;
    let mut leftovers = Leftovers::default();
    loop {
        rt::sleep(CHECK_EVERY).await;
        leftovers.next_round();
        if groups.leader(REGISTRY_GROUP) != Leader::ThisNode {
            continue;
        }
        let registry = buckets.views.of(REGISTRY_GROUP);
        let under_way = match registry.locally(|replica| replica.bucket_deletions(DELETIONS_MAX.get())) {
            Some(Ok(under_way)) => under_way,
            None => continue,
            Some(Err(error)) => {
                tracing::warn!(%error, "failed to read pending bucket deletions");
                continue;
            }
        };
        for (begun, bucket) in under_way {
            if leftovers.age(begun) < ORPHANED {
                continue;
            }
            match buckets
                .finish_deletion(&bucket, begun, Instant::now() + DELETE_WITHIN)
                .await
            {
                Ok(outcome) => {
                    tracing::info!(
                        event = "bucket_deletion_finished",
                        bucket,
                        begun,
                        ?outcome,
                        "completed abandoned bucket deletion"
                    );
                }
                Err(error) => {
                    tracing::debug!(bucket, begun, %error, "failed to complete abandoned bucket deletion; will retry")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_that_this_request_did_not_end_has_an_unknown_outcome() {
        for last in [Ok(BucketOutcome::NotFound), Err(WriteError::Overloaded)] {
            assert!(matches!(deletion_result(last, 0), Err(WriteError::Unknown { .. })));
        }
    }
}
