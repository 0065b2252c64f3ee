//! Swarm testing: the seed samples nodes, groups, clients, faults and settings.
//!
//! A run with every fault hides what a run with only two of them would show, so each seed has few kinds of clients and faults (Groce et
//! al., "Swarm testing"). Values at the edge of what is allowed are in `extremes`.

use std::ops::Range;
use std::time::Duration;

use jepsen::checker::availability_after_recovery::GRACE_NS;
use jepsen::workload::{Workload, WorkloadKind};
use net::rng::{RngSource, RngStream};
use node::config::{GROUPS_DEFAULT, OnSnapshot};
use rand::RngExt;
use sim::cluster::{Shape, access};
use sim::fault::{Fault, Target};

use super::extremes::extremes;
use super::lifecycle::{corruption, full_disks};
use super::tiering::{object_store_faults, sample_reference};
use crate::nemesis::{MeetingFaults, Nemesis, Procedures, RollingRestart, Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn swarm(source: &RngSource) -> Scenario {
    let mut scenario = Scenario::new("swarm");
    let rng = &mut source.stream("swarm");
    let nodes = [1, 3, 3, 3, 5][rng.random_range(0..5)];
    let groups = rng.random_range(1..=4);
    scenario.shape = Shape::of(nodes, groups);
    scenario.streams = rng.random_range(1..=4);
    scenario.fault_phase = Duration::from_secs(rng.random_range(8..=20));
    // No longer than it takes to see that clients are answered again.
    scenario.recovery_phase = Duration::from_nanos(GRACE_NS) + Duration::from_secs(1);
    settings(&mut scenario, rng);
    // From random numbers of its own: older seeds keep their meaning.
    let in_flight = source.stream("swarm: appends in flight").random_range(0..4);
    scenario.shape.config.raft.appends_in_flight = [1, 2, 4, 16][in_flight];
    scenario.clients = clients(rng);
    while writes_within(&scenario, scenario.fault_phase) < 80 {
        scenario.clients[0].clients += 1;
    }
    shorten(&mut scenario, source);
    scale_snapshots(&mut scenario);
    let tailers = &mut source.stream("swarm: tailers");
    if tailers.random_bool(0.3) {
        let workload = Workload::new(WorkloadKind::Tailers, tailers.random_range(1..=3));
        scenario.clients.push(workload.thinking(millis(10)..millis(200)));
    }
    special_clients(&mut scenario, source);
    scenario.nemeses = nemeses(rng, nodes, groups);
    scenario.nemeses.extend(clocks(source));
    scenario.nemeses.extend(links(source));
    scenario.nemeses.extend(years(source));
    if source.stream("swarm: faults that meet").random_bool(0.3) {
        scenario.nemeses.push(Box::new(MeetingFaults::of(nodes)));
    }
    tiering(&mut scenario, source);
    disks(&mut scenario, source);
    ticks(&mut scenario, source);
    suspensions(&mut scenario, source);
    if source.stream("swarm: access").random_bool(0.2) {
        scenario.shape.config.access.rules = Some(access::rules());
    }
    upgrade(&mut scenario, source);
    let has_operators = members(&mut scenario, source);
    extremes(&mut scenario, source);
    if !has_operators && !scenario.shape.begins_old {
        procedures(&mut scenario, source);
    }
    corrupt_records(&mut scenario, source);
    if source.stream("swarm: free space").random_bool(0.1) {
        scenario
            .nemeses
            .push(inject_and_heal(full_disks(), 1000..4000, 500..4000));
    }
    // Every nemesis injects its first fault within this time.
    scenario.fault_phase = scenario.fault_phase.max(Duration::from_secs(5));
    scenario
}

/// Three runs of four are short: in the same CPU time they find half as many bugs again as long ones alone. Bugs that need a long log
/// need the long ones, and so do slow clients, which would do nothing in a short one.
fn shorten(scenario: &mut Scenario, source: &RngSource) {
    let half = scenario.fault_phase / 2;
    if writes_within(scenario, half) >= 24 && source.stream("swarm: brief").random_bool(0.75) {
        scenario.fault_phase = half;
    }
}

/// How much the first client group would write without faults. Bad faults prevent two thirds of that, and a run that writes next to nothing
/// tests next to nothing.
fn writes_within(scenario: &Scenario, time: Duration) -> u128 {
    let writers = &scenario.clients[0];
    let interval = (writers.think.start + writers.think.end) / 2;
    time.as_millis() * u128::from(writers.clients) / interval.as_millis().max(1)
}

/// In some runs data is tiered, and in most of these the object store has faults.
fn tiering(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: cold");
    if !rng.random_bool(0.25) {
        return;
    }
    scenario.shape = scenario.shape.clone().with_cold();
    sample_reference(&mut scenario.shape.config, &mut source.stream("swarm: reference"));
    if rng.random_bool(0.7) {
        scenario
            .nemeses
            .push(inject_and_heal(object_store_faults(rng), 1000..4000, 500..4000));
    }
}

/// Client groups with streams of their own, each in a quarter of the runs. Each kind has random numbers of its own, so that none changes
/// what the others do.
fn special_clients(scenario: &mut Scenario, source: &RngSource) {
    let kinds = [
        ("mortals", WorkloadKind::ExpiringStreams, 4),
        ("snapshotters", WorkloadKind::Snapshotters, 3),
        ("mortal snapshotters", WorkloadKind::RecreatingSnapshotters, 3),
        ("forkers", WorkloadKind::Forkers, 4),
        ("bucketeers", WorkloadKind::BucketChurn, 3),
        ("keepers", WorkloadKind::Retention, 4),
        ("sole users", WorkloadKind::ModelClients, 4),
    ];
    for (name, kind, max) in kinds {
        let rng = &mut source.stream(&format!("swarm: {name}"));
        if !rng.random_bool(0.25) {
            continue;
        }
        let think = think_time(rng.random_range(100..500), 100);
        let mut workload = Workload::new(kind, rng.random_range(1..=max)).thinking(think);
        workload.long_one_in = 0;
        scenario.clients.push(workload);
        let http = &mut scenario.shape.config.http;
        match kind {
            WorkloadKind::Snapshotters | WorkloadKind::RecreatingSnapshotters => {
                http.snapshot_part = 1 << rng.random_range(10..14);
                if rng.random_bool(0.5) {
                    http.on_snapshot = OnSnapshot::Trim;
                }
            }
            // Forks must be abandoned within the run.
            WorkloadKind::Forkers => http.request_deadline = Duration::from_secs(3),
            _ => {}
        }
    }
}

/// In some runs clocks are wrong, by a little or by hours.
fn clocks(source: &RngSource) -> Option<Box<dyn Nemesis>> {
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
fn years(source: &RngSource) -> Option<Box<dyn Nemesis>> {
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

/// In some runs disks have more faults than being slow, full or unable to sync; in a part of these they also lose data.
fn disks(scenario: &mut Scenario, source: &RngSource) {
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

/// In some runs tasks lose their core where they take a lock, and others run between two locks.
fn suspensions(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: suspensions");
    if rng.random_bool(0.25) {
        scenario.engine.suspend = [0.002, 0.02, 0.1][rng.random_range(0..3)];
    }
}

/// In some runs timers are coarse, as on real machines: far more happens at the same moment.
fn ticks(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: ticks");
    if rng.random_bool(0.25) {
        scenario.engine.tick = Duration::from_micros([100, 1_000, 10_000][rng.random_range(0..3)]);
    }
}

/// In some runs the cluster begins as an earlier version, and is upgraded node by node.
fn upgrade(scenario: &mut Scenario, source: &RngSource) {
    if source.stream("swarm: versions").random_bool(0.1) {
        scenario.shape.begins_old = true;
        let nodes = scenario.shape.nodes;
        scenario.nemeses.push(Box::new(RollingRestart::of(nodes).upgrading()));
    }
}

/// In some runs operators work on the cluster: disks are replaced, and nodes leave and join again. Not while nodes of an earlier version are left.
/// Returns whether they do.
fn members(scenario: &mut Scenario, source: &RngSource) -> bool {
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

/// In some runs an operator carries out the procedures of `lifecycle`. A single node gets machines to grow to.
fn procedures(scenario: &mut Scenario, source: &RngSource) {
    if !source.stream("swarm: procedures").random_bool(0.2) {
        return;
    }
    let shape = &mut scenario.shape;
    if shape.nodes == 1 {
        shape.nodes = 3;
        shape.groups = GROUPS_DEFAULT;
        shape.begins_alone = true;
    }
    // Without rollbacks: the checkers of these clients cannot tell what one may lose.
    scenario.nemeses.push(Box::new(Procedures::of(shape)));
}

/// In some runs single records are corrupted, on any number of nodes.
fn corrupt_records(scenario: &mut Scenario, source: &RngSource) {
    if scenario.shape.nodes > 1
        && !scenario.shape.begins_old
        && source.stream("swarm: corrupt records").random_bool(0.1)
    {
        scenario
            .nemeses
            .push(inject_and_heal(corruption(), 1000..4000, 500..4000));
    }
}

/// In some runs links are slow, narrow or clogged.
fn links(source: &RngSource) -> Option<Box<dyn Nemesis>> {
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

fn settings(scenario: &mut Scenario, rng: &mut impl RngExt) {
    let raft = &mut scenario.shape.config.raft;
    if rng.random_bool(0.5) {
        // A follower that is further behind needs a snapshot. The log must keep at least what arrives while one is sent, or the follower
        // needs another one, for as long as clients are busy.
        raft.keep_entries = rng.random_range(50..200);
        raft.snapshot_entries = raft.keep_entries + rng.random_range(10..200);
        raft.snapshot_chunk = 1 << rng.random_range(12..16);
    }
    if rng.random_bool(0.3) {
        scenario.shape.config.cache.tail = 8 << 10;
    }
    if rng.random_bool(0.3) {
        scenario.shape.config.index.flush_interval = millis(rng.random_range(100..5000));
    }
    if rng.random_bool(0.4) {
        scenario.net.link.latency = Duration::from_micros(rng.random_range(50..20_000));
        scenario.net.link.jitter = Duration::from_micros(rng.random_range(1..20_000));
    }
    scenario.net.partial = rng.random_range(0.0..0.3);
    if rng.random_bool(0.5) {
        scenario.engine.defer = rng.random_range(0.0..0.08);
        scenario.engine.defer_max = Duration::from_micros(rng.random_range(10..20_000));
    }
}

/// The time between two calls of a client: the square of the sample, so that clients are busy in a few runs and slow in most. Rare events
/// (a leader fails during an append, a conflict in a log) then happen twice as often in the same CPU time as with busy clients alone.
fn think_time(sampled_ms: u64, busy_ms: u64) -> Range<Duration> {
    let max = (sampled_ms * sampled_ms / busy_ms).min(1500);
    millis(max / 20)..millis(max)
}

/// With slow clients, logs are short: snapshots come after fewer entries.
fn scale_snapshots(scenario: &mut Scenario) {
    let raft = &mut scenario.shape.config.raft;
    let slowest = scenario.clients.iter().map(|workload| workload.think.end).max();
    let factor = slowest.map_or(1, |slow| slow.as_millis() as u64 / 250).max(1);
    raft.snapshot_entries = (raft.snapshot_entries / factor).max(10);
    raft.keep_entries = (raft.keep_entries / factor).max(5);
}

fn clients(rng: &mut impl RngExt) -> Vec<Workload> {
    let writers = [
        WorkloadKind::Appenders,
        WorkloadKind::Producers,
        WorkloadKind::FencedProducers,
        WorkloadKind::Closers,
        WorkloadKind::Conditional,
        WorkloadKind::Sequenced,
        WorkloadKind::Recreators,
    ];
    let think = think_time(rng.random_range(40..500), 40);
    let mut clients: Vec<Workload> = Vec::new();
    let mut some = |rng: &mut dyn rand::Rng, kind, max| {
        let mut workload = Workload::new(kind, rng.random_range(1..=max)).thinking(think.clone());
        workload.long_one_in = [0, 10, 40, 100][rng.random_range(0..4)];
        clients.push(workload);
    };
    // Without a writer and a reader there is nothing to check.
    let first = [WorkloadKind::Appenders, WorkloadKind::Producers][rng.random_range(0..2)];
    some(rng, first, 4);
    some(rng, WorkloadKind::Readers, 3);
    for kind in writers {
        if rng.random_bool(0.35) {
            some(rng, kind, 3);
        }
    }
    for kind in [WorkloadKind::LocalReaders, WorkloadKind::Heads] {
        if rng.random_bool(0.4) {
            some(rng, kind, 2);
        }
    }
    clients
}

fn nemeses(rng: &mut impl RngExt, nodes: u32, groups: u32) -> Vec<Box<dyn Nemesis>> {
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
