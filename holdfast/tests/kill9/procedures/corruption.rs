//! Corrupt data: records that are repaired from other replicas, and data directories that are quarantined.

use std::{fs, os::unix::fs::FileExt, path::PathBuf};

use super::{
    cluster::{Cluster, Node},
    dataset::{Dataset, content},
    directory, run,
};
use crate::process::{ensure, eventually, holdfast};

/// Flips a bit in every copy of the first line of a stream in the journal of a node.
pub(super) fn corrupt(node: &Node, stream: &str) {
    let line = content(stream, 32);
    let journal = node.data_dir().join("journal");
    let mut flipped = 0;
    for segment in directory::files(&journal) {
        let path = journal.join(segment);
        // A running node may delete a segment.
        let Ok(file) = fs::OpenOptions::new().write(true).open(&path) else {
            continue;
        };
        let bytes = fs::read(&path).unwrap_or_default();
        let copies = (0..)
            .zip(bytes.windows(line.len()))
            .filter(|(_, window)| *window == line.as_bytes());
        for (position, window) in copies {
            file.write_all_at(&[window[0] ^ 4], position).unwrap();
            flipped += 1;
        }
    }
    assert!(flipped > 0, "{stream} is not in {}", journal.display());
}

/// Waits until no journal has a corrupt record.
async fn journals_are_intact(cluster: &Cluster) {
    for node in cluster.started() {
        eventually("the journal is intact", async || {
            let inspected = holdfast(&["journal", "inspect", node.data_dir().to_str().unwrap()]).await;
            ensure(inspected.code == Some(0), format!("{inspected:?}"))
        })
        .await;
        assert!(
            !node.data_dir().join("damaged").exists(),
            "a repair needs no quarantine"
        );
    }
}

#[test]
fn different_corrupt_records_on_all_three_nodes_are_repaired() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;

        // Found by reads.
        for id in 1..=3 {
            corrupt(&cluster[id], &format!("aged-{id}"));
        }
        dataset.verify(&cluster).await;
        journals_are_intact(&cluster).await;

        // Found by a scrub.
        for id in 1..=3 {
            corrupt(&cluster[id], &format!("aged-{}", id + 3));
        }
        cluster[1].admin("scrub").await.assert(0, &["corrupt 0"]);
        journals_are_intact(&cluster).await;

        // Found at startup, after a power cut.
        cluster.kill();
        for id in 1..=3 {
            corrupt(&cluster[id], &format!("aged-{}", id - 1));
        }
        cluster.start(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
        journals_are_intact(&cluster).await;

        // Found by the snapshot for a new disk, whichever node sends it.
        cluster[3].lose_disk();
        corrupt(&cluster[1], "aged-large");
        corrupt(&cluster[2], "aged-7");
        cluster[3].start();
        cluster[1].operate("replace 3").await;
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
    });
}

/// Takes the index away from a stopped node, whose purged log cannot rebuild it. Returns where it is now.
fn lose_index(cluster: &Cluster, id: u64) -> PathBuf {
    let kept = cluster.path(format!("index{id}"));
    directory::copy(&cluster[id].data_dir().join("index"), &kept);
    fs::remove_dir_all(cluster[id].data_dir().join("index")).unwrap();
    kept
}

#[test]
fn a_node_is_quarantined_only_while_a_healthy_quorum_has_everything() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        for id in 1..=3 {
            cluster[id].stop();
        }
        let index = lose_index(&cluster, 1);
        lose_index(&cluster, 3);
        for id in 1..=3 {
            cluster[id].start();
        }
        for id in [1, 3] {
            cluster[id].exit().assert(2, &["healthy quorum"]);
            assert!(!cluster[id].data_dir().join("damaged").exists());
        }

        directory::copy(&index, &cluster[1].data_dir().join("index"));
        cluster[1].start_ready();
        cluster[3].start();
        cluster[3].logs("quarantined the corrupt data").await;
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;

        // Mistake: the quarantined data was not deleted before the next failure.
        dataset.extend(&cluster[3], "rebuilt").await;
        cluster[3].stop();
        lose_index(&cluster, 3);
        cluster[3].start_and_exit().assert(2, &["`damaged`"]);
        fs::remove_dir_all(cluster[3].data_dir().join("damaged")).unwrap();
        cluster[3].start();
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
    });
}

/// The files of a node's index whose names contain a text.
fn index_files(node: &Node, name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.data_dir().join("index")).unwrap().map(Result::unwrap);
    let named = entries.filter(|entry| entry.file_name().to_str().unwrap().contains(name));
    named.map(|entry| entry.path()).collect()
}

#[test]
fn a_running_node_with_a_corrupt_index_is_rebuilt() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        for table in index_files(&cluster[3], ".sst") {
            // A compaction may have deleted it.
            if let Ok(file) = fs::OpenOptions::new().write(true).open(table) {
                file.write_all_at(b"corrupt", 10).unwrap();
            }
        }
        // The node may have found the corruption by itself already.
        cluster[1].admin("scrub").await;
        cluster[3].logs("quarantined the corrupt data").await;
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
    });
}
