//! Buckets are deleted while other clients create streams in them, and leaders change.
//!
//! The streams of a bucket are in many groups, so its deletion takes many steps, and its owner may fail between any two.

use jepsen::workload::{appenders, bucket_churn, readers};
use sim::cluster::Shape;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn bucket_deletion_race() -> Scenario {
    let leaders = faults([
        "isolate leader-of-0",
        "crash leader-of-0",
        "power-loss leader-of-1",
        "freeze leader-of-2",
        "stop leader-of-0",
    ]);
    Scenario {
        shape: Shape::of(3, 3),
        clients: vec![
            bucket_churn(6).thinking(millis(1)..millis(80)),
            appenders(1),
            readers(1),
        ],
        nemeses: vec![inject_and_heal(leaders, 1500..5000, 800..2500)],
        ..Scenario::new("bucket-deletion-race")
    }
}
