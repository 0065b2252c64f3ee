//! Erasures, and the contents of all storage that they must cover.

use std::time::Duration;

use node::admin_api::Erasure;
use node::config::ColdBackend;
use node::ids::NodeId;
use node::objects::frame;
use storage::cold::ColdStore;

use super::admin_http::admin;
use crate::cluster::Cluster;
use crate::cluster::machine::Machine;
use crate::cold::SimulatedColdStore;

const POLL: Duration = Duration::from_millis(300);

/// Names and contents.
pub type Files = Vec<(String, Vec<u8>)>;

/// Requests an erasure through random nodes, and waits until it is complete.
pub async fn erase(cluster: &Cluster) -> Erasure {
    cluster.state().has_erasures = true;
    let erasure = erasure(cluster, "POST erasure").await;
    await_erasure(cluster, erasure.requested, erasure).await
}

/// Waits until an erasure has begun without a request, and is complete.
pub async fn await_periodic_erasure(cluster: &Cluster) -> Erasure {
    let erasure = erasure_status(cluster).await;
    await_erasure(cluster, erasure.number + 1, erasure).await
}

/// The latest erasure.
pub async fn erasure_status(cluster: &Cluster) -> Erasure {
    erasure(cluster, "GET erasure").await
}

async fn await_erasure(cluster: &Cluster, number: u64, mut erasure: Erasure) -> Erasure {
    while !erasure.completes(number) {
        cluster.sleep(POLL).await;
        let previous = std::mem::replace(&mut erasure, erasure_status(cluster).await);
        if previous != erasure {
            cluster.tell(0xe7a5, format_args!("{erasure:?}"));
        }
    }
    erasure
}

async fn erasure(cluster: &Cluster, request: &str) -> Erasure {
    loop {
        let id = cluster.choose(&cluster.deployed()).unwrap_or(1);
        if let Some((200 | 202, body)) = admin(cluster, id, request, "").await {
            return serde_json::from_str(&body).expect("the state of an erasure");
        }
        cluster.sleep(POLL).await;
    }
}

/// The names and contents of all files, indexes and objects, including what a power loss would bring back: those that
/// this erasure covers, and those in which deleted data may remain. Compressed frames are expanded.
pub async fn files_after(cluster: &Cluster, erasure: &Erasure) -> (Files, Files) {
    let (backend, remains) = (cluster.deployment().backend, &erasure.remains);
    let (mut covered, mut others) = (Files::new(), Files::new());
    let mut add = |is_covered: bool, files: Files| if is_covered { &mut covered } else { &mut others }.extend(files);
    let has_old_backup = remains.backup_until_ms.is_some() || remains.disabled_backup;
    let covers_store = backend == ColdBackend::S3 && !has_old_backup;
    add(covers_store, objects(cluster.cold()).await);
    for machine in cluster.machines() {
        let id = NodeId(machine.id.into());
        let has_confirmed = erasure.confirmed.contains(&id);
        let is_reported = |(name, _): &(String, Vec<u8>)| {
            let mut directories = remains.directories.iter();
            directories.any(|(node, directory)| *node == id && name.starts_with(directory))
        };
        let (reported, used) = files(machine).into_iter().partition(is_reported);
        add(false, reported);
        add(has_confirmed, used);
        let covers_store = has_confirmed && backend == ColdBackend::Local;
        add(covers_store, objects(&machine.local_store()).await);
    }
    (covered, others)
}

fn files(machine: &Machine) -> Files {
    let (id, disk) = (machine.id, &machine.disk);
    let written = disk.files().into_iter().map(|path| (disk.written(&path), path));
    let durable = disk.durable_files().into_iter().map(|path| (disk.durable(&path), path));
    let versions = written.chain(durable.filter(|(bytes, path)| *bytes != disk.written(path)));
    let files = versions.map(|(bytes, path)| (format!("{path} on n{id}"), frame::expand(&bytes.unwrap_or_default())));
    let index = (format!("the index of n{id}"), machine.index.stored_bytes());
    files.chain([index]).collect()
}

async fn objects(store: &SimulatedColdStore) -> Files {
    let mut files = Files::new();
    for key in store.objects().keys() {
        let bytes = store.objects().get_range(&key, 0..u64::MAX).await;
        let bytes = bytes.expect("it was just listed");
        files.push((format!("object {key}"), frame::expand(&bytes)));
    }
    files
}
