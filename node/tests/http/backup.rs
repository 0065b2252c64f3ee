//! The audit of the object store, empty nodes on a used store, and restored copies.

mod history;
mod integrity;
mod long_history;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use net::rt;
use node::{
    config::{Cold, Config, ExistingBackup},
    server::Environment,
};
use node_testkit::time::until;
use storage::cold::ColdStore;

use crate::{
    doubles::{FaultyStore, on},
    recovery::{DATA, corrupt_data, until_backed_up, use_bucket, write},
    server::{Server, environment, single_node, within},
    three_nodes::{configs, end, start_all, three_in, until_status},
};

fn audited(config: &mut Config) {
    use_bucket(config);
    config.cold.sweep_every = Duration::from_millis(300);
    config.cold.every = Duration::from_millis(50);
    config.cold.hot_age = Duration::from_millis(100);
    config.cold.patience = Duration::from_millis(200);
}

async fn start_empty(store: &Arc<FaultyStore>, policy: ExistingBackup) -> Server {
    let mut config = single_node();
    audited(&mut config);
    config.cold.existing_backup = policy;
    Server::start(config, on(store)).await
}

async fn backed_up_node() -> (Server, Arc<FaultyStore>) {
    let store = Arc::default();
    let server = start_empty(&store, ExistingBackup::Wait).await;
    write(&server).await;
    until("the data is tiered", async || server.node.groups().has_objects()).await;
    until_backed_up(&server, &store, 0).await;
    (server, store)
}

/// The objects whose keys contain `part`. Unreachable ones are empty.
async fn objects(store: &FaultyStore, part: &str) -> Vec<(String, Bytes)> {
    let mut found = Vec::new();
    for key in store.list("", None, 1000).await.unwrap() {
        if key.contains(part) {
            found.push((
                key.clone(),
                store.get_range(&key, 0..u64::MAX).await.unwrap_or_default(),
            ));
        }
    }
    found
}

async fn delete(store: &FaultyStore, part: &str) -> Vec<(String, Bytes)> {
    let deleted = objects(store, part).await;
    assert!(!deleted.is_empty(), "{part}");
    for (key, _) in &deleted {
        store.delete(key).await.unwrap();
    }
    deleted
}

async fn put(store: &FaultyStore, objects: Vec<(String, Bytes)>) {
    for (key, bytes) in objects {
        store.put_if_absent(&key, vec![bytes]).await.unwrap();
    }
}

async fn until_problem(server: &Server, part: &str) {
    until(part, async || {
        server.node.cluster_health().await.problems.concat().contains(part)
    })
    .await;
}

async fn until_healthy(server: &Server) {
    until("the cluster is healthy", async || {
        server.node.cluster_health().await.is_healthy
    })
    .await;
}

async fn until_waiting(server: &Server, part: &str) {
    until(part, async || {
        server.node.status().membership.waiting_for.concat().contains(part)
    })
    .await;
    assert_eq!(server.node.status().membership.cluster, None);
}

/// The status and body of the response to a request for a backup.
async fn request_backup(server: &Server, headers: &[(&str, &str)]) -> (u16, String) {
    let response = server.call_at("POST", "/cluster/backup", headers, b"").await;
    let body = String::from_utf8_lossy(response.body()).into_owned();
    (response.status().as_u16(), body)
}

/// Restores the backup on an empty node, and reads the stream `a`.
async fn restored(store: &Arc<FaultyStore>) -> Vec<u8> {
    let server = start_empty(store, ExistingBackup::Restore).await;
    until_status(&server, "/readyz/cluster", 200).await;
    let data = server.read("a").await.to_vec();
    end(vec![server]).await;
    data
}

#[test]
fn a_stop_before_the_store_is_verified_completes_the_backup() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        let node = on(&store);
        audited(&mut config);
        let server = Server::start(config.clone(), node.clone()).await;
        write(&server).await;
        assert_eq!(request_backup(&server, &[]).await.0, 200);
        server.node.shutdown(Duration::from_secs(5)).await;

        store.unreachable.set("/owner/claim-", 0);
        let server = Server::start(config, node).await;
        until_status(&server, "/readyz/cluster", 200).await;
        server.append("a", DATA).await;
        assert!(!server.node.service().cold.as_ref().unwrap().is_verified());
        store.unreachable.clear();
        server.node.shutdown(Duration::from_secs(5)).await;
        assert_eq!(restored(&store).await.len(), DATA.len() * 1001);
    });
}

#[test]
fn lost_backup_files_and_ownership_records_are_rewritten_in_every_generation() {
    within(async {
        let (mut server, store) = backed_up_node().await;
        for (generation, lost) in (0..).zip(["/l", "/s", "/record/"]) {
            until_backed_up(&server, &store, generation).await;
            let owner = format!("/owner/{generation:016x}");
            delete(&store, &owner).await;
            delete(&store, lost).await;
            until_backed_up(&server, &store, generation).await;
            until("the owner is rewritten", async || {
                !objects(&store, &owner).await.is_empty()
            })
            .await;
            until_healthy(&server).await;
            assert!(server.node.fatal().now_or_never().is_none());
            end(vec![server]).await;
            server = start_empty(&store, ExistingBackup::Restore).await;
            until_status(&server, "/readyz/cluster", 200).await;
            assert_eq!(server.read("a").await, DATA.repeat(1000));
        }
        end(vec![server]).await;
    });
}

#[test]
fn a_missing_object_is_reported_until_it_returns() {
    within(async {
        let (server, store) = backed_up_node().await;
        let failed_audits = async || {
            let metrics = server.text_at("/metrics").await;
            metrics
                .lines()
                .filter(|it| it.starts_with("holdfast_cold_audit_failed") && it.ends_with(" 1"))
                .count()
        };
        let lost = delete(&store, "/group-").await;
        until_problem(&server, &lost[0].0).await;
        assert_eq!(failed_audits().await, 1);
        assert_eq!(
            server.text_at("/cluster/nodes").await.matches("backup_age_ms").count(),
            3
        );
        put(&store, lost).await;
        until_healthy(&server).await;
        assert_eq!(failed_audits().await, 0);
        end(vec![server]).await;
    });
}

#[test]
fn a_backup_that_cannot_be_rewritten_is_reported_and_has_no_age() {
    within(async {
        let (server, store) = backed_up_node().await;
        store.unreachable.set("/record/", 0);
        delete(&store, "/record/").await;
        until_problem(&server, "is incomplete").await;
        assert!(server.text_at("/cluster/nodes").await.matches("backup_age_ms").count() < 4);
        store.unreachable.clear();
        until_backed_up(&server, &store, 0).await;
        until_healthy(&server).await;
        store.unreachable.set("/owner/", 0);
        until_problem(&server, "the backup of all groups is failing").await;
        end(vec![server]).await;
    });
}

#[test]
fn a_corrupt_record_is_named_as_the_cause_of_an_incomplete_backup() {
    within(async {
        let (store, mut config) = (Arc::<FaultyStore>::default(), single_node());
        use_bucket(&mut config);
        config.cold.sweep_every = Duration::from_millis(300);
        config.cache.tail = 0;
        let node = on(&store);
        let server = Server::start(config, node.clone()).await;
        write(&server).await;
        until_backed_up(&server, &store, 0).await;
        corrupt_data(&*node.disk).await;
        delete(&store, "/record/").await;
        until_problem(&server, "has not been rewritten yet: cannot read the state: ").await;
        let (status, body) = request_backup(&server, &[("prefer", "wait=1")]).await;
        assert!(status == 503 && body.contains("cannot read the state: "), "{body}");
        end(vec![server]).await;
    });
}

#[test]
fn an_empty_node_bootstraps_beside_the_backup_of_a_stopped_node_only_if_told_to() {
    within(async {
        let (server, store) = backed_up_node().await;
        let cluster = cluster_of(&server);
        let expect_wait = async |policy, reason: &str| {
            let empty = start_empty(&store, policy).await;
            until_waiting(&empty, reason).await;
            end(vec![empty]).await;
        };
        expect_wait(ExistingBackup::Restore, "is still running").await;
        end(vec![server]).await;
        expect_wait(ExistingBackup::Wait, &cluster).await;
        store.unreachable.set("/owner/", 0);
        expect_wait(ExistingBackup::Wait, "cannot search").await;
        store.unreachable.clear();
        delete(&store, "/s").await;
        expect_wait(ExistingBackup::Restore, "no complete backup").await;

        let second = start_empty(&store, ExistingBackup::Ignore).await;
        write(&second).await;
        until_backed_up(&second, &store, 0).await;
        end(vec![second]).await;
        expect_wait(ExistingBackup::Restore, "--cluster ID").await;
    });
}

fn cluster_of(server: &Server) -> String {
    server.node.status().membership.cluster.unwrap().to_string()
}

/// Longer than several checks of an empty node.
const SEVERAL_CHECKS: Duration = Duration::from_secs(12);

#[test]
fn a_single_node_starts_beside_running_ones_but_not_in_place_of_a_lost_one() {
    within(async {
        let (first, store) = backed_up_node().await;
        let owned = async |part: &str| objects(&store, &format!("{}/{part}", cluster_of(&first))).await;
        let before = (owned("owner/").await, owned("group-").await);
        assert!(!before.0.is_empty() && !before.1.is_empty());

        let second = start_empty(&store, ExistingBackup::Wait).await;
        until_status(&second, "/readyz/cluster", 200).await;
        assert_eq!(second.call("GET", "a", &[], b"").await.status(), 404);
        write(&second).await;
        until_backed_up(&second, &store, 0).await;
        // Both collect garbage meanwhile.
        rt::sleep(Duration::from_secs(2)).await;
        assert_eq!((owned("owner/").await, owned("group-").await), before);
        for server in [&first, &second] {
            assert_eq!(server.read("a").await, DATA.repeat(1000));
            until_healthy(server).await;
        }

        let lost = cluster_of(&second);
        end(vec![second]).await;
        let replacement = start_empty(&store, ExistingBackup::Wait).await;
        // Neither may take the running node's backup, or start empty.
        let restoring = start_empty(&store, ExistingBackup::Restore).await;
        rt::sleep(SEVERAL_CHECKS).await;
        until_waiting(&restoring, "--cluster ID").await;
        until_waiting(&replacement, &lost).await;
        let advice = replacement.node.status().membership.waiting_for.concat();
        assert!(
            advice.contains("--cluster ID") && !advice.contains(&cluster_of(&first)),
            "{advice}"
        );
        assert!(first.node.fatal().now_or_never().is_none());
        end(vec![first, replacement, restoring]).await;
    });
}

#[test]
fn a_heartbeat_that_outlives_its_sender_does_not_let_a_replacement_start_empty() {
    within(async {
        let (server, store) = backed_up_node().await;
        until("there is a heartbeat", async || {
            !objects(&store, "/alive/").await.is_empty()
        })
        .await;
        let cluster = cluster_of(&server);
        end(vec![server]).await;
        let (name, heartbeat) = objects(&store, "/alive/").await.pop().unwrap();
        let replacement = start_empty(&store, ExistingBackup::Wait).await;
        until_waiting(&replacement, &cluster).await;
        rt::sleep(Duration::from_millis(100)).await;
        put(&store, vec![(format!("{name}0"), heartbeat)]).await;
        rt::sleep(SEVERAL_CHECKS).await;
        until_waiting(&replacement, &cluster).await;
        end(vec![replacement]).await;
    });
}

#[test]
fn all_nodes_name_the_backup_of_the_single_node_from_which_they_may_have_grown() {
    within(async {
        let (server, store) = backed_up_node().await;
        let cluster = cluster_of(&server);
        let servers = start_all(&configs(audited), &[(); 3].map(|()| on(&store))).await;
        // Also while its owner runs, which may be the rest of their cluster.
        rt::sleep(SEVERAL_CHECKS).await;
        end(vec![server]).await;
        for server in &servers {
            until_waiting(server, &cluster).await;
        }
        end(servers).await;
    });
}

#[test]
fn neither_a_restored_copy_nor_another_cluster_disturbs_the_original() {
    within(async {
        let (store, copied) = (Arc::default(), Arc::<FaultyStore>::default());
        let originals = three_in(|| on(&store), audited).await;
        write(&originals[0]).await;
        until_backed_up(&originals[0], &store, 0).await;
        put(&copied, objects(&store, "/").await).await;
        let (mut config, directory) = (configs(audited).remove(0), on(&copied));
        config.cold.existing_backup = ExistingBackup::Restore;
        config.cluster.as_mut().unwrap().routes.clear();
        let copy = Server::start(config.clone(), directory.clone()).await;
        until_status(&copy, "/readyz/cluster", 200).await;
        assert_eq!(copy.read("a").await, DATA.repeat(1000));
        end(vec![copy]).await;

        // It gets the routes and the store of the original.
        let routes = originals
            .iter()
            .map(|it| it.node.service().config.advertised().to_owned());
        config.cluster.as_mut().unwrap().routes = routes.collect();
        let copy = Server::start(
            config,
            Environment {
                cold: Some(store.clone()),
                ..directory
            },
        )
        .await;
        until_problem(&copy, "owned by generation 0").await;
        let other = start_empty(&store, ExistingBackup::Wait).await;
        write(&other).await;
        rt::sleep(Duration::from_secs(2)).await;
        assert!(originals.iter().all(|it| it.node.fatal().now_or_never().is_none()));
        until_healthy(&originals[0]).await;
        end(originals.into_iter().chain([copy, other]).collect()).await;
    });
}

/// The rates in `docs/internals/object-store.md`, with all intervals a hundredth of their defaults.
#[test]
fn an_idle_node_sends_the_documented_requests() {
    within(async {
        let mut config = single_node();
        audited(&mut config);
        let period = Cold::default().sweep_every / 100;
        config.cold.sweep_every = period;
        let server = Server::start(config, environment()).await;
        let traffic = || server.node.service().cold.as_ref().unwrap().traffic().now();
        rt::sleep(period / 2).await;
        let before = traffic();
        rt::sleep(period).await;
        let after = traffic();
        let sent = [
            after.puts - before.puts,
            after.deletes - before.deletes,
            after.gets - before.gets,
            after.lists - before.lists,
        ];
        for (sent, documented) in sent.into_iter().zip([60, 60, 60 + 1, 60 + 4 + 2]) {
            assert!(sent.abs_diff(documented) <= 1, "{before:?} {after:?}");
        }
        end(vec![server]).await;
    });
}
