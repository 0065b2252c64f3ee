//! Forks: created through the source's group and the fork's own, and aborted when one of them refuses.
//!
//! [`ForkOp`] describes the steps, and why nothing is left behind whatever fails between them. This module takes them in order, and
//! repeats each while its outcome is unknown. What a crash leaves over is finished by [`reconcile()`].

mod error;
mod narrow;
mod origin;
mod reconcile;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{
    AddReference, BucketRefusal, Command, CommitFork, CreateKind, ForkBase, ForkOp, ForkOutcome, ForkRefusal,
    ForkRequest, LifecycleOptions, Narrow, Op, Outcome, PendingRelease, PrepareFork, Refusal, SequenceHeaders,
    SequencedCreate, StreamName, Token, WriteOptions, group_of,
};

pub use error::CleanupError;
pub(crate) use narrow::narrow_periodically;
pub use origin::NoOrigin;
pub(crate) use origin::Origin;
pub(super) use reconcile::QUERIES;
pub(crate) use reconcile::reconcile;

use super::{
    buckets::{Admission, Buckets, Missing},
    error::WriteError,
    reader::Reader,
};
use crate::expect_outcome;

/// How long a request waits for steps that don't change its response.
const AFTERMATH: Duration = Duration::from_secs(1);

/// Creates forks, and releases their references.
pub struct Forks {
    reader: Arc<Reader>,
    buckets: Arc<Buckets>,
}

impl Forks {
    pub(super) fn new(reader: Arc<Reader>, buckets: Arc<Buckets>) -> Self {
        Self { reader, buckets }
    }

    fn group_of(&self, stream: &StreamName) -> GroupId {
        group_of(stream, self.reader.leaders.groups.count())
    }

    /// Creates a fork at the origin that [`Forks::origin`] found. Its first own bytes may have sequence headers.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn fork(
        self: &Arc<Self>,
        fork: &StreamName,
        mut request: ForkRequest,
        origin: &Origin,
        (body, sequence, lifecycle): (Bytes, SequenceHeaders, LifecycleOptions),
        missing: Missing,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        let registry_index = match self.buckets.admit(fork.bucket(), missing, 0, deadline).await? {
            Admission::Open(registry_index, retention) => {
                request.retention_default = retention;
                registry_index
            }
            Admission::Refused(refusal) => return Ok(Outcome::Refused(Refusal::Bucket(refusal))),
        };
        let incarnation = origin.row.incarnation;
        let prepare = PrepareFork {
            request: request.clone(),
            incarnation,
        };
        let prepared = self.step(fork, ForkOp::Prepare(Box::new(prepare)), deadline);
        let index = match prepared.await? {
            Outcome::Fork(ForkOutcome::Prepared { token }) => token,
            other => return Ok(other),
        };
        let token = Token {
            group: self.group_of(fork),
            index,
        };

        let add_reference = AddReference {
            token,
            fork: fork.clone(),
            incarnation,
            offset: origin.offset,
        };
        let added = self.step(&request.source, ForkOp::AddReference(Box::new(add_reference)), deadline);
        let (reference_index, earliest) = match added.await? {
            Outcome::Fork(ForkOutcome::ReferenceAdded {
                reference_index,
                earliest,
            }) => (reference_index, earliest),
            other => {
                self.withdraw(fork, index).await;
                return Ok(other);
            }
        };
        // The source has checked only `origin.offset`, which a sub-offset puts past the offset of the request.
        if origin.fork_offset < earliest {
            self.withdraw(fork, index).await;
            return Ok(Outcome::Refused(ForkRefusal::Trimmed { earliest }.into()));
        }

        let base = ForkBase {
            source: request.source.clone(),
            incarnation,
            offset: origin.offset,
            fork_offset: origin.fork_offset,
            sub: request.sub,
            token: index,
            reference_index,
            depth: origin.row.depth() + 1,
            has_own_lifetime: request.lifetime.is_some(),
        };
        let source = request.source.clone();
        let commit = CommitFork {
            lifetime: request.lifetime.unwrap_or(origin.row.lifetime),
            request,
            base,
            earliest,
            content_type: origin.row.content_type.clone(),
            registry_index,
        };
        let options = WriteOptions {
            incarnation: None,
            json_mode: origin.row.json_mode,
            lifecycle,
        };
        let outcome = self
            .commit_fork(fork, commit, options, (body, sequence), missing, deadline)
            .await?;
        debug_assert!(
            !matches!(&outcome, Outcome::Created { position } if position.incarnation <= index),
            "a fork is committed before its intent {index}"
        );
        if matches!(outcome, Outcome::Created { .. }) {
            let narrow = Narrow {
                token,
                incarnation,
                reference_index,
                needed: (earliest..origin.offset).into(),
            };
            self.confirm_soon(source, narrow);
        } else {
            self.withdraw(fork, index).await;
        }
        Ok(outcome)
    }

    /// The last step: commits the fork, in a bucket that still exists.
    async fn commit_fork(
        &self,
        fork: &StreamName,
        mut commit: CommitFork,
        options: WriteOptions,
        (body, sequence): (Bytes, SequenceHeaders),
        missing: Missing,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        let mut was_unknown = false;
        let committing = async {
            loop {
                let op = if sequence.is_empty() {
                    Op::Fork(ForkOp::Commit(Box::new(commit.clone())))
                } else {
                    Op::SequencedCreate(Box::new(SequencedCreate {
                        kind: CreateKind::Fork(commit.clone()),
                        sequence: sequence.clone(),
                    }))
                };
                let mut create = Command::new(fork.clone(), op, body.clone());
                create.options = options;
                let (result, is_unknown) = self.reader.writer.repeat(create, deadline).await;
                was_unknown |= is_unknown;
                let Ok(Outcome::Refused(Refusal::Bucket(BucketRefusal::Sealed { at }))) = result else {
                    return result;
                };
                // A bucket was deleted meanwhile, mostly another one.
                match self.buckets.admit(fork.bucket(), missing, at, deadline).await? {
                    Admission::Open(registry_index, retention) => {
                        commit.registry_index = registry_index;
                        commit.request.retention_default = retention;
                    }
                    Admission::Refused(refusal) => return Ok(Outcome::Refused(Refusal::Bucket(refusal))),
                }
            }
        };
        commit_result(committing.await, was_unknown)
    }

    /// Releases a reference, and those that become due by it, up the chain of sources.
    ///
    /// # Errors
    /// What could not be done in time. It may be repeated.
    pub(crate) async fn release(&self, pending_release: PendingRelease, deadline: Instant) -> Result<(), CleanupError> {
        let mut next = Some(pending_release);
        while let Some(PendingRelease { token: index, intent }) = next.take() {
            debug_assert!(
                intent.release_pending,
                "the reference of fork {} is released while the fork may need it",
                intent.fork
            );
            let release = ForkOp::Release {
                token: Token {
                    group: self.group_of(&intent.fork),
                    index,
                },
                incarnation: intent.incarnation,
            };
            let released = self.done(&intent.source, release, deadline).await?;
            next = expect_outcome!(released, ForkOutcome::Released { pending_release } => pending_release)?
                .map(|next| *next);
            self.done(&intent.fork, ForkOp::Finish { token: index }, deadline)
                .await?;
        }
        Ok(())
    }

    /// Releases a reference while a client waits: only briefly, because [`reconcile()`] does it, too.
    pub async fn release_now(&self, pending_release: PendingRelease) {
        if let Err(because) = self.release(pending_release, Instant::now() + AFTERMATH).await {
            tracing::debug!(%because, "failed to release fork reference; will retry");
        }
    }

    /// Gives up an attempt that has failed for good.
    async fn withdraw(&self, fork: &StreamName, token: u64) {
        let deadline = Instant::now() + AFTERMATH;
        match self.done(fork, ForkOp::Abort { token }, deadline).await {
            Ok(ForkOutcome::Aborted {
                pending_release: Some(pending_release),
            }) => self.release_now(*pending_release).await,
            Ok(_) => {}
            Err(because) => tracing::debug!(%because, "failed to abort fork; will retry"),
        }
    }

    /// Confirms the source's reference in the background, so that [`reconcile()`] need not look it up, and narrows it.
    fn confirm_soon(self: &Arc<Self>, source: StreamName, narrow: Narrow) {
        let forks = self.clone();
        let confirm = ForkOp::Narrow(Box::new(narrow));
        drop(rt::spawn("fork: confirm", async move {
            let done = forks.done(&source, confirm, Instant::now() + AFTERMATH).await;
            if let Err(because) = done {
                tracing::debug!(%because, "failed to confirm fork reference; will retry");
            }
        }));
    }

    /// Takes a step that is never refused.
    async fn done(&self, stream: &StreamName, op: ForkOp, deadline: Instant) -> Result<ForkOutcome, CleanupError> {
        Ok(expect_outcome!(self.step(stream, op, deadline).await?, Outcome::Fork(done) => done)?)
    }

    /// Takes a step before the last. Whatever its outcome, there is no fork yet.
    async fn step(&self, stream: &StreamName, op: ForkOp, deadline: Instant) -> Result<Outcome, WriteError> {
        let command = Command::new(stream.clone(), Op::Fork(op), Bytes::new());
        match self.reader.writer.repeat(command, deadline).await.0 {
            Err(WriteError::Unknown { because }) => Err(WriteError::NoLeader { because }),
            result => result,
        }
    }
}

/// The result of a fork, from that of its last attempt. An earlier one of unknown outcome may have created a fork that was deleted since.
fn commit_result(last: Result<Outcome, WriteError>, was_unknown: bool) -> Result<Outcome, WriteError> {
    match last {
        Err(WriteError::Unknown { .. }) => last,
        Ok(Outcome::Refused(_)) | Err(_) if was_unknown => {
            let because = "an earlier attempt may have created the fork, but it does not exist now".into();
            Err(WriteError::Unknown { because })
        }
        _ => last,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_definite_only_if_no_earlier_attempt_may_have_created_the_fork() {
        for last in [
            Ok(Outcome::Refused(ForkRefusal::IntentGone.into())),
            Err(WriteError::Overloaded),
        ] {
            assert_eq!(commit_result(last.clone(), false), last);
            assert!(matches!(commit_result(last, true), Err(WriteError::Unknown { .. })));
        }
    }
}
