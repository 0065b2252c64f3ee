//! The faults and the operators of a swarm run.

use jepsen::workload::{Workload, WorkloadKind};
use net::rng::{RngSource, RngStream};
use node::config::GROUPS_DEFAULT;
use rand::RngExt;
use sim::fault::{Fault, Target};

use crate::exploratory::lifecycle::corruption;
use crate::exploratory::rolling_upgrade::begin_old;
use crate::nemesis::{Nemesis, Procedures, RollingRestart, Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn nemeses(rng: &mut impl RngExt, nodes: u32, groups: u32) -> Vec<Box<dyn Nemesis>> {
    let mut nemeses: Vec<Box<dyn Nemesis>> = Vec::new();
    for _ in 0..rng.random_range(1..=3) {
        let faults: Vec<Fault> = (0..rng.random_range(1..=3)).map(|_| fault(rng, groups)).collect();
        let (healthy, faulty) = (rng.random_range(200..4000), rng.random_range(200..5000));
        nemeses.push(inject_and_heal(faults, healthy / 4..healthy, faulty / 4..faulty));
    }
    if rng.random_bool(0.1) {
        nemeses.push(Box::new(RollingRestart::of(nodes)));
    }
    nemeses
}

fn fault(rng: &mut impl RngExt, groups: u32) -> Fault {
    let group = rng.random_range(0..groups);
    let target = match rng.random_range(0..5) {
        0 => Target::LeaderOf(group),
        1 => Target::FollowerOf(group),
        2 => Target::AMinority,
        _ => Target::Anyone,
    };
    let anyone = if rng.random_bool(0.25) {
        Target::Everyone
    } else {
        target.clone()
    };
    let ms = |rng: &mut dyn rand::Rng, max| millis(rng.random_range(1..max));
    match rng.random_range(0..25) {
        0 | 1 => Fault::Crash(anyone),
        2..=4 => Fault::PowerLoss(anyone),
        5 => Fault::Stop(target),
        6 => Fault::Freeze(anyone),
        7 | 8 => Fault::Isolate(target),
        9 => Fault::CutOff(target),
        10 => Fault::Split(target),
        11 => Fault::OneWay {
            from: target,
            to: Target::Everyone,
        },
        12 => Fault::OneWay {
            from: Target::Everyone,
            to: target,
        },
        13 => Fault::Clog {
            from: target,
            to: Target::Everyone,
        },
        14 => Fault::SlowLink {
            whom: anyone,
            to: None,
            delay: ms(rng, 200),
            jitter: ms(rng, 300),
        },
        15 => Fault::Mute(target),
        16 => Fault::ResetConnections(anyone),
        17 => Fault::SlowDisk {
            whom: anyone,
            by: ms(rng, 300),
        },
        18 => Fault::FullDisk(target),
        19 => Fault::FailSync {
            whom: target,
            once: rng.random_bool(0.7),
        },
        20 => Fault::FlipBitOnRead(target),
        21 => Fault::SlowIndexFlush {
            whom: anyone,
            by: ms(rng, 4000),
        },
        22 => Fault::ClockJump {
            whom: target,
            by_ms: rng.random_range(-100_000..100_000),
        },
        23 => Fault::LossyLink {
            whom: anyone,
            loss_ppm: rng.random_range(0..50_000),
            reset_ppm: rng.random_range(0..5_000),
        },
        _ => Fault::ClockDrift {
            whom: target,
            ppm: rng.random_range(-10_000..10_000),
        },
    }
}

/// In some runs clocks are wrong, by a little or by hours.
pub(super) fn clocks(source: &RngSource) -> Option<Box<dyn Nemesis>> {
    let rng = &mut source.stream("swarm: wrong clocks");
    rng.random_bool(0.2).then(|| {
        let max = [500, 5_000, 10_000_000][rng.random_range(0..3)];
        let mut skew = |target| Fault::ClockSkew {
            whom: target,
            by_ms: rng.random_range(-max..=max),
        };
        let faults = [skew(Target::Anyone), skew(Target::AMinority), skew(Target::LeaderOf(0))];
        inject_and_heal(faults, 1000..4000, 500..4000)
    })
}

/// In some runs all clocks move forward together, by a second or by a year: streams with any lifetime expire.
pub(super) fn years(source: &RngSource) -> Option<Box<dyn Nemesis>> {
    const YEAR_MS: f64 = 365.0 * 86_400_000.0;
    let rng = &mut source.stream("swarm: years");
    rng.random_bool(0.1).then(|| -> Box<dyn Nemesis> {
        let later = |rng: &mut RngStream| {
            let by_ms = rng.random_range(1000_f64.ln()..YEAR_MS.ln()).exp() as i64;
            let at = millis(rng.random_range(1000..8000));
            let whom = Target::Everyone;
            (at, Fault::ClockJump { whom, by_ms })
        };
        let mut jumps = [later(rng), later(rng)];
        jumps.sort_by_key(|(at, _)| *at);
        Box::new(Schedule::new(jumps))
    })
}

/// In some runs links are slow, narrow or clogged.
pub(super) fn links(source: &RngSource) -> Option<Box<dyn Nemesis>> {
    let rng = &mut source.stream("swarm: links");
    rng.random_bool(0.2).then(|| {
        let [clog_one, clog_leader] = faults(["clog everyone to anyone", "clog follower-of-0 to leader-of-0"]);
        let link_faults = [
            Fault::SlowLink {
                whom: Target::LeaderOf(0),
                to: Some(Target::FollowerOf(0)),
                delay: millis(rng.random_range(1..300)),
                jitter: millis(rng.random_range(1..300)),
            },
            clog_one,
            clog_leader,
            Fault::NarrowLink {
                whom: Target::Anyone,
                per_second: 1 << rng.random_range(14..22),
            },
            Fault::SlowAccept {
                whom: Target::AMinority,
                by: millis(rng.random_range(1..3_000)),
            },
        ];
        inject_and_heal(link_faults, 1000..4000, 500..4000)
    })
}

/// In some runs disks have more faults than being slow, full or unable to sync; in a part of these they also lose data.
pub(super) fn disks(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: disks");
    if !rng.random_bool(0.25) {
        return;
    }
    let mut disk_faults = vec![
        Fault::StallDisk {
            whom: Target::AMinority,
            ppm: rng.random_range(100..20_000),
            by: millis(rng.random_range(10..2_000)),
        },
        Fault::FailRead {
            whom: Target::Anyone,
            ppm: rng.random_range(1_000..500_000),
        },
        Fault::FailWrite {
            whom: Target::Anyone,
            ppm: rng.random_range(100..50_000),
        },
        Fault::LimitDisk {
            whom: Target::AMinority,
            per_second: rng.random_range(40..1_000),
        },
    ];
    disk_faults.extend(
        [Target::LeaderOf(0), Target::Anyone].map(|target| Fault::DieInOperation {
            whom: target,
            after: rng.random_range(0..200),
        }),
    );
    // Long records and parts of snapshots reach so far back from the end that their damage looks like a torn write.
    let snapshotters = [WorkloadKind::Snapshotters, WorkloadKind::RecreatingSnapshotters];
    let is_short = |workload: &Workload| !snapshotters.contains(&workload.kind);
    if rng.random_bool(0.4) && scenario.clients.iter().all(is_short) {
        for workload in &mut scenario.clients {
            workload.long_one_in = 0;
        }
        disk_faults.extend(faults([
            "rot-bit anyone",
            "lose-disk anyone",
            "astray-write anyone twice",
        ]));
    }
    scenario
        .nemeses
        .push(inject_and_heal(disk_faults, 1000..4000, 500..4000));
}

/// In some runs single records are corrupted, on any number of nodes.
pub(super) fn corrupt_records(scenario: &mut Scenario, source: &RngSource) {
    if scenario.shape.nodes > 1
        && !scenario.shape.begins_old
        && source.stream("swarm: corrupt records").random_bool(0.1)
    {
        scenario
            .nemeses
            .push(inject_and_heal(corruption(), 1000..4000, 500..4000));
    }
}

/// In some runs the cluster begins as an earlier version, and is upgraded node by node.
pub(super) fn upgrade(scenario: &mut Scenario, source: &RngSource) {
    if source.stream("swarm: versions").random_bool(0.1) {
        begin_old(&mut scenario.shape, &mut source.stream("swarm: log format"));
        let nodes = scenario.shape.nodes;
        scenario.nemeses.push(Box::new(RollingRestart::of(nodes).upgrading()));
    }
}

/// In some runs operators work on the cluster: disks are replaced, and nodes leave and join again. Not while nodes of an earlier version are left.
/// Returns whether they do.
pub(super) fn members(scenario: &mut Scenario, source: &RngSource) -> bool {
    let has_operators =
        scenario.shape.nodes > 1 && !scenario.shape.begins_old && source.stream("swarm: members").random_bool(0.4);
    if has_operators {
        let changes = faults([
            "replace-disk anyone",
            "damage-journal anyone",
            "lose-index anyone",
            "leave-and-rejoin anyone",
            "leave-and-rejoin leader-of-0",
            "drain-and-activate anyone",
            "restart-in-turn",
            "change-address anyone",
            "cancel-operation",
        ]);
        scenario.nemeses.push(inject_and_heal(changes, 500..5000, 2000..8000));
    }
    has_operators
}

/// In some runs an operator carries out the procedures of `lifecycle`. A single node gets machines to grow to. Returns whether one does.
pub(super) fn procedures(scenario: &mut Scenario, source: &RngSource) -> bool {
    if !source.stream("swarm: procedures").random_bool(0.2) {
        return false;
    }
    let shape = &mut scenario.shape;
    if shape.nodes == 1 {
        shape.nodes = 3;
        shape.groups = GROUPS_DEFAULT;
        shape.begins_alone = true;
    }
    // Without rollbacks: the checkers of these clients cannot tell what one may lose.
    scenario.nemeses.push(Box::new(Procedures::of(shape)));
    true
}
