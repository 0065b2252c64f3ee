//! Forced recovery after the permanent loss of a quorum, without an object store.

use std::path::Path;

use super::{
    cluster::Cluster,
    corruption::corrupt,
    dataset::{Dataset, LostAppend, content, send, write},
    directory, golden, run,
};
use crate::process::{ensure, eventually};

#[test]
fn a_survivor_is_recovered_fences_the_former_members_and_grows_again() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        write(&cluster[2], "PUT", "reused", &[], "").await;
        // The survivor will have this entry, but may have no record of its commit.
        dataset.add(&cluster[2], "last-at-the-survivor").await;
        dataset.verify(&cluster).await;
        cluster[2].kill();
        let lost = LostAppend::write(&cluster[1], "reused").await;
        // Mistake: the cluster still has a quorum.
        cluster[2].offline("recover").await.assert(2, &["is running"]);
        cluster.kill();

        without_a_quorum(&mut cluster).await;
        recover(&mut cluster).await;
        dataset.forget_etags();
        dataset.add(&cluster[2], "recovered").await;
        dataset.verify(&cluster).await;

        // Mistake: the lost machines come back. Together they are a quorum of the former cluster.
        cluster[1].start();
        cluster[3].start();
        for id in [1, 3] {
            cluster[id].exit().assert(1, &["recover"]);
            cluster[id].start_and_exit().assert(2, &["recover"]);
            cluster[id].lose_disk();
        }
        cluster[1].start();
        cluster[3].start();
        cluster.settle(&[1, 2, 3]).await;
        lost.check_etag_is_stale(&cluster).await;

        cluster[2].lose_disk();
        dataset.add(&cluster[3], "without-the-survivor").await;
        dataset.verify(&cluster).await;
    });
}

/// The survivor serves local reads, and its errors name the remedy.
async fn without_a_quorum(cluster: &mut Cluster) {
    cluster[2].start();
    cluster[2]
        .responds("/shelf/aged-0?consistency=local", 200, &content("aged-0", 6 << 10))
        .await;
    eventually("a write is rejected with the remedy", async || {
        let response = send(&cluster[2], "PUT", "unavailable", &[], "").await?;
        assert!(response.status().is_server_error(), "{response:?}");
        let message = String::from_utf8_lossy(response.body());
        ensure(message.contains("holdfast recover"), &message)
    })
    .await;
    let status = cluster[2].admin("status").await;
    status.assert(1, &["writes are unavailable", "holdfast recover"]);
    // Mistake: the node is still running.
    cluster[2].offline("recover").await.assert(2, &["in use"]);
    cluster[2].kill();
}

async fn recover(cluster: &mut Cluster) {
    let data_dir = cluster[2].data_dir();
    let before = directory::checksums(&data_dir);
    cluster[2]
        .offline("recover --dry-run")
        .await
        .assert(0, &["May be lost"]);
    for words in ["recover", "recover --yes", "recover --yes --lost 1"] {
        cluster[2].offline(words).await.assert(2, &["--lost 1,3"]);
    }
    assert_eq!(directory::checksums(&data_dir), before, "a dry run changes nothing");
    cluster[2].offline("recover --lost 1,3").await.assert(0, &[]);
    cluster.start_recovered(2).await;
}

#[test]
fn spread_groups_are_recovered_from_several_directories() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        dataset.verify(&cluster).await;
        // This copy has all the data, but ends before the entry at which node 2 releases a replica.
        let other = cluster.path("copy-of-3");
        cluster[3].stop();
        directory::copy(&cluster[3].data_dir(), &other);
        cluster[3].start();
        cluster.add_joining(4, 1).start();
        cluster.settle(&[1, 2, 3, 4]).await;
        cluster[2].logs("replica_released").await;
        cluster.kill();

        // Mistakes: node 2 alone lacks a group; directories that are of no use.
        let from = format!("--from {}", other.display());
        let before = directory::checksums(&cluster[2].data_dir());
        let mistakes = [
            ("recover".to_owned(), "--lost 1,3,4"),
            ("recover --lost 1,3,4".to_owned(), "--accept-loss"),
            ("recover --accept-loss 4".to_owned(), "has 4 groups"),
            (format!("recover {from}/journal"), "not a data directory"),
            (format!("recover {from} {from}/."), "given twice"),
        ];
        for (words, message) in mistakes {
            cluster[2].offline(&words).await.assert(2, &[message]);
        }
        let report = cluster[2].offline(&format!("recover --dry-run {from}")).await;
        report.assert(0, &["node 3", "Out of date"]);
        assert_eq!(directory::checksums(&cluster[2].data_dir()), before);

        let mut before = directory::checksums(&other);
        cluster[2]
            .offline(&format!("recover --lost 1,4 {from}"))
            .await
            .assert(0, &[]);
        let mut after = directory::checksums(&other);
        assert!(after.remove(Path::new("stopped")).is_some(), "the directory is fenced");
        let identity = before.remove(Path::new("identity"));
        assert_eq!(after.remove(Path::new("identity.stopped")), identity);
        assert_eq!(after, before);

        cluster.start_recovered(2).await;
        dataset.forget_etags();
        dataset.extend(&cluster[2], "recovered").await;
        cluster[2].kill();
        for id in [1, 3] {
            cluster[id].lose_disk();
        }
        cluster.start(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;
    });
}

#[test]
fn corrupt_records_are_taken_from_whichever_directory_has_them_intact() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        dataset.verify(&cluster).await;
        // Node 1 falls behind in one group, which is then copied from node 2. It keeps its own copy of the others.
        cluster[1].stop();
        dataset.add(&cluster[2], "only-later").await;
        dataset.verify(&cluster).await;
        cluster[2].stop();
        cluster[3].lose_disk();
        for (id, streams) in [(1, [0, 2]), (2, [1, 3])] {
            streams
                .iter()
                .for_each(|number| corrupt(&cluster[id], &format!("aged-{number}")));
        }
        let from = format!("--from {}", cluster[2].data_dir().display());
        let report = cluster[1].offline(&format!("recover --dry-run {from}")).await;
        report.assert(0, &["Corrupt records"]);
        let report = cluster[1].offline(&format!("recover --lost 3 {from}")).await;
        report.assert(0, &[]);
        assert!(!report.stdout.contains("Corrupt records"), "{report:?}");
        cluster.start_recovered(1).await;
        dataset.forget_etags();
        dataset.verify(&cluster).await;
    });
}

#[test]
fn a_recovered_node_of_an_earlier_version_answers_as_before_and_grows_to_three() {
    run(async {
        for stored in golden::of_kind("recovered") {
            let (_turn, mut cluster) = golden::at_fixed_addresses().await;
            let mut dataset = golden::load(&stored, &cluster, &[3]);
            cluster.start_recovered(3).await;
            dataset.verify(&cluster).await;
            cluster[1].start();
            cluster[2].start();
            cluster.settle(&[1, 2, 3]).await;
            dataset.verify(&cluster).await;
        }
    });
}
