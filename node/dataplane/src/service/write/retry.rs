//! The retry policy of writes: a pure state machine over the results of the attempts.
//!
//! An attempt ends with an outcome, as certainly not stored, or with an unknown outcome. A command that was certainly not stored is
//! retried until the deadline. After an unknown outcome only a producer append is retried, because the stream deduplicates it by its
//! sequence number. Any other command could be stored twice, so the client decides.

use std::time::Duration;

use net::rt::Instant;

use super::attempt::AttemptError;
use crate::{
    service::error::WriteError,
    stream::{Append, Command, Condition, LOG_FORMAT_RETRY, Op, Outcome, Refusal},
};

/// How long a producer append is retried while its predecessor is missing. A leader usually holds it back instead (see
/// [`early_appends`](crate::service::early_appends)), but not one that is busy or runs an older version.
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

/// What is known about the attempts at one write.
pub(super) struct RetryPolicy {
    /// For an unconditional producer append: its stream was created before this log index. Only such a write is retried after an
    /// unknown outcome, and only on that incarnation of the stream.
    created_before: Option<u64>,
    /// Why the outcome of an earlier attempt is unknown.
    unknown: Option<String>,
    /// Since when the producer's previous append has been missing.
    gap_since: Option<Instant>,
}

impl RetryPolicy {
    /// `applied` returns a lower bound of the number of entries that the group has applied.
    pub(super) fn new(command: &Command, applied: impl FnOnce() -> u64) -> Self {
        let is_deduplicated = matches!(
            &command.op,
            Op::Append(Append {
                producer: Some(_),
                if_match: None,
                ..
            })
        );
        Self {
            created_before: is_deduplicated.then(applied),
            unknown: None,
            gap_since: None,
        }
    }

    /// Whether an earlier attempt may have stored the command.
    pub(super) fn may_be_stored(&self) -> bool {
        self.unknown.is_some()
    }

    /// Decides what follows an attempt that ended at `now`, in a cluster that writes `log_format`.
    pub(super) fn decide(&mut self, attempt: Result<Outcome, AttemptError>, log_format: u8, now: Instant) -> Decision {
        let may_repeat = self.created_before.is_some() && log_format >= LOG_FORMAT_RETRY;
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
            Ok(outcome) if self.is_stored_once(&outcome) => return Decision::Finish(Ok(outcome)),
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
        {
            append.if_match = self.created_before.map(Condition::CreatedBefore);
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

    /// On a stream that was created later, the first attempt may have appended to an earlier incarnation.
    fn is_stored_once(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Appended { position, .. } | Outcome::Duplicate { position, .. }
            if Some(position.incarnation) < self.created_before)
    }
}

#[cfg(test)]
mod tests;
