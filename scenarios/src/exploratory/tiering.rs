//! Data moves to the object store soon after it was written, while leaders change and the store is slow, unavailable or corrupt; readers
//! see one stream wherever the bytes are.
//!
//! Critical moments: a leader that is deposed during an upload; a put whose answer is lost; a power loss between the upload and its log
//! entry; garbage collection during a read; a snapshot of index rows that refer to objects.

use jepsen::checker::fork_prefix_integrity;
use jepsen::workload::{
    Workload, WorkloadKind, appenders, forkers, producers, readers, recreating_snapshotters, recreators, retention,
    snapshotters, tailers,
};
use net::rng::RngSource;
use node::config::Config;
use rand::RngExt;
use sim::fault::{Fault, Target};

use crate::nemesis::{Schedule, faults, inject_and_heal, millis};
use crate::scenario::{Loss, Scenario};

pub(super) fn tiering(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("old bytes");
    let outages = faults([
        "isolate leader-of-0",
        "crash leader-of-1",
        "power-loss leader-of-0",
        "power-loss everyone",
        "freeze leader-of-0",
        "stop follower-of-0",
    ]);
    let mut clients = vec![busy(appenders(3)), producers(1), busy(readers(3)), tailers(1)];
    // All others that write, drop or read chunks.
    for other in [
        recreators(2),
        retention(2),
        snapshotters(2),
        recreating_snapshotters(2),
        forkers(2),
    ] {
        if rng.random_bool(0.4) {
            clients.push(other);
        }
    }
    let mut scenario = Scenario {
        clients,
        nemeses: vec![
            inject_and_heal(outages, 500..4000, 300..3000),
            inject_and_heal(object_store_faults(rng), 200..3000, 300..4000),
        ],
        ..Scenario::new("tiering")
    };
    scenario.shape = scenario.shape.with_cold();
    if rng.random_bool(0.5) {
        scenario.shape.config.cold.disk_cache = rng.random_range(32 << 10..1 << 20);
    }
    sample_reference(&mut scenario.shape.config, rng);
    let http = &mut scenario.shape.config.http;
    http.snapshot_part = 1 << 10;
    http.request_deadline = millis(3000);
    scenario
}

/// A leader is frozen or isolated during an upload, for longer than an unreferenced object is kept. The next leader uploads the same
/// bytes and collects the first object; then the log entry of the first leader arrives after all.
pub(super) fn stale_leader_upload(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("late words");
    let leaders = faults([
        "freeze leader-of-0",
        "freeze leader-of-1",
        "isolate leader-of-0",
        "isolate leader-of-1",
    ]);
    let slow = Fault::SlowCold {
        by: millis(rng.random_range(100..700)),
    };
    let mut scenario = Scenario {
        clients: vec![busy(appenders(4)), busy(readers(3)), tailers(1)],
        nemeses: vec![
            Box::new(Schedule::new([(millis(0), slow)])),
            inject_and_heal(leaders, 500..2500, 2000..5000),
        ],
        ..Scenario::new("stale-leader-upload")
    };
    scenario.shape = scenario.shape.with_cold();
    let cold = &mut scenario.shape.config.cold;
    cold.grace = millis(rng.random_range(200..1000));
    cold.sweep_every = millis(rng.random_range(100..400));
    scenario
}

/// After a shorter fault phase, all nodes are lost with their disks. Everything acknowledged and backed up must be restored, to the byte.
pub(super) fn cluster_restore(source: &RngSource) -> Scenario {
    Scenario {
        name: "cluster-restore",
        fault_phase: millis(8000),
        loss: Some(Loss::AllNodes),
        ..tiering(source)
    }
}

/// The same with two operators who restore the cluster at the same time: one of them must be refused.
pub(super) fn concurrent_restores(source: &RngSource) -> Scenario {
    Scenario {
        name: "concurrent-restores",
        fault_phase: millis(3000),
        loss: Some(Loss::AllNodesAndTwoRestores),
        ..tiering(source)
    }
}

/// All nodes are lost under load. The last acknowledged writes are gone, so the clients' history can't be checked; but every group must
/// return to its state after some committed entry, and refer to no collected object. Groups return to different moments: what connects
/// two of them, forks above all, must be consistent again, and no fork may show what its source got in place of lost data.
pub(super) fn cluster_loss_under_load(source: &RngSource) -> Scenario {
    let mut scenario = tiering(source);
    scenario
        .clients
        .retain(|workload| workload.kind != WorkloadKind::Forkers);
    scenario.clients.push(forkers(3).thinking(millis(5)..millis(100)));
    let rng = &mut source.stream("lost in the storm");
    let cold = &mut scenario.shape.config.cold;
    if rng.random_bool(0.5) {
        cold.record_every = millis(rng.random_range(300..5000));
        cold.grace = millis(rng.random_range(200..4000));
    } else {
        // Quick garbage collection and slow backups show objects that are collected before they are backed up.
        cold.record_every = millis(rng.random_range(2500..5000));
        cold.grace = millis(rng.random_range(100..400));
        cold.sweep_every = millis(rng.random_range(100..400));
    }
    Scenario {
        name: "cluster-loss-under-load",
        fault_phase: millis(8000),
        loss: Some(Loss::AllNodesUnderLoad),
        properties: vec![fork_prefix_integrity::PROPERTY],
        ..scenario
    }
}

/// Streams are deleted and trimmed, and garbage is collected quickly, so that only the retention keeps their data.
pub(super) fn backup_retention(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("backup retention");
    let mut scenario = Scenario {
        name: "backup-retention",
        clients: [
            appenders(1),
            recreators(2),
            retention(1),
            recreating_snapshotters(1),
            forkers(1),
        ]
        .map(busy)
        .into(),
        fault_phase: millis(15_000),
        ..tiering(source)
    };
    if rng.random_bool(0.7) {
        // Without faults of the object store, far more garbage is collected.
        scenario.nemeses.truncate(1);
    }
    let config = &mut scenario.shape.config;
    config.cold.backup_retention = millis(rng.random_range(2000..8000));
    config.cold.grace = millis(rng.random_range(200..1000));
    config.cold.hot_age = millis(300);
    config.cold.sweep_every = millis(300);
    // Every new leader has the whole log, so a gap in the backup is a violation.
    (config.raft.keep_entries, config.raft.snapshot_entries) = (10_000, 10_000);
    scenario
}

/// The later history must survive the first restore. As after any rollback, the clients' history cannot be checked.
pub(super) fn point_in_time_restore(source: &RngSource) -> Scenario {
    let mut scenario = Scenario {
        name: "point-in-time-restore",
        fault_phase: millis(5000),
        loss: Some(Loss::WrongTime),
        properties: vec![fork_prefix_integrity::PROPERTY],
        ..backup_retention(source)
    };
    scenario.shape.config.cold.backup_retention = millis(120_000);
    scenario
}

fn busy(workload: Workload) -> Workload {
    workload.thinking(millis(10)..millis(150))
}

/// The size from which a body is uploaded before its log entry: never, for large bodies, or for almost all.
pub(super) fn sample_reference(config: &mut Config, rng: &mut impl RngExt) {
    config.cold.reference = [0, 1 << 10, 100, 1][rng.random_range(0..4)];
    if (1..1 << 10).contains(&config.cold.reference) {
        // Each body is an object that takes a request, and clients wait only so long for an answer.
        config.http.max_read = 64 << 10;
    }
}

pub(super) fn object_store_faults(rng: &mut impl RngExt) -> Vec<Fault> {
    vec![
        Fault::ColdOut,
        Fault::RevokeStore {
            whom: Target::Anyone,
            only_writes: rng.random_bool(0.5),
        },
        Fault::SlowCold {
            by: millis(rng.random_range(50..2500)),
        },
        Fault::ColdFails {
            before_ppm: rng.random_range(0..500_000),
            after_ppm: rng.random_range(0..500_000),
        },
        Fault::ColdLies {
            ppm: rng.random_range(10_000..200_000),
        },
    ]
}
