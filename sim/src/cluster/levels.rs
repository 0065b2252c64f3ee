//! Progress of each node over time: entries logged and applied.

use std::collections::BTreeMap;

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

/// The progress of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    pub(crate) all: Vec<Level>,
    last: BTreeMap<u32, (u64, u64)>,
}

impl Levels {
    /// Records the progress of a node, if it has changed.
    pub(crate) fn observe(&mut self, node: u32, at_ns: u64, groups: &[Observation]) {
        let sum = |place: fn(&Observation) -> Option<(u64, u64)>| {
            let places = groups.iter().filter_map(place);
            places.map(|(index, _)| index).sum()
        };
        let (logged, applied) = (sum(|seen| seen.last_log), sum(|seen| seen.applied));
        if self.last.insert(node, (logged, applied)) != Some((logged, applied)) {
            self.all.push(Level {
                node,
                at_ns,
                logged,
                applied,
            });
        }
    }
}
