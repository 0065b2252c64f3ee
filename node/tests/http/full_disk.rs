//! A cluster in which some disks are full.

use std::{cell::RefCell, sync::Arc, time::Duration};

use net::rt;
use node::{replication::Leader, server::Environment};
use node_testkit::time::until;
use storage::{disk::Disk, memory::MemoryDisk};

use crate::server::{Server, TEXT, assert_error, environment, within};
use crate::three_nodes::{end, three_in, until_status};

const DISK: u64 = 32 << 20;

/// Free bytes with which a node stores no replicated appends, but everything else: its reserve is an eighth of the disk.
const LEFT: u64 = DISK / 8 / 3;

/// Enough names for every group.
const STREAMS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn cluster() -> (Vec<Server>, Vec<MemoryDisk>) {
    let disks = RefCell::new(Vec::new());
    let with_small_disk = || {
        let disk = MemoryDisk::of_size(DISK);
        disks.borrow_mut().push(disk.clone());
        Environment {
            disk: Arc::new(disk),
            ..environment()
        }
    };
    let servers = three_in(with_small_disk, |config| {
        config.journal.segment = 1 << 20;
        config.http.max_body = 1 << 16;
    })
    .await;
    for stream in STREAMS {
        servers[0].create(stream).await;
    }
    (servers, disks.into_inner())
}

async fn fill(server: &Server, disk: &MemoryDisk) {
    let free = disk.space().await.unwrap().expect("it has a size").free;
    disk.create("ballast")
        .await
        .unwrap()
        .set_len(free - LEFT)
        .await
        .unwrap();
    until("the disk is full", async || {
        server.node.groups().journal().is_out_of_space()
    })
    .await;
}

fn leads(server: &Server) -> bool {
    let groups = server.node.groups();
    groups.ids().any(|group| groups.leader(group) == Leader::ThisNode)
}

#[test]
fn a_full_node_transfers_leadership_and_is_not_ready_until_it_has_caught_up() {
    within(async {
        let (servers, disks) = cluster().await;
        let index = servers.iter().position(leads).expect("there are leaders");
        let full = &servers[index];
        let other = &servers[(index + 1) % 3];
        fill(full, &disks[index]).await;
        until("the full node leads no group", async || !leads(full)).await;
        for stream in STREAMS {
            other.append(stream, b"x").await;
        }
        until_status(full, "/readyz/serving", 503).await;
        let read = full.call("GET", "a", &[], b"").await;
        assert_error(&read, 503, "no_leader");
        for server in &servers {
            let health = server.node.cluster_health().await;
            let problem = format!("node {} has a full disk", index + 1);
            assert!(health.problems.contains(&problem), "{health:?}");
            assert_eq!((health.writes_available, health.tolerated_failures), (true, 0));
        }
        // It learns from heartbeats that it is behind.
        while !full.text_at("/readyz/serving").await.contains("far behind") {
            rt::sleep(Duration::from_millis(50)).await;
        }
        let ready = full.call_at("GET", "/readyz/cluster", &[], b"").await;
        assert_eq!(ready.status(), 503);
        assert!(!leads(full));

        disks[index].remove("ballast").await.unwrap();
        until_status(full, "/readyz/serving", 200).await;
        for stream in STREAMS {
            let read = full.call("GET", &format!("{stream}?consistency=local"), &[], b"").await;
            assert_eq!(read.body(), "x", "{stream}");
        }
        end(servers).await;
    });
}

#[test]
fn without_a_quorum_of_free_disks_appends_are_rejected_and_deletes_succeed() {
    within(async {
        let (servers, disks) = cluster().await;
        for filled in [1, 2, 0] {
            fill(&servers[filled], &disks[filled]).await;
            if filled == 1 {
                continue;
            }
            // An order is rejected once the node has the notice of the full one.
            for server in &servers {
                for node in [2, 3] {
                    let order = format!(r#"{{"do":"transfer","group":0,"node":{node}}}"#);
                    let check = || server.call_at("POST", "/cluster/operations/check", &[], order.as_bytes());
                    while check().await.status() != 409 {
                        rt::sleep(Duration::from_millis(20)).await;
                    }
                }
            }
            for stream in STREAMS {
                let append = servers[0].call("POST", stream, &TEXT, b"x").await;
                assert_eq!(append.status(), 507, "{stream}: {:?}", append.body());
            }
            assert!(!servers[0].node.cluster_health().await.writes_available);
        }
        for server in &servers {
            until_status(server, "/readyz/serving", 200).await;
        }
        for stream in STREAMS {
            assert_eq!(servers[1].call("DELETE", stream, &[], b"").await.status(), 204);
        }
        end(servers).await;
    });
}
