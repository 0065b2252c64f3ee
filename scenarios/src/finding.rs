//! Observations of clients that are judged after the run, when it is known what the faults explain.

use std::ops::Range;
use std::time::Duration;

/// An observation that violates a property unless a fault explains it, which is known only after the run.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) property: &'static str,
    pub(crate) because: String,
    /// The time in which a fault may have caused it, in nanoseconds.
    pub(crate) period: Range<u64>,
    pub(crate) excuse: Excuse,
}

/// Which faults explain a [`Finding`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excuse {
    Never,
    /// Those that can affect some request to the node with this id.
    FaultsOfRequestsTo(u32),
    /// The same, or an election, which may be due to balancing.
    ElectionsOrFaultsOfRequestsTo(u32),
    /// Any fault or election.
    AnyFault,
}

/// A duration in the unit of periods.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
