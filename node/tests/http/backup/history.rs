//! Backup retention, restores to a time, clones, and backups on request.

mod effects;

use net::clock::Clock;
use net_testkit::TestClock;
use node::backup::restore::{self, DeletionKind, Deletions, Extraction, Request, RestoreError, Target};
use node::ids::GroupId;
use node::stream::{StreamName, group_of};
use node_testkit::cluster::{TestCluster, stream_in};
use serde_json::{Value, json};

use super::*;
use crate::recovery::scratch;

const PERIOD: Duration = Duration::from_secs(15);

fn config() -> Config {
    let mut config = single_node();
    audited(&mut config);
    config.cold.grace = Duration::from_millis(100);
    config.cold.backup_retention = Some(PERIOD);
    config
}

fn at(at_ms: u64) -> Target {
    Target {
        cluster: None,
        at_ms: Some(at_ms),
    }
}

/// A time between the earlier and the later writes.
async fn now_ms() -> u64 {
    rt::sleep(Duration::from_millis(5)).await;
    TestClock.now_ms() - 2
}

async fn back_up(server: &Server) {
    assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 200);
}

async fn start(config: Config, node: &Environment) -> Server {
    let server = Server::start(config, node.clone()).await;
    until_status(&server, "/readyz/cluster", 200).await;
    back_up(&server).await;
    server
}

/// A node whose stream `a` was tiered and then deleted, and a time in between.
async fn after_a_deletion() -> (Server, Environment, Arc<FaultyStore>, u64) {
    let store = Arc::default();
    let node = on(&store);
    let server = start(config(), &node).await;
    server.create("a").await;
    server.append("a", DATA).await;
    until("the data is tiered", async || server.node.groups().has_objects()).await;
    let intact_ms = now_ms().await;
    assert_eq!(server.call("DELETE", "a", &[], b"").await.status(), 204);
    rt::sleep(Duration::from_secs(2)).await;
    (server, node, store, intact_ms)
}

/// The stream `a` at a time.
async fn extract(store: &Arc<FaultyStore>, at_ms: u64) -> Result<Option<Bytes>, RestoreError> {
    let backup = Box::pin(Extraction::open(
        &config(),
        scratch(),
        store.clone(),
        at(at_ms),
        &mut (),
    ))
    .await?;
    let name = StreamName::flat("a").unwrap();
    let data = match backup
        .groups
        .view(group_of(&name, backup.groups.count()))
        .row(&name)
        .unwrap()
    {
        Some(row) => Some(backup.read(&name, &row, row.earliest).await?),
        None => None,
    };
    backup.groups.shutdown().await;
    Ok(data)
}

async fn has_data(store: &FaultyStore) -> bool {
    objects(store, "/")
        .await
        .iter()
        .any(|(_, bytes)| bytes.windows(DATA.len()).any(|part| part == DATA))
}

#[test]
fn restarts_neither_shorten_nor_extend_the_retention() {
    within(async {
        let (mut server, node, store, intact_ms) = after_a_deletion().await;
        while now_ms().await < intact_ms + PERIOD.as_millis() as u64 * 5 / 3 {
            if now_ms().await < intact_ms + PERIOD.as_millis() as u64 - 1000 {
                assert_eq!(extract(&store, intact_ms).await.unwrap().unwrap(), DATA);
            }
            end(vec![server]).await;
            server = start(config(), &node).await;
            rt::sleep(PERIOD / 5).await;
        }
        assert!(!has_data(&store).await);
        for at_ms in [intact_ms, now_ms().await + 60_000] {
            let error = extract(&store, at_ms).await.unwrap_err().to_string();
            assert!(
                error.contains("outside the restorable period, which is from"),
                "{error}"
            );
        }
        end(vec![server]).await;
    });
}

#[test]
fn a_missing_object_shortens_the_period_and_a_retention_of_zero_ends_it() {
    within(async {
        let (server, node, store, intact_ms) = after_a_deletion().await;
        for (key, _) in objects(&store, "/group-").await {
            if !key.contains("retention") {
                store.delete(&key).await.unwrap();
            }
        }
        rt::sleep(Duration::from_secs(1)).await;
        assert!(matches!(
            extract(&store, intact_ms).await,
            Err(RestoreError::OutsidePeriod { .. })
        ));
        end(vec![server]).await;
        let mut config = config();
        config.cold.backup_retention = Some(Duration::ZERO);
        let server = start(config, &node).await;
        until("the period ends", async || {
            objects(&store, "retention").await.is_empty()
        })
        .await;
        assert!(matches!(
            extract(&store, intact_ms).await,
            Err(RestoreError::NoRetention { .. })
        ));
        end(vec![server]).await;
    });
}

#[test]
fn only_effective_deletions_are_listed_and_gaps_are_reported() {
    within(async {
        let (server, _, store, intact_ms) = after_a_deletion().await;
        let list = async || {
            let search = Deletions::open(&config(), store.clone(), None, 0, now_ms().await)
                .await
                .unwrap();
            let (mut history, keep) = (restore::History::default(), restore::Keep::Nothing);
            Box::pin(search.replay(&mut history, &config(), || Ok(scratch()), &|_| true, keep, &mut ()))
                .await
                .unwrap();
            history.shutdown().await;
            (history.deletions, search.gaps)
        };
        assert_eq!(server.call("DELETE", "a", &[], b"").await.status(), 404);
        server.create("a").await;
        assert_eq!(
            server
                .call("DELETE", "a", &[("if-match", "\"other\"")], b"")
                .await
                .status(),
            412
        );
        rt::sleep(PERIOD / 3).await;
        let (listed, gaps) = list().await;
        assert_eq!((listed.len(), gaps.len()), (1, 0), "{listed:?}");
        assert_eq!(
            (listed[0].kind, listed[0].bytes),
            (DeletionKind::Deleted, DATA.len() as u64)
        );
        assert_eq!(extract(&store, listed[0].at_ms - 1).await.unwrap().unwrap(), DATA);
        assert_eq!(extract(&store, listed[0].at_ms).await.unwrap(), None);

        delete(&store, "/l").await;
        server.call("DELETE", "a", &[], b"").await;
        until("the status has the gap", async || {
            server.text_at("/cluster/nodes").await.contains("cannot be restored")
        })
        .await;
        assert!(matches!(
            extract(&store, intact_ms).await,
            Err(RestoreError::Gap { .. })
        ));
        back_up(&server).await;
        let (listed, gaps) = list().await;
        assert!(
            matches!(&listed[..], [after_gap] if after_gap.bytes == 0) && !gaps.is_empty(),
            "{listed:?}"
        );
        end(vec![server]).await;
    });
}

#[test]
fn a_new_replica_that_leads_before_the_next_round_leaves_no_gap() {
    within(async {
        let store = Arc::<FaultyStore>::default();
        let shared = store.clone();
        let rare_rounds = |config: &mut Config| {
            use_bucket(config);
            config.cold.record_every = Duration::from_secs(60);
            config.cold.backup_retention = Some(Duration::from_secs(3600));
            config.raft.keep_entries = 20;
        };
        let cluster = TestCluster::start_in(4, move || on(&shared), rare_rounds).await;
        let group = GroupId(1);
        let (leader, newcomer) = (cluster.leader(group).await, cluster.outsider(group).await);
        let (server, stream) = (cluster.node(leader), stream_in(group, "s"));
        server.create(&stream).await;
        for _ in 0..30 {
            server.append(&stream, DATA).await;
        }
        back_up(server).await;
        let since_ms = now_ms().await;
        // The new replica then needs a Raft snapshot, which has the following append.
        let purged = server.call_at("POST", "/cluster/purge-log", &[], b"").await;
        assert!(purged.status().is_success());
        until("the log is purged", async || server.node.groups().log_start(group) > 0).await;
        server.append(&stream, DATA).await;

        let follower = cluster.voters(group).await.into_iter().find(|node| *node != leader);
        cluster.move_replica(group, follower.unwrap(), newcomer).await;
        assert!(cluster.node(newcomer).node.groups().log_start(group) > 0);
        cluster
            .run(json!({ "do": "transfer", "group": group, "node": newcomer }))
            .await;
        back_up(cluster.node(newcomer)).await;
        let search = Deletions::open(&config(), store, None, since_ms, now_ms().await)
            .await
            .unwrap();
        assert!(search.gaps.is_empty(), "{:?} since {since_ms}", search.gaps);
        cluster.end().await;
    });
}

#[test]
fn a_restore_to_a_time_is_rejected_if_it_would_delete_the_later_history() {
    within(async {
        let (server, _, store, intact_ms) = after_a_deletion().await;
        end(vec![server]).await;
        let (mut config, before) = (config(), objects(&store, "/").await);
        config.cold.backup_retention = Some(Duration::ZERO);
        let (disk, now_ms) = (environment().disk, now_ms().await);
        let prepared = Box::pin(restore::prepare(
            &config,
            disk,
            store.clone(),
            Request::new(at(intact_ms), now_ms, scratch),
            &mut (),
        ))
        .await;
        assert!(matches!(prepared, Err(RestoreError::LaterHistoryNotKept)));
        assert_eq!(objects(&store, "/").await, before);
    });
}

#[test]
fn a_clone_beside_its_running_original_has_its_own_identity_and_keys_and_paused_subscriptions() {
    const SUBSCRIPTION: &str = "/v1/stream/__ds/subscriptions/jobs";
    const KEYS: &str = "/v1/stream/__ds/jwks.json";
    within(async {
        let (original, store) = backed_up_node().await;
        let json = [("content-type", "application/json")];
        original.call("PUT", "wakes", &json, b"").await;
        let body = br#"{"type":"pull-wake","pattern":"jobs/*","wake_stream":"wakes"}"#;
        assert_eq!(original.call_at("PUT", SUBSCRIPTION, &json, body).await.status(), 201);
        let keys = original.text_at(KEYS).await;
        back_up(&original).await;

        let (node, target) = (on(&store), Target::default());
        let (disk, source) = (node.disk.clone(), store.clone());
        Box::pin(restore::prepare_clone(
            &config(),
            disk,
            source,
            store.clone(),
            Request::new(target, 0, scratch),
            &mut (),
        ))
        .await
        .unwrap();
        let clone = start(config(), &node).await;
        assert_eq!(clone.read("a").await, DATA.repeat(1000));
        assert_ne!(
            clone.node.status().membership.cluster,
            original.node.status().membership.cluster
        );
        let own_keys = clone.text_at(KEYS).await;
        assert!(own_keys.contains("kid") && own_keys != keys, "{own_keys}");
        let subscription: Value = serde_json::from_str(&clone.text_at(SUBSCRIPTION).await).unwrap();
        assert_eq!(subscription["paused"], true, "{subscription}");
        until_healthy(&original).await;
        assert!(original.node.fatal().now_or_never().is_none());
        end(vec![original, clone]).await;
    });
}

#[test]
fn a_backup_on_request_is_rejected_without_an_s3_bucket() {
    crate::server::with_server(async |server| {
        assert_eq!(server.call_at("POST", "/cluster/backup", &[], b"").await.status(), 409);
    });
}

#[test]
fn a_follower_keeps_the_log_that_a_lost_leader_has_not_backed_up_also_during_an_erasure() {
    within(async {
        let store = Arc::<FaultyStore>::default();
        let configure = |config: &mut Config| {
            audited(config);
            config.cold.record_every = 4 * PERIOD;
            config.cold.backup_retention = Some(4 * PERIOD);
            config.raft.keep_entries = 0;
            config.index.flush_interval = Duration::from_millis(200);
        };
        let mut servers = three_in(|| on(&store), configure).await;
        back_up(&servers[0]).await;
        rt::sleep(Duration::from_secs(1)).await;
        store.unreachable.set("/record/", 0);
        servers[0].create("a").await;
        servers[0].append("a", DATA).await;
        let intact_ms = now_ms().await;
        servers[0].call("DELETE", "a", &[], b"").await;
        let erasure = servers[0].call_at("POST", "/cluster/erasure", &[], b"").await;
        assert!(erasure.status().is_success());
        rt::sleep(Duration::from_secs(4)).await;
        let group = group_of(&StreamName::flat("a").unwrap(), servers[0].node.groups().count());
        let leader = servers
            .iter()
            .position(|server| server.node.groups().leading_term(group).is_some());
        end(vec![servers.remove(leader.unwrap())]).await;
        store.unreachable.clear();
        back_up(&servers[0]).await;
        assert_eq!(extract(&store, intact_ms).await.unwrap().unwrap(), DATA);
        end(servers).await;
    });
}
