//! Aged data directories of earlier versions, in `holdfast/golden/VERSION/KIND/`.
//!
//! | kind | state when the nodes were stopped |
//! |---|---|
//! | `single` | a killed single node with locally tiered data and its whole log |
//! | `cluster` | three killed nodes with purged logs and a roster; node 3 was replaced |
//! | `recovered` | node 3 of `cluster`, killed after a forced recovery |
//! | `placed` | four killed nodes with spread groups; nodes 1 to 3 have each released a replica |
//! | `grown-without-cold-data` | `single` after `a21c4be` grew it to three: nodes 2 and 3 refer to objects that only node 1 has |
//!
//! To add the first four for a new version, run the ignored test of `binary/golden.rs`, and then those here. Keep the kinds whose
//! format has changed: each adds some seconds to the tests.

use std::{
    fs,
    io::ErrorKind,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    cluster::{Cluster, Node},
    dataset::Dataset,
    directory, run,
};

/// The addresses of a golden cluster are stored in its data, so they are fixed: this port plus the node id. Tests take turns by
/// listening on the port itself. All of them lie below the range of `ports`.
const GOLDEN_PORT: u64 = 9470;

/// The expected responses, next to the data directories.
const DATASET: &str = "dataset.json";

/// The directory of each version, oldest first.
fn versions() -> Vec<PathBuf> {
    let golden = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")).unwrap();
    let mut versions: Vec<PathBuf> = golden.map(|entry| entry.unwrap().path()).collect();
    versions.sort();
    versions
}

/// The golden directories of a kind.
pub(super) fn of_kind(kind: &str) -> Vec<PathBuf> {
    let all = versions().into_iter().map(|version| version.join(kind));
    let found: Vec<PathBuf> = all.filter(|path| path.exists()).collect();
    assert!(!found.is_empty(), "there is no golden directory `{kind}`");
    found
}

/// Gives nodes their golden data directories.
pub(super) fn load(golden: &Path, cluster: &Cluster, ids: &[u64]) -> Dataset {
    for id in ids {
        directory::copy(&golden.join(format!("node{id}")), &cluster[*id].data_dir());
    }
    serde_json::from_slice(&fs::read(golden.join(DATASET)).unwrap()).unwrap()
}

/// Kills the nodes, and stores their data directories in the directory of the newest version.
fn save(kind: &str, cluster: &mut Cluster, ids: &[u64], dataset: &Dataset) {
    cluster.kill();
    let golden = versions().pop().unwrap().join(kind);
    fs::create_dir(&golden).expect("existing golden directories are never overwritten");
    for id in ids {
        directory::copy(&cluster[*id].data_dir(), &golden.join(format!("node{id}")));
    }
    fs::write(golden.join(DATASET), serde_json::to_string(dataset).unwrap() + "\n").unwrap();
}

fn fixed_address(id: u64) -> String {
    format!("127.0.0.1:{}", GOLDEN_PORT + id)
}

/// Configures the fourth node of the kind `placed`.
pub(super) fn add_fourth_node(cluster: &mut Cluster) -> &mut Node {
    cluster.add_joining(4, 1).set_address(&fixed_address(4))
}

/// Three nodes at the fixed addresses, which belong to the caller until it drops the listener.
pub(super) async fn at_fixed_addresses() -> (TcpListener, Cluster) {
    // Several tests may be ahead of this one, so only the timeout of the whole test applies.
    let turn = loop {
        match TcpListener::bind(format!("127.0.0.1:{GOLDEN_PORT}")) {
            Ok(listener) => break listener,
            Err(error) => assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}"),
        }
        net::rt::sleep(Duration::from_millis(100)).await;
    };
    let mut cluster = Cluster::of(&[1, 2, 3]);
    for id in 1..=3 {
        cluster[id].set_address(&fixed_address(id));
    }
    cluster.connect(&[1, 2, 3]);
    (turn, cluster)
}

#[test]
#[ignore = "adds aged data directories to the newest directory of holdfast/golden/, for those who change a format"]
fn aged_directories_of_this_version_are_kept() {
    run(async {
        let mut single = Cluster::of(&[1]);
        single[1].unset("raft.keep_entries").start_ready();
        let mut dataset = Dataset::default();
        dataset.extend(&single[1], "aged").await;
        dataset.verify(&single).await;
        save("single", &mut single, &[1], &dataset);

        let (_turn, mut cluster) = at_fixed_addresses().await;
        cluster.start(&[1, 2, 3]).await;
        let mut dataset = Dataset::aged(&cluster).await;
        // This creates a roster, and a member whose id differs from its node id.
        cluster[3].lose_disk();
        cluster[3].start();
        cluster[1].operate("replace 3").await;
        cluster.settle(&[1, 2, 3]).await;
        dataset.add(&cluster[3], "replaced").await;
        dataset.verify(&cluster).await;
        save("cluster", &mut cluster, &[1, 2, 3], &dataset);

        cluster[3].offline("recover --lost 1,2").await.assert(0, &[]);
        cluster.start_recovered(3).await;
        dataset.forget_etags();
        dataset.add(&cluster[3], "recovered").await;
        dataset.verify(&cluster).await;
        save("recovered", &mut cluster, &[3], &dataset);
    });
}

#[test]
#[ignore = "adds the kind `placed` to the newest directory of holdfast/golden/, for those who change a format"]
fn placed_directories_of_this_version_are_kept() {
    run(async {
        let (_turn, mut cluster) = at_fixed_addresses().await;
        cluster.start(&[1, 2, 3]).await;
        let mut dataset = Dataset::aged(&cluster).await;
        add_fourth_node(&mut cluster).start();
        cluster.settle(&[1, 2, 3, 4]).await;
        for id in 1..=3 {
            cluster[id].logs("replica_released").await;
        }
        dataset.add(&cluster[4], "placed").await;
        dataset.verify(&cluster).await;
        save("placed", &mut cluster, &[1, 2, 3, 4], &dataset);
    });
}
