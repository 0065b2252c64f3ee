//! Upgrades: of a stopped golden cluster, and by a rolling restart.
//!
//! If `KILL9_PREVIOUS` names the binary of the previous release, the rolling restart begins with that one, and both run
//! side by side.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use node::stream::{LOG_FORMAT, LOG_FORMAT_MIN};

use super::{cluster::Cluster, dataset::Dataset, golden, run};
use crate::{
    process::{BINARY, ensure, eventually},
    workload::Workload,
};

/// The binary that `KILL9_PREVIOUS` names, or the one under test.
fn previous_binary() -> PathBuf {
    env::var_os("KILL9_PREVIOUS").map_or(BINARY.into(), PathBuf::from)
}

/// Puts a binary in the place of another, as a package manager does.
fn install(binary: &Path, at: &Path) {
    let new = at.with_extension("new");
    if fs::hard_link(binary, &new).is_err() {
        fs::copy(binary, &new).unwrap();
    }
    fs::rename(&new, at).unwrap();
}

async fn wait_for_log_format(cluster: &Cluster, format: u64) {
    for node in cluster.started() {
        eventually(&format!("the log format is {format}"), async || {
            let status = node.json("/cluster/status").await?;
            ensure(status["log_format"] == format, &status)
        })
        .await;
    }
}

#[test]
fn a_stopped_cluster_of_any_release_is_upgraded_at_once() {
    run(async {
        for stored in golden::of_kind("cluster") {
            let (_turn, mut cluster) = golden::at_fixed_addresses().await;
            let mut dataset = golden::load(&stored, &cluster, &[1, 2, 3]);
            cluster.start(&[1, 2, 3]).await;
            wait_for_log_format(&cluster, LOG_FORMAT.into()).await;
            dataset.add(&cluster[2], "upgraded").await;
            dataset.verify(&cluster).await;
        }
    });
}

#[test]
fn a_cluster_of_the_previous_log_format_is_upgraded_node_by_node_under_load() {
    run(async {
        let old_format = u64::from(LOG_FORMAT_MIN);
        let mut cluster = Cluster::of(&[1, 2, 3]);
        cluster.connect(&[1, 2, 3]);
        let installed = cluster.path("holdfast");
        install(&previous_binary(), &installed);
        for id in 1..=3 {
            cluster[id].server.program.clone_from(&installed);
            cluster[id].set("raft.log_format", old_format);
        }
        cluster.start(&[1, 2, 3]).await;
        let mut dataset = Dataset::aged(&cluster).await;
        let mut load = Workload::light(&cluster.authorities()).await;

        install(Path::new(BINARY), &installed);
        restart_with_a_mistyped_version(&mut cluster).await;
        dataset.extend(&cluster[1], "mixed").await;
        dataset.verify(&cluster).await;
        restart_with_a_pause(&cluster).await;
        cluster.settle(&[1, 2, 3]).await;
        for node in cluster.started() {
            node.logs("restart").await;
        }

        release_log_format(&mut cluster, old_format, &load).await;
        dataset.add(&cluster[2], "upgraded").await;
        load.stop().await;
        dataset.verify(&cluster).await;
        println!("{}", load.verify().await);
    });
}

/// Removes `raft.log_format` node by node, with SIGTERM as in containers. The way back stays open until the last one.
async fn release_log_format(cluster: &mut Cluster, old_format: u64, load: &Workload) {
    for id in 1..=3 {
        wait_for_log_format(cluster, old_format).await;
        cluster[id].stop();
        cluster[id].unset("raft.log_format").start();
        cluster.settle(&[1, 2, 3]).await;
        load.progress(5, "after a restart").await;
    }
    wait_for_log_format(cluster, LOG_FORMAT.into()).await;
}

async fn restart_with_a_pause(cluster: &Cluster) {
    let operation = cluster[3]
        .submit(concat!("restart --to ", env!("CARGO_PKG_VERSION")))
        .await;
    for (action, state) in [("pause", "paused"), ("resume", "resumed")] {
        let changed = cluster[3]
            .admin_until(&format!("operations --{action} {operation}"), 0)
            .await;
        changed.assert(0, &[state]);
    }
    cluster[3].wait_for(operation).await;
}

/// The operation pauses after the first node.
async fn restart_with_a_mistyped_version(cluster: &mut Cluster) {
    let operation = cluster[1].submit("restart --to 99.0.0").await;
    cluster[2].responds("/cluster/operations", 200, "paused").await;
    let waited = cluster[2].admin(&format!("operations --wait {operation}")).await;
    waited.assert(1, &["paused", "99.0.0"]);
    cluster[2]
        .admin_until(&format!("operations --cancel {operation}"), 0)
        .await;
    cluster.settle(&[1, 2, 3]).await;
}
