//! Runs each operation as its command does.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use net::{clock::Clock, rng::RngSource, rt};
use net_testkit::TestClock;
use node::{
    backup::restore::{self, Request, Scratch, Target},
    config::Config,
    objects::{Options, Store},
    recovery::{self, Site},
    replication::{CorruptDirectory, IndexRemains, Salvaged},
    server::Environment,
};
use node_testkit::server::Server;
use node_transfer::{
    Remote, ServerSource, Source, Transfer,
    archive::{Archive, ArchiveWriter, MemoryArchive, OnDamage},
    backup::{Moment, Undo, UndoRequest},
    state::Operation,
};
use serde_json::Value;

use super::{
    fixture::{self, Deployment, change_all, change_cluster, config, environment, serve},
    probes,
};
use crate::client::{call, remote, transfer};

/// Returns the node with the result; and the state that the operation could carry forward, if there is one. `all` is
/// the transfer to another cluster.
pub(super) async fn run(operation: Operation, source: Deployment, all: &Transfer) -> (Server, Vec<Value>) {
    let (server, store) = (&source.server, source.environment.cold.clone().unwrap());
    match operation {
        Operation::Restore => (Box::pin(restore(source, None)).await, Vec::new()),
        Operation::RestoreToTime => {
            let (at_ms, latest) = diverge(server).await;
            (Box::pin(restore(source, Some(at_ms))).await, latest)
        }
        Operation::Clone => {
            let ((at_ms, latest), clone) = (diverge(server).await, environment(2));
            let (disk, own_store) = (clone.disk.clone(), clone.cold.clone().unwrap());
            Box::pin(restore::prepare_clone(
                &config(),
                disk,
                store,
                own_store,
                request(Some(at_ms)),
                &mut (),
            ))
            .await
            .unwrap();
            stop(server).await;
            (serve(clone).await, latest)
        }
        Operation::Recover => (Box::pin(recover(source)).await, Vec::new()),
        Operation::Extract => {
            let (since_ms, latest) = diverge(server).await;
            Box::pin(extract(&source, since_ms)).await;
            (source.server, latest)
        }
        Operation::ExtractAndImport => {
            let ((at_ms, _), extract) = (diverge(server).await, transfer("*"));
            let mut undo = open_backup(&source, &extract, Moment::At(at_ms), None).await;
            undo.rules = fixture::rules();
            let file = write_archive(&extract, undo.source(&extract).unwrap()).await;
            undo.shutdown().await;
            stop(server).await;
            import(all, Archive::from_bytes(file).unwrap()).await
        }
        Operation::Copy | Operation::Mirror => {
            let (destination, own) = other_cluster().await;
            let (from, to) = (remote(server), remote(&destination));
            if operation == Operation::Mirror {
                call(&destination, "PUT chat/log content-type=text/other", "").await;
                Box::pin(all.mirror(&from, &to, &mut |_| Ok(true))).await.unwrap();
            } else {
                Box::pin(all.copy(&from, &to)).await.unwrap();
            }
            stop(server).await;
            (destination, own)
        }
        Operation::ExportAndImport | Operation::DamagedImport => {
            let (export, from) = (transfer("*"), remote(server));
            let file = write_archive(&export, ServerSource::open(&from, &export).await.unwrap()).await;
            stop(server).await;
            if operation == Operation::ExportAndImport {
                return import(all, Archive::from_bytes(file).unwrap()).await;
            }
            let checksums = file.windows(10).rposition(|name| name == b"SHA256SUMS").unwrap();
            let archive = Archive::in_memory(file.slice(..checksums), OnDamage::Salvage).unwrap();
            assert!(archive.report_damage(&export.report).is_err());
            import(all, archive).await
        }
        Operation::SalvageAndImport => import(all, Box::pin(salvage(source)).await).await,
    }
}

pub(super) async fn write_archive(transfer: &Transfer, source: impl Source) -> Bytes {
    let file = MemoryArchive::default();
    let writer = ArchiveWriter::in_memory(&file, &transfer.report).unwrap();
    Box::pin(transfer.run(source, &writer)).await.unwrap();
    writer.finish().unwrap();
    file.bytes()
}

async fn import(all: &Transfer, archive: Archive) -> (Server, Vec<Value>) {
    let (destination, own) = Box::pin(other_cluster()).await;
    Box::pin(all.import(archive, &remote(&destination))).await.unwrap();
    (destination, own)
}

pub(super) async fn salvage(damaged: Deployment) -> Archive {
    let (node, export) = (&damaged.server.node, transfer("*"));
    let (status, groups) = (node.status().membership, node.groups().count());
    stop(&damaged.server).await;
    let Environment { disk, index, cold, .. } = damaged.environment;
    let store = Store::new(cold.unwrap(), Options::of(&config().cold));
    store.set_cluster(status.cluster.unwrap().0);
    let directory = CorruptDirectory {
        disk: disk.clone(),
        index: IndexRemains::of(index),
        cold: Some(Arc::new(store)),
        identity: status.data.0.to_be_bytes(),
        groups: Some(groups),
    };
    let salvaged = Box::pin(Salvaged::open(directory, &mut |_, _, _| {})).await.unwrap();
    let (undo, losses) = Undo::salvage(salvaged, disk, &export, &mut ()).await.unwrap();
    assert!(losses.is_empty(), "{losses:?}");
    Archive::from_bytes(write_archive(&export, undo.source(&export).unwrap()).await).unwrap()
}

/// Changes everything. Returns a time before that, and the state after it.
async fn diverge(server: &Server) -> (u64, Vec<Value>) {
    let at_ms = TestClock.now_ms();
    rt::sleep(Duration::from_millis(10)).await;
    change_all(server).await;
    let latest = probes::all(server).await;
    call(server, "POST /cluster/backup", "").await;
    (at_ms, latest)
}

async fn other_cluster() -> (Server, Vec<Value>) {
    let server = Deployment::start(2).await.server;
    change_cluster(&server).await;
    let own = probes::all(&server).await;
    (server, own)
}

pub(super) async fn stop(server: &Server) {
    call(server, "POST /cluster/backup", "").await;
    server.node.shutdown(Duration::ZERO).await;
}

fn scratch() -> Scratch {
    let Environment { disk, index, clock, .. } = environment(3);
    Scratch { disk, index, clock }
}

pub(super) fn request(at_ms: Option<u64>) -> Request {
    Request::new(Target { cluster: None, at_ms }, TestClock.now_ms(), scratch)
}

async fn restore(lost: Deployment, at_ms: Option<u64>) -> Server {
    stop(&lost.server).await;
    let empty = Environment {
        cold: lost.environment.cold,
        ..environment(2)
    };
    let (disk, store) = (empty.disk.clone(), empty.cold.clone().unwrap());
    restore::prepare(&config(), disk, store, request(at_ms), &mut ())
        .await
        .unwrap();
    serve(empty).await
}

async fn recover(survivor: Deployment) -> Server {
    stop(&survivor.server).await;
    // Only what is stored survives: the old `Access` has the revocations in memory.
    let own = Environment {
        access: environment(2).access,
        ..survivor.environment
    };
    recover_directory(&config(), &own).await;
    serve(own).await
}

pub(super) async fn recover_directory(config: &Config, own: &Environment) {
    let index = own.index.clone();
    let site = Site {
        disk: own.disk.clone(),
        index: index.clone(),
        open_index: Box::new(move || Ok(index.clone())),
        other_files: Box::new(()),
        cold: own.cold.clone(),
        encryption: None,
        rng: RngSource::from_seed(2),
        clock: Arc::new(TestClock),
    };
    let request = recovery::Request::default();
    recovery::prepare(config, site, request, &mut ()).await.unwrap();
}

pub(super) async fn open_backup(
    cluster: &Deployment,
    transfer: &Transfer,
    moment: Moment,
    destination: Option<&Remote>,
) -> Undo {
    let request = UndoRequest {
        config: &config(),
        cold: cluster.environment.cold.clone().unwrap(),
        cluster: None,
        scratch: &|| Ok(scratch()),
        transfer,
        moment,
        destination,
    };
    Box::pin(Undo::open(request, &mut ())).await.unwrap()
}

async fn extract(cluster: &Deployment, since_ms: u64) {
    let (extract, remote) = (transfer("chat/"), remote(&cluster.server));
    let undo = open_backup(cluster, &extract, Moment::DeletedSince(since_ms), Some(&remote)).await;
    extract.import(undo.source(&extract).unwrap(), &remote).await.unwrap();
    undo.shutdown().await;
}
