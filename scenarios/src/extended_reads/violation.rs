//! The names of the properties, and the ways in which a check does not pass.

use sim::actor::Violation;

pub(super) const RESUMPTION: &str = "resumption-safety";
pub(super) const PAGES: &str = "pagination-completeness";
pub(super) const TIMES: &str = "commit-time-stability";
pub(super) const SINCE: &str = "since-completeness";
pub(super) const FOLLOW: &str = "follow-exactly-once";
pub(super) const STATE_OFFSETS: &str = "state-offsets";
pub(super) const CREATION: &str = "create-on-append-idempotence";
pub(super) const ENDING: &str = "stream-ending";
pub(super) const IMPORT: &str = "import-fidelity";
pub(super) const ONE_ANSWER: &str = "one-answer-per-response";
pub(super) const FORK_START: &str = "fork-start";
pub(super) const FENCES: &str = "fence-monotonicity";
pub(super) const BATCH_ORDER: &str = "batch-order";
pub(super) const EVICTION: &str = "producer-eviction";
pub(super) const AT_MOST_ONCE: &str = "create-close-at-most-once";

/// Why a check did not pass.
#[derive(Debug)]
pub(super) enum CheckError {
    /// A fault or a concurrent write prevented it.
    Interrupted(String),
    Violation(Violation),
}

pub(super) type CheckResult<T = ()> = Result<T, CheckError>;

impl From<Violation> for CheckError {
    fn from(failure: Violation) -> Self {
        Self::Violation(failure)
    }
}
