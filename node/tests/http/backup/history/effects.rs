//! What a restore keeps, restarts, reports and rejects, and what keeps the restorable period.

use std::sync::atomic::{AtomicU64, Ordering};

use node::backup::restore::{Found, Progress};

use super::*;
use crate::access::{OPERATOR, READER, WRITER, ask, ruled};
use crate::server::TEXT;

async fn prepare(node: &Environment, request: Request, progress: &mut dyn Progress) -> Result<Found, RestoreError> {
    let (disk, cold) = (node.disk.clone(), node.cold.clone().unwrap());
    Box::pin(restore::prepare(&with_retention(None), disk, cold, request, progress)).await
}

fn request(target: Target) -> Request {
    Request::new(target, TestClock.now_ms(), scratch)
}

fn with_retention(retention: Option<Duration>) -> Config {
    let mut config = config();
    config.cold.backup_retention = retention;
    config
}

#[test]
fn an_omitted_setting_keeps_the_period_also_if_no_length_is_stored() {
    within(async {
        let (mut server, node, store, intact_ms) = after_a_deletion().await;
        for has_length in [true, false] {
            end(vec![server]).await;
            if !has_length {
                // As in a backup of 0.4.0.
                delete(&store, "retention-period").await;
            }
            server = start(with_retention(None), &node).await;
            rt::sleep(Duration::from_secs(2)).await;
            assert_eq!(extract(&store, intact_ms).await.unwrap().unwrap(), DATA);
        }
        end(vec![server]).await;
    });
}

#[test]
fn the_longest_setting_of_any_member_decides_what_is_deleted() {
    within(async {
        let store = Arc::default();
        let configure = |config: &mut Config| {
            audited(config);
            config.cold.backup_retention = Some(PERIOD);
            if config.server.node_id.0 > 1 {
                config.cold.backup_retention = Some(Duration::ZERO);
                config.cold.grace = Duration::from_millis(100);
            }
        };
        let servers = three_in(|| on(&store), configure).await;
        back_up(&servers[0]).await;
        rt::sleep(Duration::from_secs(1)).await;
        servers[0].create("a").await;
        servers[0].append("a", DATA).await;
        let intact_ms = now_ms().await;
        servers[0].call("DELETE", "a", &[], b"").await;
        rt::sleep(PERIOD / 2).await;
        assert_eq!(extract(&store, intact_ms).await.unwrap().unwrap(), DATA);
        let files = objects(&store, "/record/").await;
        rt::sleep(PERIOD).await;
        let left = objects(&store, "/record/").await;
        assert!(
            files.iter().all(|file| left.contains(file)),
            "the grace period of node 1 is an hour"
        );
        end(servers).await;
    });
}

#[test]
fn a_restore_restarts_ttls_and_announces_what_expires_or_was_erased() {
    within(async {
        let store = Arc::default();
        let server = start(with_retention(Some(10 * PERIOD)), &on(&store)).await;
        let soon = node::timestamp::format(now_ms().await + 8000);
        let streams = [
            ("session", ("stream-ttl", "8")),
            ("offer", ("stream-expires-at", soon.as_str())),
            ("log", ("stream-retention-age", "8")),
        ];
        for (name, header) in streams {
            assert_eq!(
                server.call("PUT", name, &[TEXT[0], header], b"data").await.status(),
                201
            );
        }
        let intact_ms = now_ms().await;
        assert!(
            server
                .call_at("POST", "/cluster/erasure", &[], b"")
                .await
                .status()
                .is_success()
        );
        rt::sleep(Duration::from_secs(10)).await;
        end(vec![server]).await;

        let node = on(&store);
        let plan = prepare(&node, request(at(intact_ms)), &mut ())
            .await
            .unwrap()
            .to_string();
        for part in [
            "has passed: \"offer\".",
            "their retention: \"log\".",
            "erased data may return",
        ] {
            assert!(plan.contains(part), "{plan}");
        }
        let server = start(with_retention(None), &node).await;
        assert_eq!(server.call("HEAD", "session", &[], b"").await.status(), 200);
        assert_eq!(server.call("HEAD", "offer", &[], b"").await.status(), 404);
        rt::sleep(Duration::from_secs(10)).await;
        assert_eq!(server.call("HEAD", "session", &[], b"").await.status(), 404);
        end(vec![server]).await;
    });
}

#[test]
fn revocations_outlast_several_rollbacks() {
    within(async {
        let store = Arc::<FaultyStore>::default();
        let empty = || Environment {
            cold: Some(store.clone()),
            ..ruled("")
        };
        let mut config = with_retention(Some(10 * PERIOD));
        config.access.rules = Some("access.toml".into());
        let mut server = Server::start(config.clone(), empty()).await;
        rt::sleep(Duration::from_secs(3)).await;
        let (early_ms, mut revoked) = (now_ms().await, Vec::new());
        for (token, body) in [(READER, br#"{"name":"reader"}"#), (WRITER, br#"{"name":"writer"}"#)] {
            assert_eq!(
                ask(&server, OPERATOR, "POST", "/cluster/revoke-token", body).await.0,
                200
            );
            revoked.push(token);
            assert_eq!(ask(&server, OPERATOR, "POST", "/cluster/backup", b"").await.0, 200);
            end(vec![server]).await;
            let node = empty();
            let (disk, cold) = (node.disk.clone(), store.clone());
            let found = Box::pin(restore::prepare(&config, disk, cold, request(at(early_ms)), &mut ()))
                .await
                .unwrap();
            assert_eq!(found.revocations, Some(revoked.len()));
            // Like the other members, this one must then learn them from the register.
            node.disk.remove("revocations").await.unwrap();
            server = Server::start(config.clone(), node).await;
            until_status(&server, "/readyz/cluster", 200).await;
            for token in &revoked {
                assert_eq!(ask(&server, token, "GET", "/v1/stream/chat/a", b"").await.0, 401);
            }
        }
        end(vec![server]).await;
    });
}

#[test]
fn a_rollback_that_lacks_data_or_is_declined_writes_nothing() {
    struct Declining;
    impl Progress for Declining {
        fn step(&mut self, _: &str, _: u64, _: u64) {}
        fn confirm(&mut self, _: &dyn std::fmt::Display) -> bool {
            false
        }
    }
    within(async {
        let (server, _, store, intact_ms) = after_a_deletion().await;
        end(vec![server]).await;
        let (node, before) = (on(&store), objects(&store, "/").await);
        let declined = prepare(&node, request(at(intact_ms)), &mut Declining).await;
        assert!(matches!(declined, Err(RestoreError::Cancelled)));
        let mut with_data = before
            .iter()
            .filter(|(_, bytes)| bytes.windows(DATA.len()).any(|part| part == DATA));
        let (object, bytes) = with_data.find(|(key, _)| key.contains("/group-")).unwrap();
        for replacement in [vec![(object.clone(), vec![0; bytes.len()].into())], Vec::new()] {
            delete(&store, object).await;
            put(&store, replacement).await;
            let error = prepare(&node, request(at(intact_ms)), &mut ())
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains("cannot restore all data of \"a\""), "{error}");
        }
        assert!(objects(&store, "/").await.iter().all(|object| before.contains(object)));
        let accepting = Request {
            accepts_loss: true,
            ..request(at(intact_ms))
        };
        assert!(prepare(&node, accepting, &mut ()).await.unwrap().is_incomplete);
    });
}

#[test]
fn a_heartbeat_ends_the_rehearsal_of_a_restore() {
    within(async {
        let (server, store) = backed_up_node().await;
        // The rehearsal alone would wait for the cold data, and then blame the object store.
        let slow = Arc::new(store.share());
        slow.unreachable.set("/group-", 0);
        let mut config = config();
        config.cold.patience = Duration::from_secs(20);
        let (disk, request) = (environment().disk, request(Target::default()));
        let prepared = Box::pin(restore::prepare(&config, disk, slow, request, &mut ())).await;
        let error = prepared.unwrap_err();
        assert!(matches!(error, RestoreError::StillRunning { .. }), "{error}");
        end(vec![server]).await;
    });
}

#[test]
fn an_automatic_restore_of_a_corrupt_backup_writes_nothing() {
    within(async {
        let (server, store) = backed_up_node().await;
        end(vec![server]).await;
        let files = delete(&store, "/record/").await.into_iter();
        put(
            &store,
            files
                .map(|(key, bytes)| (key, bytes.slice(..bytes.len() - 1)))
                .collect(),
        )
        .await;
        let before = objects(&store, "owner").await;
        let server = start_empty(&store, ExistingBackup::Restore).await;
        until_waiting(&server, "Nothing was changed").await;
        assert!(!before.is_empty() && objects(&store, "owner").await == before);
        end(vec![server]).await;
    });
}

#[test]
fn a_clock_step_is_reported_also_after_the_time_has_caught_up() {
    #[derive(Default)]
    struct Ahead(AtomicU64);
    impl Clock for Ahead {
        fn now_ms(&self) -> u64 {
            TestClock.now_ms() + self.0.load(Ordering::Relaxed)
        }
    }
    within(async {
        let (store, clock) = (Arc::default(), Arc::new(Ahead::default()));
        let config = with_retention(Some(100 * PERIOD));
        let server = start(
            config.clone(),
            &Environment {
                clock: clock.clone(),
                ..on(&store)
            },
        )
        .await;
        let before_ms = now_ms().await;
        server.create("a").await;
        for ahead_ms in [0, 60_000, 0] {
            clock.0.store(ahead_ms, Ordering::Relaxed);
            server.append("a", DATA).await;
            clock.0.store(0, Ordering::Relaxed);
            back_up(&server).await;
        }
        let after_ms = now_ms().await;
        end(vec![server]).await;
        for (at_ms, later_ms, is_reported) in [(before_ms, 0, false), (after_ms, 0, true), (after_ms, 90_000, true)] {
            let request = Request::new(at(at_ms), after_ms + later_ms, scratch);
            let found = Box::pin(restore::dry_run(&config, store.clone(), request, false, &mut ()))
                .await
                .unwrap();
            assert_eq!(found.to_string().contains("a wrong clock"), is_reported, "{found}");
        }
    });
}

#[test]
fn one_member_alone_does_not_trim_at_a_snapshot() {
    within(async {
        let configure = |config: &mut Config| {
            if config.server.node_id.0 == 1 {
                config.http.on_snapshot = node::config::OnSnapshot::Trim;
            }
        };
        let servers = three_in(environment, configure).await;
        servers[0].create("demo/log").await;
        servers[0].append("demo/log", DATA).await;
        let path = format!("/demo/log/snapshot/{:020}", DATA.len());
        assert!(
            servers[0]
                .call_at("PUT", &path, &[TEXT[0]], b"state")
                .await
                .status()
                .is_success()
        );
        assert_eq!(servers[0].read("demo/log").await, DATA);
        end(servers).await;
    });
}
