//! Runs each operation as its command does.

use std::{sync::Arc, time::Duration};

use net::{clock::Clock, rng::RngSource, rt};
use net_testkit::TestClock;
use node::{
    backup::restore::{self, Request, Scratch, Target},
    recovery::{self, Site},
    server::Environment,
};
use node_testkit::server::Server;
use node_transfer::{
    ServerSource,
    archive::{Archive, ArchiveWriter, MemoryArchive},
    backup::{Moment, Undo, UndoRequest},
    state::Operation,
};
use serde_json::Value;

use super::{
    fixture::{Deployment, change_all, change_cluster, config, environment, serve},
    probes,
};
use crate::client::{call, everything, remote, transfer};

/// Returns the node with the result; and the state that the operation could carry forward, if there is one.
pub(super) async fn run(operation: Operation, source: Deployment) -> (Server, Vec<Value>) {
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
        Operation::Copy => {
            let (destination, own) = other_cluster().await;
            Box::pin(everything().copy(&remote(server), &remote(&destination)))
                .await
                .unwrap();
            stop(server).await;
            (destination, own)
        }
        Operation::ExportAndImport => {
            let (file, export, from) = (MemoryArchive::default(), transfer("*"), remote(server));
            let writer = ArchiveWriter::in_memory(&file, &export.report).unwrap();
            export
                .run(ServerSource::open(&from, &export).await.unwrap(), &writer)
                .await
                .unwrap();
            writer.finish().unwrap();
            stop(server).await;
            let (destination, own) = other_cluster().await;
            everything()
                .import(Archive::from_bytes(file.bytes()).unwrap(), &remote(&destination))
                .await
                .unwrap();
            (destination, own)
        }
    }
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

async fn stop(server: &Server) {
    call(server, "POST /cluster/backup", "").await;
    server.node.shutdown(Duration::ZERO).await;
}

fn scratch() -> Scratch {
    let Environment { disk, index, clock, .. } = environment(3);
    Scratch { disk, index, clock }
}

fn request(at_ms: Option<u64>) -> Request {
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
    let request = recovery::Request {
        dry_run: false,
        others: Vec::new(),
        accepted_losses: Default::default(),
        accepts_damage: false,
    };
    recovery::prepare(&config(), site, request, &mut ()).await.unwrap();
    serve(own).await
}

async fn extract(cluster: &Deployment, since_ms: u64) {
    let (extract, config, remote) = (transfer("chat/"), config(), remote(&cluster.server));
    let request = UndoRequest {
        config: &config,
        cold: cluster.environment.cold.clone().unwrap(),
        cluster: None,
        scratch: &|| Ok(scratch()),
        transfer: &extract,
        moment: Moment::DeletedSince(since_ms),
        destination: Some(&remote),
    };
    let undo = Undo::open(request, &mut ()).await.unwrap();
    extract.import(undo.source(&extract).unwrap(), &remote).await.unwrap();
    undo.shutdown().await;
}
