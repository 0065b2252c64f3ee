//! Corrupt data: records that are repaired from other replicas, indexes that are replaced or salvaged, and data directories that are quarantined.

use std::{
    fs,
    os::unix::fs::FileExt,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use net::clock::{Clock, SystemClock};

use super::{
    cluster::{Cluster, Node, groups},
    dataset::{Dataset, content, write},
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

/// Takes the index away from a stopped node, and puts a file where its replacement would be built. Returns where the index is now.
fn lose_index(cluster: &Cluster, id: u64) -> PathBuf {
    fs::write(cluster[id].data_dir().join("index.new"), "").unwrap();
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
        fs::remove_file(cluster[1].data_dir().join("index.new")).unwrap();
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

fn corrupt_tables(node: &Node) {
    for table in index_files(node, ".sst") {
        // A compaction may have deleted it.
        if let Ok(file) = fs::OpenOptions::new().write(true).open(table) {
            file.write_all_at(b"corrupt", 10).unwrap();
        }
    }
}

#[test]
fn the_indexes_of_a_majority_are_replaced() {
    run(async {
        let mut cluster = Cluster::of_three().await;
        let mut dataset = Dataset::aged(&cluster).await;
        cluster[2].stop();
        fs::write(cluster[2].data_dir().join("index/CURRENT"), "corrupt").unwrap();
        corrupt_tables(&cluster[3]);
        cluster[2].start();
        // The running node may have found the corruption by itself already.
        cluster[1].admin("scrub").await;
        for id in [2, 3] {
            cluster[id].logs("replaced the corrupt index").await;
            assert!(!cluster[id].data_dir().join("damaged/identity").exists());
        }
        cluster.settle(&[1, 2, 3]).await;
        dataset.verify(&cluster).await;

        // The archive of one member is not known to be complete.
        cluster[3].stop();
        let salvage = format!("salvage {}", cluster.path("member.tar").display());
        cluster[3].offline(&salvage).await.assert(1, &["other replicas"]);
    });
}

#[test]
fn a_single_node_rebuilds_its_index_from_its_log() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster[1].set("raft.keep_entries", 50_000);
        cluster.start(&[1]).await;
        let mut dataset = Dataset::default();
        dataset.extend(&cluster[1], "logged").await;
        cluster[1].stop();
        corrupt_tables(&cluster[1]);
        let plan = cluster[1].offline("recover --dry-run").await;
        plan.assert(0, &["the index is corrupt", "costs no stream data"]);
        cluster[1].start();
        cluster[1].admin("scrub").await;
        cluster[1].logs("replaced the corrupt index").await;
        cluster.settle(&[1]).await;
        dataset.verify(&cluster).await;

        // The former index has the names of deleted streams.
        let erase = "erase --yes";
        cluster[1].admin(erase).await.assert(1, &["`damaged"]);
    });
}

/// The other kinds of files, and read errors, are in `node/tests/http/damage.rs`.
#[test]
fn a_single_node_is_recovered_from_damage_to_any_file_of_its_index() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster.start(&[1]).await;
        let mut dataset = Dataset::aged(&cluster).await;
        cluster[1].stop();
        let (data, aged) = (cluster[1].data_dir(), cluster.path("aged"));
        directory::copy(&data, &aged);
        for (kind, is_cut) in ["MANIFEST", "CURRENT", ".sst"]
            .into_iter()
            .flat_map(|it| [(it, false), (it, true)])
        {
            directory::copy(&aged, &data);
            let files = index_files(&cluster[1], kind).into_iter();
            let file = files.max_by_key(|file| fs::metadata(file).unwrap().len()).unwrap();
            let mut bytes = fs::read(&file).unwrap();
            let place = bytes.len() / 3;
            match is_cut {
                true => bytes.truncate(place),
                false => bytes[place] ^= 4,
            }
            fs::write(&file, &bytes).unwrap();

            let recovered = cluster[1].offline("recover --accept-loss 0,1,2,3 --json").await;
            let report = recovered.assert(0, &["journal segments read"]).json();
            if let Some(folder) = report["kept_in"].as_str() {
                let kept = data.join(folder);
                assert_eq!(
                    fs::read(kept.join("index").join(file.file_name().unwrap())).unwrap(),
                    bytes
                );
                assert_eq!(
                    directory::files(&kept.join("cold")),
                    directory::files(&aged.join("cold"))
                );
            }
            cluster.start(&[1]).await;
            cluster[1].admin("scrub").await.assert(0, &[]);
            let has_all_groups = groups(&report).all(|group| group["source"] == "directory");
            if has_all_groups && report["losses"].as_array().unwrap().is_empty() {
                dataset.forget_etags();
                dataset.verify(&cluster).await;
            } else {
                assert_eq!(kind, ".sst", "only tables hold rows: {report}");
            }
            cluster[1].stop();
        }
    });
}

#[test]
fn the_intact_streams_of_a_single_node_are_salvaged() {
    const STREAMS: u64 = 120;
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster.start(&[1]).await;
        let mut dataset = Dataset::default();
        write(&cluster[1], "PUT", "", &[], "").await;
        for stream in 0..STREAMS {
            let name = format!(
                "{stream:03}-{}",
                content(&stream.to_string(), 96).replace(|c: char| !c.is_alphanumeric(), "x")
            );
            dataset.add(&cluster[1], &name).await;
        }
        eventually("the log is purged", async || {
            let status = cluster[1].json("/cluster/status").await?;
            ensure(groups(&status).all(|group| group["purged"].is_object()), &status)
        })
        .await;
        let early = format!("salvage {}", cluster.path("early.tar").display());
        cluster[1].offline(&early).await.assert(2, &["stop the node"]);
        cluster[1].stop();
        let files = || {
            let mut index = index_files(&cluster[1], "");
            index.sort();
            let contents: Vec<u32> = index
                .iter()
                .map(|file| crc32c::crc32c(&fs::read(file).unwrap()))
                .collect();
            (directory::checksums(&cluster[1].data_dir()), index, contents)
        };
        let salvage = async |name: &str| {
            let before = files();
            let command = format!("salvage {} --json", cluster.path(name).display());
            let finished = cluster[1].offline(&command).await;
            assert_eq!(files(), before);
            finished
        };

        let current = cluster[1].data_dir().join("index/CURRENT");
        let intact = fs::read(&current).unwrap();
        fs::write(&current, "corrupt").unwrap();
        let all = salvage("all.tar").await;
        assert_eq!(all.assert(0, &[]).json()["copied"], STREAMS);
        fs::write(&current, intact).unwrap();

        let tables = index_files(&cluster[1], ".sst");
        let table = tables
            .iter()
            .max_by_key(|table| fs::metadata(table).unwrap().len())
            .unwrap();
        let file = fs::OpenOptions::new().write(true).open(table).unwrap();
        file.write_all_at(b"corrupt", file.metadata().unwrap().len() / 5)
            .unwrap();
        let some = salvage("some.tar").await;
        let copied = some.assert(1, &["lacks what is listed"]).json()["copied"]
            .as_u64()
            .unwrap();
        assert!((1..STREAMS).contains(&copied), "{some:?}");

        cluster[1].lose_disk();
        cluster.start(&[1]).await;
        let (archive, url) = (cluster.path("some.tar"), cluster[1].server.url());
        let imported = holdfast(&["import", archive.to_str().unwrap(), "--url", &url, "--json"]).await;
        assert_eq!(imported.assert(0, &[]).json()["copied"], copied);
    });
}

#[test]
fn a_salvage_revives_no_stream_that_has_expired_meanwhile() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster.start(&[1]).await;
        write(&cluster[1], "PUT", "", &[], "").await;
        write(&cluster[1], "PUT", "kept", &[], "data").await;
        let expiry = SystemClock.now_ms() + 3000;
        let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(expiry)).to_string();
        write(&cluster[1], "PUT", "expired", &[("stream-expires-at", &time)], "data").await;
        cluster[1].kill();
        let has_expired = async || ensure(SystemClock.now_ms() > expiry, &time);
        eventually("the stream has expired", has_expired).await;

        let archive = cluster.path("all.tar");
        let salvage = format!("salvage {}", archive.display());
        cluster[1].offline(&salvage).await.assert(0, &[]);
        fs::remove_dir_all(cluster[1].data_dir()).unwrap();
        cluster.start(&[1]).await;
        let url = cluster[1].server.url();
        let imported = holdfast(&["import", archive.to_str().unwrap(), "--url", &url]).await;
        imported.assert(0, &[]);
        assert_eq!(cluster[1].get("/shelf/kept").await.unwrap().0, 200);
        assert_eq!(cluster[1].get("/shelf/expired").await.unwrap().0, 404);
    });
}

#[test]
fn a_salvage_names_the_subscriptions_that_an_import_needs() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster.start(&[1]).await;
        let url = cluster[1].server.url();
        for command in [
            "stream create wake/mailer -t json",
            "subscription create mailer --pattern orders/* --wake-stream wake/mailer --start now",
        ] {
            let arguments: Vec<&str> = command.split(' ').chain(["--url", &url]).collect();
            holdfast(&arguments).await.assert(0, &[]);
        }
        cluster[1].stop();
        let salvage = format!("salvage {}", cluster.path("all.tar").display());
        cluster[1].offline(&salvage).await.assert(0, &["subscription mailer"]);
    });
}
