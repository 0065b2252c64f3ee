//! Requests while the disk or the index fails, a group is overloaded, or another request undoes them.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use net::rt::{self, Either, Instant};
use node::{
    config::Config,
    keys::Key,
    server::Environment,
    service::{
        WriteError,
        subscriptions::{NewSubscription, SubscriptionError},
    },
    stream::{StreamName, group_of, subscription::SubscriptionId},
};
use node_testkit::time::until;
use serde_json::{Value, json};

use super::{WAKE_STREAM, call, call_as, describe, link, pools::write, pull_wake, send, subscribe};
use crate::{
    access::{WRITER, jwt, ruled, with_rules_in},
    doubles::{FaultyDisk, FaultyIndex, Moment},
    server::{Server, environment, in_real_time, serve, within},
};

/// Runs a test on a node with the JSON stream `chat/a`, and the subscription `s` to `chat/*`. Every read uses the disk.
async fn serve_with_faults(test: impl AsyncFnOnce(&Server, &FaultyDisk, &FaultyIndex)) {
    let (disk, index) = (Arc::<FaultyDisk>::default(), Arc::<FaultyIndex>::default());
    let environment = Environment {
        disk: disk.clone(),
        index: index.clone(),
        ..environment()
    };
    let change = |config: &mut Config| config.cache.tail = 0;
    serve(environment, change, async |server| {
        send(server, "", "PUT", "/v1/stream/chat/a", b"[100,200]")
            .await
            .expect(201);
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        test(server, &disk, &index).await;
    })
    .await;
}

fn with_faults(test: impl AsyncFnOnce(&Server, &FaultyDisk, &FaultyIndex)) {
    within(serve_with_faults(test));
}

/// Runs a test on a node with these access rules.
fn with_rules(rules: &str, test: impl AsyncFnOnce(&Server, &FaultyIndex)) {
    let index = Arc::<FaultyIndex>::default();
    let environment = Environment {
        index: index.clone(),
        ..ruled(rules)
    };
    with_rules_in(environment, async |server| test(server, &index).await);
}

fn id(text: &str) -> SubscriptionId {
    SubscriptionId::parse(text).expect("a valid id")
}

fn within_ms(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// The result of a request to a subscription that is suspended after its first proposal, while `other` runs.
async fn overtaken<T>(
    server: &Server,
    disk: &FaultyDisk,
    id: &SubscriptionId,
    request: impl Future<Output = T>,
    other: impl Future,
) -> T {
    let groups = server.node.groups();
    let home = id.group(groups.count());
    let (mut request, suspended) = (pin!(request), disk.suspend_syncs().await);
    let last = groups.last_entry(home);
    let proposed = until("a proposal", async || groups.last_entry(home) != last);
    assert!(matches!(rt::race(&mut request, proposed).await, Either::Right(())));
    drop(suspended);
    other.await;
    request.await
}

async fn recreate(server: &Server) {
    call(server, "DELETE", "s", &Value::Null).await.expect(204);
    subscribe(server, "s", json!({ "pattern": "logs/*" })).await;
}

#[track_caller]
fn assert_undone<T>(result: Result<T, SubscriptionError>) {
    let error = result.err().expect("it has no lasting effect");
    assert!(
        matches!(&error, SubscriptionError::Write(WriteError::Unknown { because }) if because.contains("undone")),
        "{error}"
    );
}

#[test]
fn a_creation_that_is_overtaken_by_a_deletion_does_not_succeed() {
    with_faults(async |server, disk, _| {
        let subscriptions = server.node.subscriptions();
        let row = subscriptions.changeable(&id("s"), within_ms(20_000)).await.unwrap();
        let id = id("new");
        let new = NewSubscription {
            starts_paused: false,
            has_default_fork_start: false,
            triggers: Default::default(),
            config: row.config,
            limits: Default::default(),
            streams: Vec::new(),
            base_url: "http://localhost".to_owned(),
            owner: None,
        };
        let creating = subscriptions.create(&id, new, None, within_ms(20_000));
        let delete = async { call(server, "DELETE", "new", &Value::Null).await.expect(204) };
        assert_undone(overtaken(server, disk, &id, creating, delete).await);
    });
}

#[test]
fn a_link_that_is_overtaken_by_its_removal_does_not_succeed() {
    with_faults(async |server, disk, _| {
        let (subscriptions, id) = (server.node.subscriptions(), id("s"));
        let link = || subscriptions.link(&id, vec![StreamName::flat("b").unwrap()], None, within_ms(20_000));
        let unlink = async { call(server, "DELETE", "s/streams/b", &Value::Null).await.expect(204) };
        assert_undone(overtaken(server, disk, &id, link(), unlink).await);
        assert_undone(overtaken(server, disk, &id, link(), recreate(server)).await);
        assert_eq!(describe(server, "s").await["streams"], json!([]));
    });
}

#[test]
fn a_description_does_not_mix_two_subscriptions_of_one_name() {
    // A paused scan blocks its thread.
    in_real_time(serve_with_faults(async |server, _, index| {
        let is_listing = |key: Key| matches!(key, Key::Stream { bucket: "chat", .. });
        let paused = index.pause_at(Box::new(is_listing), Moment::After);
        let (reply, ()) = join(call(server, "GET", "s", &Value::Null), async {
            let _paused = paused.await;
            recreate(server).await;
        })
        .await;
        assert_eq!(reply.status, 404, "{reply:?}");
    }));
}

#[test]
fn a_seek_that_fails_reports_whether_it_may_have_had_an_effect() {
    with_faults(async |server, disk, _| {
        let seek = json!({ "stream": "chat/a", "offset": "4" });
        // The check of the offset reads the end of the first message.
        disk.unreadable.set("\n", 0);
        assert_eq!(call(server, "POST", "s/seek", &seek).await.code, "read_failed");
        disk.unreadable.clear();
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 8)])
        );
        disk.unwritable.set("chat", 0);
        assert_eq!(call(server, "POST", "s/seek", &seek).await.code, "outcome_unknown");
    });
}

#[test]
fn a_group_with_too_many_commands_in_flight_rejects_claims_and_delays_links() {
    with_faults(async |server, disk, _| {
        let (subscriptions, count) = (server.node.subscriptions(), server.node.groups().count());
        let (busy, home) = (id("s"), id("s").group(count));
        let mut ids = (0..1000).map(|number| id(&format!("other{number}")));
        let other = ids.find(|other| other.group(count) != home).unwrap();
        subscribe(server, other.as_str(), json!({ "streams": ["idle"] })).await;
        write(server, &["b"]).await;

        let claim = |ms| subscriptions.claim(&busy, "worker".to_owned(), None, within_ms(ms));
        let suspended = disk.suspend_syncs().await;
        // They stay in flight until they are dropped.
        let mut claims = join_all((0..200).map(|_| claim(50_000)));
        let rejected = until("a claim is rejected", async || {
            matches!(claim(100).await, Err(SubscriptionError::Write(WriteError::Overloaded)))
        });
        assert!(matches!(rt::race(&mut claims, rejected).await, Either::Right(())));
        drop(suspended);

        let streams = [home, other.group(count)].map(|group| {
            let mut names = (0..1000).map(|number| StreamName::flat(&format!("linked{number}")).unwrap());
            names.find(|name| group_of(name, count) == group).unwrap()
        });
        let link = |ms| subscriptions.link(&other, streams.to_vec(), None, within_ms(ms));
        // On a busy machine, an earlier step may time out.
        until("only a part is watched", async || {
            let error = link(1000).await.expect_err("a watch is missing").to_string();
            error.contains("not all streams are watched") && error.contains("too many writes")
        })
        .await;
        drop(claims);
        link(20_000).await.unwrap();
    });
}

#[test]
fn a_subscription_is_not_created_while_its_quota_cannot_be_counted() {
    with_rules("[jwt]\nsubscriptions = 2\n", async |server, index| {
        let ann = jwt("ann", "subscribe:__ds/ann-* read append");
        let config = pull_wake(json!({ "streams": ["a"] }));
        // The first read is that of the subscription itself, and the others list those of the tenant.
        for spared in [0, 1] {
            index.unreadable.set("ann-", spared);
            assert_eq!(call_as(server, &ann, "PUT", "ann-1", &config).await.code, "read_failed");
        }
        index.unreadable.clear();
        call_as(server, &ann, "PUT", "ann-1", &config).await.expect(201);
    });
}

#[test]
fn a_wake_event_waits_until_its_quota_can_be_checked() {
    with_rules("[jwt]\nstored = \"1MiB\"\n", async |server, index| {
        let (ann, wakes) = (
            jwt("ann", "subscribe read append:wake"),
            format!("/v1/stream/{WAKE_STREAM}"),
        );
        send(server, WRITER, "PUT", &wakes, b"").await.expect(201);
        let config = pull_wake(json!({ "pattern": "chat/*" }));
        call_as(server, &ann, "PUT", "s", &config).await.expect(201);
        index.unreadable.set("wake\0", 0);
        send(server, WRITER, "PUT", "/v1/stream/chat/a", b"1").await.expect(201);
        until("the error", async || {
            let status = call_as(server, &ann, "GET", "s/status", &Value::Null).await.expect(200);
            status["last_error"] == "the storage quota of the wake stream cannot be checked"
        })
        .await;
        index.unreadable.clear();
        until("the event", async || {
            send(server, WRITER, "GET", &wakes, b"").await.expect(200) != json!([])
        })
        .await;
    });
}
