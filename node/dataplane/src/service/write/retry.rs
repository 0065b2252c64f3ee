//! The retry policy of writes: a pure state machine over the results of the attempts.
//!
//! An attempt ends with an outcome, as certainly not stored, or with an unknown outcome. A command that was certainly not stored is
//! retried until the deadline. After an unknown outcome it is retried only if the stream deduplicates it: a producer
//! append by its sequence number, a create or a close by its [`RequestId`](node_model::stream::RequestId). Any other command
//! could be stored twice, so the client decides.

use std::time::Duration;

use net::rt::Instant;
use node_model::stream::{Command, Condition, Op, Outcome, Refusal};

use super::attempt::AttemptError;
use crate::service::error::WriteError;

/// How long a producer append is retried while its predecessor is missing. A leader usually holds it back instead (see
/// [`early_appends`](crate::service::early_appends)), but not one that is busy.
const GAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest pause between those retries: each writes the whole body to the log.
const GAP_PAUSE_MAX: Duration = Duration::from_secs(1);

/// What follows an attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The write ends with this result.
    Finish(Result<Outcome, WriteError>),
    /// Another attempt follows, if the deadline allows.
    Retry { because: String },
}

/// What keeps the attempts at a write from taking effect twice.
#[derive(Clone, Copy)]
enum Deduplication {
    /// An unconditional producer append, which is retried only on a stream that was created before this log index.
    Producer { created_before: u64 },
    /// The request id of a create.
    Create,
    /// The request id of a close.
    Close,
}

/// What is known about the attempts at one write.
pub(super) struct RetryPolicy {
    /// Without it, a write is not retried after an unknown outcome.
    deduplication: Option<Deduplication>,
    /// Why the outcome of an earlier attempt is unknown.
    unknown: Option<String>,
    /// Since when the producer's previous append has been missing.
    gap_since: Option<Instant>,
}

impl RetryPolicy {
    /// `applied` returns a lower bound of the number of entries that the group has applied.
    pub(super) fn new(command: &Command, applied: impl FnOnce() -> u64) -> Self {
        let deduplication = match (&command.op, command.options.lifecycle.request) {
            (Op::Delete(_) | Op::Discard, _) => None,
            (Op::Append(_), Some(_)) => Some(Deduplication::Close),
            (_, Some(_)) => Some(Deduplication::Create),
            (Op::Append(append), None) if append.producer.is_some() && append.if_match.is_none() => {
                Some(Deduplication::Producer {
                    created_before: applied(),
                })
            }
            _ => None,
        };
        Self {
            deduplication,
            unknown: None,
            gap_since: None,
        }
    }

    /// Whether an earlier attempt may have stored the command.
    pub(super) fn may_be_stored(&self) -> bool {
        self.unknown.is_some()
    }

    /// If a deletion rejected a command of which no attempt can have taken effect, updates the command to ignore that
    /// deletion. Returns whether it did.
    pub(super) fn skip_earlier_deletion(&self, attempt: &Result<Outcome, AttemptError>, command: &mut Command) -> bool {
        if !self.may_be_stored()
            && let Ok(Outcome::Refused(Refusal::DeletedMeanwhile { deleted_at })) = attempt
            && let Some(request) = &mut command.options.lifecycle.request
        {
            request.first_index = deleted_at + 1;
            return true;
        }
        false
    }

    /// Decides what follows an attempt that ended at `now`.
    pub(super) fn decide(&mut self, attempt: Result<Outcome, AttemptError>, now: Instant) -> Decision {
        let may_repeat = self.deduplication.is_some();
        let Some(unknown) = self.unknown.clone() else {
            return match attempt {
                Ok(outcome) => Decision::Finish(Ok(outcome)),
                Err(AttemptError::NotStored(because)) => Decision::Retry { because },
                Err(AttemptError::Failed(WriteError::Unknown { because })) if may_repeat => {
                    self.unknown = Some(because.clone());
                    Decision::Retry { because }
                }
                Err(AttemptError::Failed(error)) => Decision::Finish(Err(error)),
            };
        };
        let retries = match attempt {
            Ok(outcome) if self.is_final(&outcome) => return Decision::Finish(Ok(outcome)),
            Ok(Outcome::Refused(Refusal::Gap { .. } | Refusal::MustStartAtZero { .. })) => {
                now.saturating_duration_since(*self.gap_since.get_or_insert(now)) < GAP_TIMEOUT
            }
            Err(AttemptError::NotStored(because)) => return Decision::Retry { because },
            Err(AttemptError::Failed(WriteError::Unknown { .. })) => may_repeat,
            Err(AttemptError::Failed(WriteError::Overloaded | WriteError::ColdBehind | WriteError::DiskFull)) => true,
            // The rejection of this attempt says nothing about the earlier one.
            Ok(_) | Err(AttemptError::Failed(_)) => false,
        };
        if retries {
            Decision::Retry { because: unknown }
        } else {
            Decision::Finish(Err(WriteError::Unknown { because: unknown }))
        }
    }

    /// Restricts a command that may be stored to the incarnation of its stream that the first attempt met.
    pub(super) fn prepare_retry(&self, command: &mut Command) {
        if self.may_be_stored()
            && let Op::Append(append) = &mut command.op
            && let Some(Deduplication::Producer { created_before }) = self.deduplication
        {
            append.if_match = Some(Condition::CreatedBefore(created_before));
        }
    }

    /// The longest pause before the next attempt, if it differs from the default.
    pub(super) fn pause_max(&self) -> Option<Duration> {
        self.gap_since.map(|_| GAP_PAUSE_MAX)
    }

    /// The error of a write whose deadline allows no retry. `because` is the reason for that retry.
    pub(super) fn timed_out(self, because: String) -> WriteError {
        match self.unknown {
            Some(because) => WriteError::Unknown { because },
            None => WriteError::NoLeader { because },
        }
    }

    /// Whether an outcome holds for the whole write, although an earlier attempt may have been applied, or still be.
    fn is_final(&self, outcome: &Outcome) -> bool {
        let is_stored = matches!(outcome, Outcome::Appended { .. } | Outcome::Duplicate { .. });
        self.deduplication.is_some_and(|deduplication| match deduplication {
            // On a stream that was created later, the first attempt may have appended to an earlier incarnation.
            Deduplication::Producer { created_before } => {
                is_stored
                    && outcome
                        .position()
                        .is_some_and(|position| position.incarnation < created_before)
            }
            // Whatever kept this attempt from creating the stream lasts until a deletion.
            Deduplication::Create => !matches!(outcome, Outcome::Refused(Refusal::DeletedMeanwhile { .. })),
            Deduplication::Close => is_stored || outcome.position().is_some_and(|position| position.closed),
        })
    }
}

#[cfg(test)]
mod tests;
