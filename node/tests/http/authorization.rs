//! Authorization over HTTP: private responses, missing permissions, and the end of a live read's authorization.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use net::rt;
use node::{
    access::{Access, Right},
    config::{CacheScope, Config, OnSnapshot},
    server::Environment,
};
use node_testkit::time::ManualClock;

use crate::access::{READER, WRITER, ask, entry, jwt, ruled, rules, with_rules, with_rules_in};
use crate::live::{Event, Events};
use crate::server::{Server, TEXT, code, environment, header, with_environment};

const PRODUCER: [(&str, &str); 3] = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];

fn with_settings(more: &str, change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Server)) {
    let change = |config: &mut Config| {
        config.access.rules = Some("access.toml".to_owned());
        change(config);
    };
    with_environment(ruled(more), change, test);
}

#[test]
fn responses_to_tokens_are_private_and_those_to_cookies_cannot_be_embedded() {
    let table = [
        ("PUT", "/v1/stream/chat/a", 200),
        ("GET", "/chat/a", 200),
        ("GET", "/chat/a?offset=-1&max_bytes=1", 200),
        ("GET", "/chat/a?offset=-1&live=long-poll", 200),
        ("GET", "/chat/a?offset=-1&live=sse", 200),
        ("GET", "/chat/a?offset=x", 400),
        ("HEAD", "/chat/a", 200),
        ("GET", "/chat/a/bootstrap", 200),
        ("GET", "/chat/missing", 404),
        ("GET", "/chat/streams", 200),
        ("GET", "/metrics", 403),
        ("GET", "/openapi.json", 200),
    ];
    let bearer = ("authorization", "Bearer of the writer");
    let cookie = ("cookie", "holdfast_token=of%20the%20writer");
    let closed = ("stream-closed", "true");
    for cache in [CacheScope::Public, CacheScope::Private] {
        with_settings(
            "",
            |config| config.http.cache = cache,
            async |server: &Server| {
                assert_eq!(
                    server.call("PUT", "chat/a", &[bearer, closed], b"one").await.status(),
                    201
                );
                for (sent, policy, frames) in [(bearer, "cross-origin", ""), (cookie, "same-origin", "SAMEORIGIN")] {
                    for (method, path, status) in table.into_iter().filter(|row| sent == bearer || row.0 != "PUT") {
                        let response = server.call_at(method, path, &[sent, closed], b"").await;
                        let headers = response.headers();
                        let case = format!("{method} {path} with {}: {headers:?}", sent.0);
                        assert_eq!(response.status(), status, "{case}");
                        let caching = header(headers, "cache-control");
                        assert!(
                            caching.starts_with("no-store") || caching.starts_with("private, "),
                            "{case}"
                        );
                        assert!(!caching.contains("public"), "{case}");
                        assert!(header(headers, "vary").contains("authorization, cookie"), "{case}");
                        assert_eq!(header(headers, "cross-origin-resource-policy"), policy, "{case}");
                        assert_eq!(header(headers, "x-frame-options"), frames, "{case}");
                    }
                }
            },
        );
    }
}

#[test]
fn a_rejection_names_the_permission_and_is_never_403_for_a_producer() {
    let only_own = |config: &mut Config| config.http.cors_origin = vec!["https://a.example".to_owned()];
    with_settings("", only_own, async |server: &Server| {
        let plain = [TEXT[0], ("authorization", "Bearer of the reader")];
        let producer = [&plain[..], &PRODUCER].concat();
        let table = [
            (&plain[..], &b"x"[..], 403, "forbidden"),
            (&producer, b"x", 401, "insufficient_scope"),
            (
                &[&producer[..], &[("stream-closed", "true")]].concat(),
                b"",
                401,
                "insufficient_scope",
            ),
        ];
        for (headers, body, status, expected) in table {
            let response = server.call("POST", "chat/a%22%20%C3%A9", headers, body).await;
            assert_eq!((response.status().as_u16(), &*code(&response)), (status, expected));
            let error: serde_json::Value = serde_json::from_slice(response.body()).expect("JSON");
            let permission = error["error"]["permission"].as_str().expect("a permission");
            assert!(permission.starts_with("append:=chat/a"), "{permission}");
            let challenge = header(response.headers(), "www-authenticate");
            let start = "Bearer realm=\"holdfast\", error=\"insufficient_scope\", scope=\"append:=chat/a";
            assert!(challenge.starts_with(start), "{challenge}");
            assert_eq!(challenge.matches('"').count(), 6, "{challenge}");
        }
        let foreign = [&producer[..], &[("origin", "https://b.example")]].concat();
        assert_eq!(server.call("POST", "chat/a", &foreign, b"x").await.status(), 401);
    });
}

#[test]
fn anonymous_permissions_and_their_quota_apply_to_tokens() {
    let anonymous = "[anonymous]\non = [\"guests\"]\nrights = [\"read\", \"append\"]\nstored = \"3B\"\n";
    with_rules(anonymous, async |server: &Server| {
        let table: [(_, _, &[u8], _); 6] = [
            (WRITER, "PUT", b"", 201),
            (READER, "GET", b"", 200),
            (READER, "POST", b"one", 204),
            (READER, "POST", b"two", 429),
            (READER, "DELETE", b"", 403),
            ("unknown", "GET", b"", 401),
        ];
        for (token, method, body, expected) in table {
            let (status, _) = ask(server, token, method, "/v1/stream/guests/book", body).await;
            assert_eq!(status, expected, "{token} {method}");
        }
    });
}

#[test]
fn a_policy_restricts_forks_and_snapshots_that_trim() {
    let user = jwt("ann", "read append create:mine create:chat");
    let authorization = format!("Bearer {user}");
    // The policy, what a snapshot does, and the statuses of a fork within the bucket, of one out of it, and of a snapshot.
    let table = [
        ("", OnSnapshot::Trim, [201, 201, 204]),
        ("fork_requires = \"delete\"", OnSnapshot::Trim, [403, 403, 204]),
        (
            "cross_bucket_fork_requires = \"delete\"",
            OnSnapshot::Trim,
            [201, 403, 204],
        ),
        ("snapshot_trim_requires = \"delete\"", OnSnapshot::Trim, [201, 201, 403]),
        ("snapshot_trim_requires = \"delete\"", OnSnapshot::Keep, [201, 201, 204]),
    ];
    for (policy, on_snapshot, expected) in table {
        let change = |config: &mut Config| config.http.on_snapshot = on_snapshot;
        with_settings(&format!("[policy]\n{policy}\n"), change, async |server: &Server| {
            assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"one").await.0, 201);
            let fork = [("authorization", &*authorization), ("stream-forked-from", "/chat/a")];
            let statuses = [
                server.call("PUT", "chat/fork", &fork, b"").await.status().as_u16(),
                server.call("PUT", "mine/fork", &fork, b"").await.status().as_u16(),
                ask(server, &user, "PUT", "/chat/a/snapshot/3", b"blob").await.0,
            ];
            assert_eq!(statuses, expected, "{policy}");
            assert_eq!(ask(server, WRITER, "PUT", "/chat/a/snapshot/3", b"blob").await.0, 204);
        });
    }
}

#[test]
fn a_token_that_cannot_be_verified_yet_gets_503() {
    let mut config = Config::default();
    config.access.jwt_keys = Some("keys.json".to_owned());
    let environment = Environment {
        access: Arc::new(Access::from_config(&config.access).expect("valid settings")),
        ..environment()
    };
    with_rules_in(environment, async |server: &Server| {
        let response = ask(server, &jwt("ann", "read"), "GET", "/chat/a", b"").await;
        assert_eq!(response, (503, "keys_unavailable".to_owned()));
    });
}

#[test]
fn a_live_read_ends_when_its_authorization_ends() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let token = |right, expires_ms| entry("follower", &[right], &[], expires_ms);
    let permanent = token(Right::Read, None);
    let anonymous = "[anonymous]\non = \"all\"\nrights = [\"read\"]\n".to_owned();
    let parameter = "&access_token=follower";
    // The rules at the start, the reader's token, the rules that replace them (or else time passes), and the long-poll's status.
    let table = [
        (token(Right::Read, Some(NOW_MS + 1000)), parameter, None, 401),
        (permanent.clone(), parameter, Some(String::new()), 401),
        (permanent, parameter, Some(token(Right::Append, None)), 403),
        (anonymous, "", Some(String::new()), 401),
    ];
    for (before, parameter, after, status) in table {
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let environment = Environment {
            clock: clock.clone(),
            ..ruled(&before)
        };
        with_rules_in(environment, async |server: &Server| {
            assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"").await.0, 201);
            let mut events = Events::open(server, &format!("chat/a?offset=now&live=sse{parameter}")).await;
            assert!(matches!(events.next().await, Event::Control(_)));
            // A reload that keeps the permission ends nothing.
            server.node.access().set_rules(rules(&before));
            assert_eq!(ask(server, WRITER, "POST", "/chat/a", b"one").await.0, 204);
            assert_eq!(events.next().await, Event::Data("one".to_owned()));
            assert!(matches!(events.next().await, Event::Control(_)));

            let long_poll = format!("chat/a?offset=now&live=long-poll{parameter}");
            let end = async {
                while !server.node.reservations().contains(&("waiting readers", 2)) {
                    rt::sleep(Duration::from_millis(5)).await;
                }
                match &after {
                    Some(after) => server.node.access().set_rules(rules(after)),
                    None => clock.set(NOW_MS + 1000),
                }
            };
            let (response, ()) = join(server.call("GET", &long_poll, &[], b""), end).await;
            assert_eq!(response.status(), status, "{before}");
            assert_eq!(events.next().await, Event::End, "{before}");
        });
    }
}
