//! Settings that the directed tests of several files share.

use std::time::Duration;

use sim::cluster::Shape;

pub(crate) fn single(shape: &mut Shape) {
    shape.nodes = 1;
}

/// Three storage nodes with one group, and an edge node.
pub(crate) fn with_edge(shape: &mut Shape) {
    *shape = Shape::of(4, 1);
    shape.placement.edges = 1;
}

pub(crate) fn without_logs(shape: &mut Shape) {
    (shape.config.raft.snapshot_entries, shape.config.raft.keep_entries) = (10, 0);
}

pub(crate) fn never_flushed(shape: &mut Shape) {
    shape.config.index.flush_interval = Duration::from_secs(600);
}
