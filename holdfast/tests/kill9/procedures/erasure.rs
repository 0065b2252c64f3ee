//! docs/operations/erasure.md: one user's streams are erased from aged data.

use std::fs;

use futures_util::future::join;
use node::objects::frame;
use serde_json::Value;

use super::cluster::{Cluster, Node};
use super::dataset::{Dataset, content, send, write};
use super::{directory, run};
use crate::process::{ensure, eventually};

/// The files of a node that contain a text, also when decompressed.
fn files_with(node: &Node, text: &str) -> Vec<String> {
    let files = directory::files(&node.data_dir()).into_iter().filter(|path| {
        let bytes = frame::expand(&fs::read(node.data_dir().join(path)).unwrap_or_default());
        String::from_utf8_lossy(&bytes).contains(text)
    });
    files.map(|path| path.display().to_string()).collect()
}

#[test]
fn an_erasure_removes_names_and_bytes_and_reports_what_a_fork_uses() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster[1].set("cold.grace", "1s").start_ready();
        let mut data = Dataset::aged(&cluster).await;
        let streams = [
            ("0-alice-empty", 0),
            ("1-alice-hot", 320),
            ("2-alice-cold", 6400),
            ("3-carol", 320),
        ];
        for (name, length) in streams {
            write(&cluster[1], "PUT", name, &[], &content(name, length)).await;
        }
        write(
            &cluster[1],
            "PUT",
            "fork",
            &[("stream-forked-from", "/shelf/3-carol")],
            "",
        )
        .await;
        data.extend(&cluster[1], "later").await;
        for (name, _) in streams {
            write(&cluster[1], "DELETE", name, &[], "").await;
        }
        cluster[1].kill();
        cluster[1].start_ready();
        assert!(!files_with(&cluster[1], "alice").is_empty());

        cluster[1]
            .admin("erase --yes")
            .await
            .assert(1, &["confirmed by nodes: 1", "forks use, in stream shelf/3-carol"]);
        cluster[1]
            .admin("erase --status")
            .await
            .assert(1, &["fork shelf/fork inherits from shelf/3-carol"]);
        assert_eq!(files_with(&cluster[1], "alice"), [""; 0]);
        let fork = send(&cluster[1], "GET", "fork", &[], "").await.unwrap();
        assert_eq!(fork.body(), &content("3-carol", 320));

        write(&cluster[1], "DELETE", "fork", &[], "").await;
        cluster[1].kill();
        cluster[1].set("cold.grace", "1s");
        cluster[1].set("erasure.every", "1s").start_ready();
        eventually("a periodic erasure has completed", async || {
            let erasure = cluster[1].json("/cluster/erasure").await?;
            ensure(erasure["number"] != 1 && erasure["phase"].is_null(), erasure)
        })
        .await;
        assert_eq!(files_with(&cluster[1], "carol"), [""; 0]);
        // The dataset has deleted sources of its own, but every file of an aged directory is known.
        let report = cluster[1].admin("erase --yes --json").await.assert(1, &[]).json();
        assert_eq!(report["remains"]["unknown_files"]["count"], 0, "{report}");
        data.verify(&cluster).await;
    });
}

#[test]
fn an_erasure_succeeds_although_another_one_is_queued() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster[1].set("cold.grace", "1s").start_ready();
        let node = &cluster[1];
        write(node, "PUT", "", &[], "").await;
        write(node, "PUT", "alice", &[], "private").await;
        write(node, "DELETE", "alice", &[], "").await;
        let later = async {
            eventually("the first erasure has begun", async || {
                let erasure = node.json("/cluster/erasure").await?;
                ensure(erasure["number"] == 1, erasure)
            })
            .await;
            node.admin("erase --yes").await
        };
        let (first, second) = join(node.admin("erase --yes"), later).await;
        first.assert(0, &["confirmed by nodes: 1"]);
        second.assert(0, &["confirmed by nodes: 1"]);
    });
}

#[test]
fn the_status_waits_for_a_periodic_erasure() {
    run(async {
        let mut cluster = Cluster::of(&[1]);
        cluster[1].set("cold.grace", "1s");
        cluster[1].set("erasure.every", "1s").start_ready();
        let node = &cluster[1];
        let running = eventually("a periodic erasure is running, without a request", async || {
            let erasure = node.json("/cluster/erasure").await?;
            ensure(erasure["requested"] == 0 && !erasure["phase"].is_null(), &erasure)?;
            Ok(erasure["number"].as_u64())
        })
        .await;
        let waited = node.admin("erase --status --wait --json").await;
        let report: Value = serde_json::from_str(&waited.assert(0, &[]).stdout).unwrap();
        assert!(report["phase"].is_null(), "{report}");
        assert!(report["number"].as_u64() >= running, "{report}");
    });
}
