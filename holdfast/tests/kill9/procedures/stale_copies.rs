//! Copies of a data directory: a clone of a running node, an older copy, and the two histories that an undetected one can cause.

use std::fs;

use harness::Signal;

use super::{
    cluster::{Cluster, Node},
    dataset::{Dataset, send, write},
    directory,
    gateway::Gateway,
    run,
};

#[test]
fn copies_of_a_data_directory_are_rejected_and_replaced() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;

        clone_of_a_running_node(&mut cluster).await;
        dataset.add(&cluster[3], "after-clone").await;
        dataset.verify(&cluster).await;

        older_copy(&mut cluster).await;
        dataset.add(&cluster[3], "after-older-copy").await;
        dataset.verify(&cluster).await;

        two_histories(&mut cluster).await;
        dataset.verify(&cluster).await;
    });
}

#[test]
fn an_older_copy_of_a_single_node_replaces_its_original_only_with_consent() {
    run(async {
        let s3 = Gateway::start("procedures-older-copy").await;
        let mut cluster = Cluster::of(&[1, 2]);
        for id in [1, 2] {
            s3.configure(cluster[id].set("server.node_id", 1));
        }
        cluster[1].start_ready();
        write(&cluster[1], "PUT", "/shelf", &[], "").await;
        back_up(&cluster[1]).await;
        cluster[1].stop();
        directory::copy(&cluster[1].data_dir(), &cluster[2].data_dir());
        cluster[1].start_ready();
        write(&cluster[1], "PUT", "later", &[], "in the backup").await;
        back_up(&cluster[1]).await;
        cluster[1].stop();

        let rejected = cluster[2].start_and_exit();
        assert!(
            rejected.code != Some(0) && rejected.stderr.contains("older copy"),
            "{rejected:?}"
        );
        cluster[2].offline("recover").await.assert(2, &["older copy", "--yes"]);
        cluster[2].offline("recover --yes").await.assert(0, &[]);
        cluster[2].start_ready();
        cluster[2].responds("/shelf/later", 200, "in the backup").await;
        cluster[2].stop();
        assert_ne!(cluster[1].start_and_exit().code, Some(0));
    });
}

async fn back_up(node: &Node) {
    write(node, "POST", "/cluster/backup", &[], "").await;
}

/// Copies the data directory of a running node, as a snapshot of its volume does.
fn snapshot_volume(node: &Node, to: &std::path::Path) {
    node.server.signal(Signal::STOP);
    directory::copy(&node.data_dir(), to);
    node.server.signal(Signal::CONT);
}

async fn replace(cluster: &mut Cluster, id: u64, through: u64) {
    cluster[id].lose_disk();
    cluster[id].start();
    cluster[through].operate(&format!("replace {id}")).await;
    cluster.settle(&[1, 2, 3]).await;
}

/// The clone has the configuration of node 3, and an address of its own.
async fn clone_of_a_running_node(cluster: &mut Cluster) {
    const CLONE: u64 = 33;
    cluster.add(CLONE).set("server.node_id", 3);
    cluster.connect(&[1, 2, CLONE]);
    cluster.connect(&[1, 2, 3]);
    snapshot_volume(&cluster[3], &cluster[CLONE].data_dir());
    // As a supervisor would: each start of a directory is counted, and might outnumber those of the original.
    for _ in 0..3 {
        let rejected = cluster[CLONE].start_and_exit();
        assert!(matches!(rejected.code, Some(1 | 2)), "{rejected:?}");
        assert!(rejected.stderr.contains("copy"), "{rejected:?}");
    }
    cluster.settle(&[1, 2, 3]).await;
}

async fn older_copy(cluster: &mut Cluster) {
    let copy = cluster.path("older");
    cluster[3].kill();
    directory::copy(&cluster[3].data_dir(), &copy);
    cluster[3].start();
    cluster.settle(&[1, 2, 3]).await;
    cluster[3].kill();
    directory::copy(&copy, &cluster[3].data_dir());
    let rejected = cluster[3].start_and_exit();
    rejected.assert(1, &["older copy"]);
    cluster[3].start_and_exit().assert(2, &["older copy"]);
    replace(cluster, 3, 1).await;
}

/// Node 2 forgets an append that only nodes 1 and 2 had, and goes on with node 3.
async fn two_histories(cluster: &mut Cluster) {
    let copy = cluster.path("rolled-back");
    write(&cluster[1], "PUT", "common", &[], "").await;
    cluster[3].stop();
    snapshot_volume(&cluster[2], &copy);
    write(&cluster[1], "PUT", "contested", &[], "first history").await;
    cluster[1].stop();
    cluster[2].kill();
    directory::copy(&copy, &cluster[2].data_dir());
    cluster[2].start();
    cluster[3].start_ready();
    write(&cluster[3], "PUT", "contested", &[], "second history").await;

    cluster[1].start_and_exit().assert(1, &["history_contradicted"]);
    cluster[1].start_and_exit().assert(2, &["identity.stopped"]);

    // The stopped node is read where it reaches no other member.
    cluster.kill();
    let data_dir = cluster[1].data_dir();
    fs::rename(data_dir.join("identity.stopped"), data_dir.join("identity")).unwrap();
    cluster[1].start();
    cluster[1]
        .responds("/shelf/contested?consistency=local", 200, "first history")
        .await;
    cluster[1].kill();

    cluster[2].start();
    cluster[3].start_ready();
    replace(cluster, 1, 2).await;
    let surviving = send(&cluster[1], "GET", "contested", &[], "").await.unwrap();
    assert_eq!(surviving.body(), "second history");
}
