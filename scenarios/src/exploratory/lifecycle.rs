//! The life of a cluster. It begins as one node with tiered data, and an operator takes it through a random sequence of the documented
//! procedures, with mistakes in between. Meanwhile machines crash, records are corrupted, and disks fill up.

use jepsen::workload::{Workload, appenders, forkers, producers, readers, recreators, retention};
use net::rng::RngSource;
use node::config::{ColdBackend, GROUPS_DEFAULT};
use rand::RngExt;
use sim::cluster::Shape;
use sim::fault::Fault;

use super::tiering::object_store_faults;
use crate::ledger::EXTERNAL_BODY;
use crate::nemesis::{Procedures, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn lifecycle(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("lifecycle");
    let machines = [3, 4, 4, 5][rng.random_range(0..4)];
    let mut shape = Shape::of(machines, GROUPS_DEFAULT).with_cold();
    shape.begins_alone = true;
    let config = &mut shape.config;
    if rng.random_bool(0.5) {
        config.cold.backend = ColdBackend::Local;
    }
    config.cold.reference = EXTERNAL_BODY as u64;
    config.cold.every = millis(250);
    if rng.random_bool(0.6) {
        // New members get a Raft snapshot. Otherwise they replay the log from its beginning.
        config.raft.keep_entries = rng.random_range(10..20);
        config.raft.snapshot_entries = config.raft.keep_entries + rng.random_range(0..10);
    }
    let mut clients = vec![appenders(1), producers(1), readers(1)];
    clients.extend(
        [recreators(1), retention(1), forkers(1)]
            .into_iter()
            .filter(|_| rng.random_bool(0.4)),
    );
    // Corruption of a long record at the end of a journal would look like a torn write.
    let short = |workload: Workload| Workload {
        long_one_in: 0,
        ..workload.thinking(millis(50)..millis(700))
    };
    config.http.request_deadline = millis(3000);
    let mut scenario = Scenario {
        clients: clients.into_iter().map(short).collect(),
        nemeses: vec![Box::new(Procedures::of(&shape).with_rollbacks())],
        shape,
        fault_phase: millis(rng.random_range(12_000..26_000)),
        has_ledger: true,
        recovery_phase: millis(4000),
        ..Scenario::new("lifecycle")
    };
    let crashes = faults([
        "crash anyone",
        "crash leader-of-0",
        "power-loss anyone",
        "power-loss everyone",
        "die-in-operation anyone after 10",
        "isolate anyone",
    ]);
    let others: [(f64, Vec<Fault>); 3] = [
        (0.8, crashes.into()),
        (0.3, full_disks().into()),
        (0.2, object_store_faults(rng)),
    ];
    for (chance, faults) in others {
        if rng.random_bool(chance) {
            scenario.nemeses.push(inject_and_heal(faults, 1000..5000, 100..2500));
        }
    }
    if rng.random_bool(0.6) {
        // Often, since only records that all members have flushed and none has tiered can be hit.
        scenario.nemeses.push(inject_and_heal(corruption(), 300..2000, 0..1));
    }
    scenario
}

/// Single records are corrupted, also different ones on all nodes.
pub(super) fn corruption() -> [Fault; 3] {
    faults([
        "corrupt-record anyone",
        "corrupt-record leader-of-0",
        "corrupt-record everyone",
    ])
}

/// The free space falls below each threshold of the default `journal.reserve`, and to nothing.
pub(super) fn full_disks() -> [Fault; 5] {
    faults([
        "fill-disk leader-of-0 to 200MiB",
        "fill-disk everyone to 200MiB",
        "fill-disk anyone to 100MiB",
        "fill-disk anyone to 1MiB",
        "full-disk anyone",
    ])
}
