//! Clusters with more nodes than replicas: nodes serve groups that they do not store, and replicas move.

use jepsen::workload::{
    Workload, appenders, bucket_churn, closers, forkers, heads, local_readers, model_clients, producers, readers,
    recreators, snapshotters, tailers,
};
use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::{Placement, Shape};
use sim::fault::{Fault, Target};

use super::extended_reads::sample_read_settings;
use crate::nemesis::{Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

fn spread(nodes: u32, groups: u32, placement: Placement) -> Shape {
    Shape {
        placement,
        ..Shape::of(nodes, groups)
    }
}

/// Three zones, and three voters in each group.
fn in_three_zones() -> Placement {
    Placement {
        voters: 3,
        zones: 3,
        ..Placement::default()
    }
}

/// Clients that notice a stale, an empty or a missed read.
fn writers_and_readers() -> Vec<Workload> {
    let clients = [
        appenders(2),
        producers(1),
        readers(2),
        local_readers(2),
        heads(1),
        tailers(3),
    ];
    clients
        .map(|workload| workload.thinking(millis(20)..millis(300)))
        .into()
}

fn light(workload: Workload) -> Workload {
    Workload {
        long_one_in: 0,
        ..workload.thinking(millis(200)..millis(1200))
    }
}

/// Two of five nodes store nothing. With zones, they read from a follower, which may be behind.
pub(super) fn edge_nodes(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("edge nodes");
    let placement = Placement {
        edges: 2,
        zones: if rng.random_bool(0.7) { 3 } else { 0 },
        ..Placement::default()
    };
    let mut shape = spread(5, 2, placement);
    if rng.random_bool(0.3) {
        shape = shape.with_cold();
    }
    // Forks must be abandoned within the run.
    shape.config.http.request_deadline = millis(3000);
    let others = [
        recreators(1),
        closers(1),
        forkers(1),
        bucket_churn(1),
        snapshotters(1),
        model_clients(1),
    ];
    let outages = faults([
        "crash anyone",
        "isolate leader-of-0",
        "isolate follower-of-1",
        "freeze follower-of-0",
        "slow-disk follower-of-0 by 200ms",
        "slow-link leader-of-0 to follower-of-0 by 200ms jitter 100ms",
        "reset-connections anyone",
    ]);
    let mut scenario = Scenario {
        shape,
        clients: writers_and_readers().into_iter().chain(others.map(light)).collect(),
        nemeses: vec![inject_and_heal(outages, 500..3000, 500..3000)],
        has_extended_readers: rng.random_bool(0.5),
        has_subscribers: rng.random_bool(0.3),
        fault_phase: millis(12_000),
        ..Scenario::new("edge-nodes")
    };
    sample_read_settings(&mut scenario, source);
    scenario
}

/// An append may arrive between two WAIT requests, which a slow network makes likely. Streams are quiet, so no later one hides its loss.
pub(super) fn edge_tailing() -> Scenario {
    let placement = Placement {
        edges: 2,
        ..Placement::default()
    };
    let mut scenario = Scenario {
        shape: spread(5, 2, placement),
        clients: vec![
            appenders(4).thinking(millis(1500)..millis(6000)),
            tailers(8).thinking(millis(1)..millis(100)),
        ],
        fault_phase: millis(1000),
        recovery_phase: millis(30_000),
        ..Scenario::new("edge-tailing")
    };
    scenario.net.link.latency = millis(40);
    scenario.net.link.jitter = millis(5);
    scenario.shape.config.http.long_poll_timeout = millis(4000);
    scenario
}

/// Orders that move replicas.
pub(super) fn moves() -> [Fault; 8] {
    faults([
        "move-replica anyone",
        "move-replica anyone",
        "move-replica leader-of-0",
        "move-replica follower-of-0",
        "set-voters to 5",
        "set-voters to 3",
        "add-node",
        "cancel-operation",
    ])
}

/// With few nodes, a replica often returns to a node that has released it.
pub(super) fn replicas_move(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("replicas move");
    let placement = Placement {
        voters: 3,
        spare: 1,
        ..Placement::default()
    };
    let mut shape = spread(5, 2, placement);
    if rng.random_bool(0.3) {
        shape = shape.with_cold();
    }
    let mut nemeses = vec![inject_and_heal(moves(), 300..2500, 0..1)];
    if rng.random_bool(0.7) {
        let outages = faults([
            "crash anyone",
            "power-loss anyone",
            "power-loss everyone",
            "isolate leader-of-0",
            "freeze anyone",
            "stale-roster anyone",
            "stale-roster leader-of-1",
        ]);
        nemeses.push(inject_and_heal(outages, 1000..5000, 100..2500));
    }
    Scenario {
        shape,
        clients: writers_and_readers(),
        nemeses,
        ..Scenario::new("replicas-move")
    }
}

/// The faults are far enough apart that each failover has a time limit.
pub(super) fn zone_loss() -> Scenario {
    Scenario {
        shape: spread(6, 4, in_three_zones()),
        streams: 4,
        clients: writers_and_readers(),
        nemeses: vec![inject_and_heal(faults(["lose-zone anyone"]), 1000..2000, 7000..9000)],
        fault_phase: millis(11_000),
        ..Scenario::new("zone-loss")
    }
}

pub(super) fn self_repair(source: &RngSource) -> Scenario {
    let has_zones = source.stream("self repair").random_bool(0.5);
    let placement = Placement {
        zones: if has_zones { 3 } else { 0 },
        repair_after_ms: 5000,
        ..in_three_zones()
    };
    Scenario {
        shape: spread(if has_zones { 6 } else { 4 }, 3, placement),
        clients: [producers(2), readers(1), tailers(1)].map(light).into(),
        nemeses: vec![Box::new(Schedule::new([(
            millis(2000),
            Fault::AwaitRepair(Target::Anyone),
        )]))],
        fault_phase: millis(8000),
        ..Scenario::new("self-repair")
    }
}

/// The learner is not promoted when a voter is replaced or down for long.
pub(super) fn learner() -> Scenario {
    let placement = Placement {
        learners: 1,
        repair_after_ms: 2000,
        ..Placement::default()
    };
    let [replacement, recovery] = faults(["replace-node n2", "force-recovery n4"]);
    let steps = [
        (1000, Fault::PowerLoss(Target::node(3))),
        (7000, Fault::Restart(Target::Everyone)),
        (8100, replacement),
        (8200, recovery),
    ];
    Scenario {
        shape: spread(4, 2, placement),
        clients: [appenders(1), producers(1), readers(1), tailers(1)].map(light).into(),
        nemeses: vec![Box::new(Schedule::new(
            steps.map(|(at_ms, fault)| (millis(at_ms), fault)),
        ))],
        has_ledger: true,
        fault_phase: millis(10_000),
        ..Scenario::new("learner")
    }
}

/// The cluster grows first, so that its first nodes have released replicas when it is recovered or restored.
pub(super) fn spread_recovery(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("spread recovery");
    let placement = Placement {
        spare: 2,
        ..Placement::default()
    };
    let mut shape = spread(5, 3, placement);
    let mut loss = "force-recovery anyone";
    if rng.random_bool(0.4) {
        shape = shape.with_cold();
        if rng.random_bool(0.3) {
            loss = "restore to 5";
        }
    }
    // Forks must be abandoned within the run.
    shape.config.http.request_deadline = millis(3000);
    let [growth, loss, regrowth] = faults(["grow to 5", loss, "grow to 3"]);
    let steps = [(1500, growth), (1600, loss), (1700, regrowth)];
    Scenario {
        shape,
        clients: [appenders(2), producers(1), readers(1), forkers(1)].map(light).into(),
        nemeses: vec![Box::new(Schedule::new(
            steps.map(|(at_ms, fault)| (millis(at_ms), fault)),
        ))],
        has_ledger: true,
        fault_phase: millis(10_000),
        ..Scenario::new("spread-recovery")
    }
}

/// Each step waits for the placement of its size. With 30 nodes, each has one replica.
pub(super) fn one_to_thirty() -> Scenario {
    let placement = Placement {
        spare: 27,
        ..in_three_zones()
    };
    let mut shape = spread(30, 10, placement);
    // Idle nodes cost less.
    shape.config.raft.heartbeat = millis(330);
    let without_routes = false;
    let growth = [9, 30].map(|nodes| Fault::Grow { nodes, without_routes });
    let removal = |id| Fault::Shrink {
        whom: Target::node(id),
        lost: id % 12 == 0,
    };
    // The first nodes leave, too, so that every replica moves.
    let steps = growth.into_iter().chain((1..=27).map(removal));
    Scenario {
        shape,
        streams: 6,
        clients: [producers(1), readers(1), tailers(1)].map(light).into(),
        nemeses: vec![Box::new(Schedule::new((0..).map(|nth| millis(2000 + nth)).zip(steps)))],
        fault_phase: millis(5000),
        ..Scenario::new("one-to-thirty")
    }
}
