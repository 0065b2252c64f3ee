//! Clusters of earlier versions: one in which every node has every group grows until its groups are spread; another is spread already.

use std::fs;

use super::{
    cluster::{Cluster, Node, voters},
    golden, run,
};
use crate::{
    process::{ensure, eventually},
    workload::Workload,
};

/// These streams fill about ten segments, each with data of several groups. So only compaction can free them.
const STREAMS: usize = 96;
const STREAM_BYTES: usize = 12 << 10;

const SIX: [u64; 6] = [1, 2, 3, 4, 5, 6];

#[test]
fn an_upgraded_cluster_frees_disk_space_when_it_grows() {
    run(async {
        let (_turn, mut cluster) = golden::at_fixed_addresses().await;
        let mut dataset = golden::load(&golden::of_kind("cluster")[0], &cluster, &[1, 2, 3]);
        cluster.start(&[1, 2, 3]).await;
        for stream in 0..STREAMS {
            let name = format!("bulk-{stream}");
            dataset.add_sized(&cluster[1], &name, STREAM_BYTES).await;
        }
        let mut load = Workload::light(&cluster.authorities()).await;

        let before = [1, 2, 3].map(|id| (id, journal_bytes(&cluster[id])));
        for id in [4, 5, 6] {
            cluster.add_joining(id, 1).start();
        }
        cluster.settle(&SIX).await;
        load.progress(10, "with six nodes").await;
        load.stop().await;
        // Each node keeps two of the four groups.
        for (id, before) in before {
            eventually(&format!("node {id} has freed disk space"), async || {
                let after = journal_bytes(&cluster[id]);
                ensure(after * 5 <= before * 4, format!("{after} of {before} bytes remain"))
            })
            .await;
        }
        dataset.verify(&cluster).await;

        move_a_replica(&cluster).await;
        dataset.extend(&cluster[6], "spread").await;
        cluster.kill();
        for id in SIX {
            cluster[id].start();
        }
        dataset.verify(&cluster).await;
        println!("{}", load.verify_at(&cluster.authorities()).await);
    });
}

#[test]
fn spread_groups_of_an_earlier_version_answer_as_before_and_released_replicas_are_refilled() {
    run(async {
        for stored in golden::of_kind("placed") {
            let (_turn, mut cluster) = golden::at_fixed_addresses().await;
            golden::add_fourth_node(&mut cluster);
            let mut dataset = golden::load(&stored, &cluster, &[1, 2, 3, 4]);
            cluster.start(&[1, 2, 3, 4]).await;
            dataset.verify(&cluster).await;

            cluster[1].operate("drain 4").await;
            cluster[4].kill();
            dataset.verify(&cluster).await;
        }
    });
}

async fn move_a_replica(cluster: &Cluster) {
    let placed = async || voters(&cluster[1].json("/cluster/nodes").await.unwrap()["groups"][0]);
    let before = placed().await;
    let from = before[0];
    let to = SIX.into_iter().find(|id| !before.contains(id)).unwrap();
    // Mistake: the target has a replica already.
    let duplicate = format!("move --group 0 --from {from} --to {}", before[1]);
    let rejected = cluster[to].admin(&duplicate).await;
    rejected.assert(1, &[&format!("node {}", before[1])]);

    let words = format!("move --group 0 --from {from} --to {to}");
    cluster[to].operate(&words).await;
    let after = placed().await;
    assert!(after.contains(&to) && !after.contains(&from), "{words}: {after:?}");
}

fn journal_bytes(node: &Node) -> u64 {
    let files = fs::read_dir(node.data_dir().join("journal")).unwrap();
    // The node may delete a segment at any time.
    let lengths = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    lengths.sum()
}
