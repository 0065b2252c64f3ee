//! A single node becomes a cluster of three.

use std::net::TcpListener;

use super::{cluster::Cluster, dataset::Dataset, directory, golden, run};
use crate::workload::Workload;

/// Follows "One node becomes three" for a stopped single node, and checks that the two new nodes have everything without it.
pub(super) async fn grow(cluster: &mut Cluster, ids: [u64; 3], dataset: &mut Dataset) {
    let [first, second, third] = ids;
    cluster.connect(&ids);
    cluster[first].start_ready();
    dataset.add(&cluster[first], &format!("growing-{first}")).await;
    dataset.verify(cluster).await;
    cluster[first].admin("status").await.assert(1, &["1 of the 3 nodes"]);
    cluster[second].start();
    cluster[third].start();
    let mut voters = ids;
    voters.sort_unstable();
    cluster.settle(&voters).await;

    cluster.kill();
    cluster[second].start();
    cluster[third].start_ready();
    dataset.add(&cluster[second], &format!("grown-{first}")).await;
    dataset.verify(cluster).await;
}

#[test]
fn a_killed_single_node_with_tiered_data_grows_to_three_and_loses_its_disk() {
    run(async {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        cluster[1].start_ready();
        let mut dataset = Dataset::aged(&cluster).await;
        let mut load = Workload::start(&cluster.authorities(), 2).await;
        load.progress(100, "a single node").await;
        cluster[1].kill();
        load.stop().await;

        failed_startups_change_nothing(&mut cluster).await;
        grow(&mut cluster, [1, 2, 3], &mut dataset).await;

        cluster[1].lose_disk();
        // Mistake: without routes, nothing in its configuration tells the bootstrap node that the cluster exists.
        cluster[1].unset("cluster.routes").start();
        cluster[1].responds("/readyz/cluster", 503, "replace 1").await;
        cluster[2].operate("replace 1").await;
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
        println!("{}", load.verify_at(&cluster.authorities()).await);
    });
}

async fn failed_startups_change_nothing(cluster: &mut Cluster) {
    let data_dir = cluster[1].data_dir();
    let before = directory::checksums(&data_dir);
    for (key, value, message) in [
        ("cluster.groups", 7, "cluster.groups"),
        ("cluster.bootstrap_node_id", 2, "single node"),
    ] {
        cluster.connect(&[1, 2, 3]);
        cluster[1].set(key, value).start_and_exit().assert(2, &[message]);
        assert_eq!(directory::checksums(&data_dir), before, "with {key} = {value}");
        cluster[1].unset("cluster.");
    }
    cluster.connect(&[1, 2, 3]);
    let _port_in_use = TcpListener::bind(cluster[1].authority()).unwrap();
    cluster[1].start_and_exit().assert(2, &["cannot listen"]);
    assert_eq!(directory::checksums(&data_dir), before, "with a port in use");
}

#[test]
fn a_single_node_of_an_earlier_version_answers_as_before_and_grows_to_three() {
    run(async {
        for stored in golden::of_kind("single") {
            let mut cluster = Cluster::of(&[1, 2, 3]);
            let mut dataset = golden::load(&stored, &cluster, &[1]);
            // With the whole log, which still refers to the objects of this node.
            cluster[1].unset("raft.keep_entries").start_ready();
            dataset.verify(&cluster).await;
            cluster[1].kill();

            golden::load(&stored, &cluster, &[1]);
            grow(&mut cluster, [1, 2, 3], &mut dataset).await;
        }
    });
}

#[test]
fn followers_that_an_earlier_version_left_without_cold_data_are_repaired_from_the_first_node() {
    run(async {
        for stored in golden::of_kind("grown-without-cold-data") {
            let (_turn, mut cluster) = golden::at_fixed_addresses().await;
            let mut dataset = golden::load(&stored, &cluster, &[1, 2, 3]);
            // The first node is upgraded first, as usual.
            cluster[1].start();
            cluster[1].server.wait_for_path("/readyz/local").unwrap();
            cluster[1].stop();
            let objects = cluster[1].data_dir().join("cold.recalled");
            for id in [2, 3] {
                cluster[id].start_and_exit().assert(2, &["copy", "`cold`"]);
                directory::copy(&objects, &cluster[id].data_dir().join("cold"));
            }
            cluster.start(&[1, 2, 3]).await;
            dataset.verify(&cluster).await;

            cluster.kill();
            cluster[2].start();
            cluster[3].start_ready();
            dataset.verify(&cluster).await;
        }
    });
}
