//! Members come and go: disks are lost and replaced, nodes leave and join again, while leaders change and machines fail.

use jepsen::workload::{Workload, WorkloadKind, appenders, local_readers, producers, readers, recreators};
use net::rng::RngSource;
use node::config::{GROUPS_DEFAULT, WriteRouting};
use rand::RngExt;
use sim::cluster::{Shape, access};
use sim::fault::{Fault, Target};

use crate::nemesis::{Nemesis, Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn membership_churn() -> Scenario {
    let changes = faults([
        "replace-disk anyone",
        "replace-disk leader-of-0",
        "damage-journal anyone",
        "lose-index anyone",
        "leave-and-rejoin anyone",
        "leave-and-rejoin leader-of-0",
    ]);
    changed_while_machines_fail("membership-churn", changes)
}

/// Operators work on the cluster, and cancel what they have ordered.
pub(super) fn admin_operations() -> Scenario {
    let changes = faults([
        "drain-and-activate anyone",
        "drain-and-activate leader-of-0",
        "restart-in-turn",
        "change-address anyone",
        "replace-disk anyone",
        "leave-and-rejoin anyone",
        "cancel-operation",
        "cancel-operation",
    ]);
    let mut scenario = changed_while_machines_fail("admin-operations", changes);
    scenario.nemeses.push(pauses_and_transfers());
    // Every node must take orders, also where it sends clients to the leader.
    scenario.shape.config.http.write_routing = WriteRouting::Redirect;
    scenario
}

/// Operations are paused and resumed, and leadership is transferred.
pub(super) fn pauses_and_transfers() -> Box<dyn Nemesis> {
    inject_and_heal(
        faults(["pause-operation", "transfer-leadership anyone"]),
        500..5000,
        2000..8000,
    )
}

/// Admin requests that must be rejected, and older copies of data directories, in clusters with and without learners.
pub(super) fn admin_guards(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("admin guards");
    let nodes = rng.random_range(2..=5);
    let mut shape = Shape::of(nodes, GROUPS_DEFAULT);
    shape.begins_alone = nodes != 3 && rng.random_bool(0.6);
    if rng.random_bool(0.3) {
        shape.config.access.rules = Some(access::rules());
    }
    let mut procedures = Vec::from(faults(["start-older-copy anyone", "admin-drill anyone"]));
    if shape.begins_alone {
        let without_routes = false;
        procedures.insert(0, Fault::Grow { nodes, without_routes });
    }
    if nodes > 2 {
        procedures.extend(faults(["shrink anyone lost"]));
    }
    let slow = |workload: Workload| workload.thinking(millis(100)..millis(700));
    Scenario {
        shape,
        clients: vec![slow(producers(2)), slow(readers(1))],
        nemeses: vec![Box::new(Schedule::new(
            (1..).map(|nth| millis(nth * 500)).zip(procedures),
        ))],
        fault_phase: millis(10_000),
        ..Scenario::new("admin-guards")
    }
}

fn changed_while_machines_fail<const N: usize>(name: &'static str, changes: [Fault; N]) -> Scenario {
    let outages = faults([
        "crash anyone",
        "power-loss anyone",
        "isolate anyone",
        "freeze leader-of-0",
    ]);
    Scenario {
        clients: vec![
            appenders(3),
            producers(3),
            readers(2),
            local_readers(2),
            recreators(1),
            Workload::new(WorkloadKind::Tailers, 2).thinking(millis(10)..millis(200)),
        ],
        nemeses: vec![
            inject_and_heal(changes, 500..3000, 3000..8000),
            inject_and_heal(outages, 1000..5000, 100..2000),
        ],
        ..Scenario::new(name)
    }
}

/// Few entries hold all data, and the network is slow: a new member soon lacks only a few entries, which are most of the data.
pub(super) fn few_large_entries() -> Scenario {
    let mut shape = Shape::of(3, 1);
    shape.config.raft.batch_entries = 1;
    let large = Workload {
        len: 20_000..60_000,
        ..Workload::new(WorkloadKind::Appenders, 1)
    };
    let narrow = Fault::NarrowLink {
        whom: Target::Everyone,
        per_second: 200_000,
    };
    let replaced = Fault::ReplaceDisk(Target::Anyone);
    Scenario {
        shape,
        clients: vec![large.thinking(millis(500)..millis(900))],
        nemeses: vec![Box::new(Schedule::new([
            (millis(6000), narrow),
            (millis(6000), replaced),
        ]))],
        fault_phase: millis(15_000),
        ..Scenario::new("few-large-entries")
    }
}
