//! A cluster of an earlier version, which doesn't read all that the current one writes, is upgraded node by node.
//!
//! Each node returns as the current version with the index that the earlier one left. Meanwhile both versions run side by side, and either
//! may lead. Then a disk is lost and replaced, and restarts go on. The extended readers and the subscribers use the features
//! of the current version as soon as they are available, also on data from before.

use jepsen::workload::{appenders, heads, model_clients, producers, readers};
use net::rng::{RngSource, RngStream};
use node::stream::LOG_FORMAT;
use rand::RngExt;
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use crate::nemesis::{RollingRestart, Schedule, millis};
use crate::scenario::Scenario;

/// Makes a cluster begin as an earlier version: the first one, or one with log format 4 or later. Returns its log format.
pub(super) fn begin_old(shape: &mut Shape, rng: &mut RngStream) -> u64 {
    shape.begins_old = true;
    if rng.random_bool(0.6) {
        let format = rng.random_range(4..=6);
        shape.config.raft.log_format = if rng.random_bool(0.25) { format + 3 } else { format };
    } else if rng.random_bool(0.4) {
        shape.config.raft.log_format = 10;
    }
    // Most real upgrades begin at the previous format. Drawn last, so that the other seeds keep their version.
    if shape.earlier_log_format() > 1 && rng.random_bool(0.25) {
        shape.config.raft.log_format = u64::from(LOG_FORMAT) - 1;
    }
    shape.earlier_log_format()
}

pub(super) fn rolling_upgrade(source: &RngSource) -> Scenario {
    let mut shape = Shape::of(3, 2).with_cold();
    let log_format = begin_old(&mut shape, &mut source.stream("rolling upgrade"));
    let cold = &mut shape.config.cold;
    // The first version doesn't know log entries that refer to an object.
    cold.reference = 1 << 10;
    if log_format == 1 {
        // Nor does it tier data: all three nodes are upgraded before.
        cold.hot_age = millis(14_000);
        cold.hot_stream = 2 << 20;
        cold.hot_group = 3 << 20;
    }
    let replacement = Schedule::new([(millis(14_000), Fault::ReplaceDisk(Target::Anyone))]);
    Scenario {
        shape,
        clients: vec![appenders(4), producers(3), readers(2), heads(1), model_clients(2)],
        has_extended_readers: true,
        has_subscribers: true,
        nemeses: vec![Box::new(RollingRestart::of(3).upgrading()), Box::new(replacement)],
        fault_phase: millis(30_000),
        ..Scenario::new("rolling-upgrade")
    }
}
