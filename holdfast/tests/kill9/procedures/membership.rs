//! Bootstrap, and the operations that change the nodes of a cluster.

use super::{
    cluster::{Cluster, groups},
    dataset::Dataset,
    run,
};
use crate::{
    ports::free_authorities,
    process::{ensure, eventually, holdfast},
    workload::Workload,
};

#[test]
fn nodes_are_added_drained_replaced_moved_and_removed_under_load() {
    run(async {
        let mut cluster = bootstrap().await;
        let mut dataset = Dataset::aged(&cluster).await;
        let mut load = Workload::light(&cluster.authorities()).await;

        transfer(&cluster).await;
        drain_to_two_voters(&mut cluster).await;
        dataset.verify(&cluster).await;

        replace_a_lost_disk(&mut cluster).await;
        dataset.add(&cluster[3], "replaced").await;
        dataset.verify(&cluster).await;

        cluster.add_joining(4, 3).start_ready();
        cluster.settle(&[1, 2, 3, 4]).await;
        dataset.verify(&cluster).await;

        remove_the_bootstrap_node(&mut cluster).await;
        dataset.add(&cluster[4], "removed").await;
        load.progress(10, "without the bootstrap node").await;
        dataset.verify(&cluster).await;

        change_address(&mut cluster).await;
        cluster.add_joining(5, 3).start_ready();
        cluster.settle(&[2, 3, 4, 5]).await;
        remove_a_lost_node(&mut cluster).await;
        dataset.add(&cluster[5], "lost").await;
        load.progress(10, "at the only node that has kept its address").await;
        load.stop().await;

        cluster.kill();
        cluster.start(&[3, 4, 5]).await;
        dataset.verify(&cluster).await;
        println!("{}", load.verify_at(&cluster.authorities()).await);
    });
}

/// The bootstrap node waits for all others.
async fn bootstrap() -> Cluster {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.connect(&[1, 2, 3]);
    holdfast(&["config", "check", &cluster[1].write_config()])
        .await
        .assert(0, &[]);
    cluster[2].start();
    cluster[1].start();
    cluster[1]
        .responds("/readyz/cluster", 503, &cluster[3].authority())
        .await;
    cluster[3].start();
    cluster.settle(&[1, 2, 3]).await;
    cluster
}

async fn transfer(cluster: &Cluster) {
    cluster[1].operate("transfer --group 0 --to 3").await;
    eventually("node 3 leads group 0", async || {
        let report = cluster[2].json("/cluster/nodes").await?;
        ensure(report["groups"][0]["leader"] == 3, &report)
    })
    .await;
    let mistyped = cluster[1].admin("transfer --group 9 --to 3").await;
    mistyped.assert(1, &["group 9"]);
}

async fn drain_to_two_voters(cluster: &mut Cluster) {
    let dry_run = cluster[1].admin_until("drain 2 --dry-run", 0).await;
    dry_run.assert(0, &["warning", "no failure"]);
    cluster[1]
        .admin_until("status", 0)
        .await
        .assert(0, &["tolerates 1 failure"]);
    let accepted = cluster[1].admin_until("drain 2 --json", 0).await.json();
    assert!(accepted["warnings"][0].is_string(), "{accepted}");
    cluster[1].wait_for(accepted["operation"].as_u64().unwrap()).await;
    cluster[1]
        .admin_until("status", 0)
        .await
        .assert(0, &["tolerates no failure"]);
    // It could never finish.
    cluster[1]
        .admin("transfer --group 0 --to 2")
        .await
        .assert(1, &["node 2"]);
    eventually("node 2 neither votes nor leads", async || {
        let report = cluster[2].json("/cluster/nodes").await?;
        let is_drained = |group: &serde_json::Value| group["learners"][0] == 2 && group["leader"] != 2;
        ensure(groups(&report).all(is_drained), &report)
    })
    .await;
    cluster[2].kill();
    cluster[2].start_ready();
    cluster[1].operate("activate 2").await;
    cluster.settle(&[1, 2, 3]).await;
}

async fn replace_a_lost_disk(cluster: &mut Cluster) {
    // Mistake: the node is healthy.
    cluster[1].admin("replace 3").await.assert(1, &["node 3"]);
    cluster[3].lose_disk();
    cluster[1].admin_until("status", 1).await;
    cluster[3].start();
    cluster[3].responds("/readyz/cluster", 503, "replace 3").await;
    cluster[1].admin("status").await.assert(1, &["node 3"]);
    // The replacement cannot finish while the new member is down, and the cluster is unhealthy until it has.
    let operation = cluster[2].submit("replace 3").await;
    cluster[3].kill();
    cluster[1].admin("status").await.assert(1, &["unhealthy"]);
    cluster[3].start();
    cluster[2].wait_for(operation).await;
    cluster.settle(&[1, 2, 3]).await;
}

/// The operation outlives a crash of the node that accepted it.
async fn remove_the_bootstrap_node(cluster: &mut Cluster) {
    // Mistake: the node is running.
    cluster[2].admin("remove 1 --lost").await.assert(1, &["--lost"]);
    let operation = cluster[2].submit("remove 1").await;
    cluster[2].kill();
    cluster[2].start_ready();
    cluster[3].wait_for(operation).await;
    cluster[1].exit().assert(1, &["removed"]);
    cluster.settle(&[2, 3, 4]).await;
}

async fn change_address(cluster: &mut Cluster) {
    let [address] = free_authorities();
    cluster[4].stop();
    cluster[4].set_address(&address).start_ready();
    cluster[2].responds("/cluster/nodes", 200, &address).await;
    cluster.settle(&[2, 3, 4]).await;
}

/// The replicas of the lost node are rebuilt on the others.
async fn remove_a_lost_node(cluster: &mut Cluster) {
    cluster[2].lose_disk();
    cluster[3].admin_until("status", 1).await;
    cluster[3].operate("remove 2 --lost").await;
    cluster.settle(&[3, 4, 5]).await;
}
