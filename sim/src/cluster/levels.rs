//! Progress of each node over time: entries logged and applied.

use crate::invariant::Observation;

/// The progress of a node from this time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    /// The id of the node.
    pub node: u32,
    /// When it was observed, in simulated nanoseconds.
    pub at_ns: u64,
    /// The entries of all its logs, since the beginning.
    pub logged: u64,
    /// The entries it has applied.
    pub applied: u64,
}

/// Adds the progress of a node, if it has changed.
pub(crate) fn record_level(levels: &mut Vec<Level>, node: u32, at_ns: u64, groups: &[Observation]) {
    let index = |place: Option<(u64, u64)>| place.map_or(0, |(index, _)| index);
    let logged = groups.iter().map(|seen| index(seen.last_log)).sum();
    let applied = groups.iter().map(|seen| index(seen.applied)).sum();
    let last = levels.iter().rfind(|level| level.node == node);
    if last.is_none_or(|last| (last.logged, last.applied) != (logged, applied)) {
        levels.push(Level {
            node,
            at_ns,
            logged,
            applied,
        });
    }
}
