//! Observations of clients that are judged after the run, when it is known what the faults explain.

use std::ops::Range;
use std::time::Duration;

use jepsen::verdict::{CheckResult, Verdict};

use crate::needs::Needs;

/// An observation that violates a property unless a fault explains it, which is known only after the run.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) property: &'static str,
    pub(crate) because: String,
    /// The time in which a fault may have caused it, in nanoseconds.
    pub(crate) period: Range<u64>,
    pub(crate) excuse: Excuse,
}

/// What explains a [`Finding`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excuse {
    Never,
    /// Any obstacle to what has these needs.
    UnlessDue(Needs),
}

/// The result of a property.
pub(crate) fn result(property: &str, verdict: Verdict) -> CheckResult {
    let property = property.into();
    CheckResult { property, verdict }
}

/// The result of a property that is violated for this reason, and holds without one.
pub(crate) fn holds_unless(property: &str, because: Option<String>) -> CheckResult {
    because.map_or_else(|| result(property, Verdict::Holds), |it| violated(property, it))
}

pub(crate) fn violated(property: &str, because: impl Into<String>) -> CheckResult {
    result(property, Verdict::violated(property, because, []))
}

/// A duration in the unit of periods.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
