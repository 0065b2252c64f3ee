//! Quotas: limits on streams and stored bytes, on one node and over all.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt;
use node::{access::Right, config::Config, server::Environment};

use crate::access::{WRITER, ask, entry, jwt, ruled, use_rules, with_rules, with_rules_in};
use crate::doubles::FaultyIndex;
use crate::server::{Server, TEXT, within};
use crate::three_nodes::{end, three_in};

/// A limit so small that each write waits for the one before, and counts.
const TEN_BYTES: &str = "[[bucket]]\nname = \"chat\"\nstored = \"10B\"\n";

/// Sends requests to streams of the bucket `chat`: token, method, name, body, and the status that is expected.
async fn steps(server: &Server, table: &[(&str, &str, &str, &[u8], u16)]) {
    for (token, method, name, body, expected) in table {
        let (status, _) = ask(server, token, method, &format!("/v1/stream/chat/{name}"), body).await;
        assert_eq!(status, *expected, "{token:?} {method} {name}");
    }
}

#[test]
fn a_json_web_token_has_limits_for_the_streams_that_it_may_write() {
    let of = |name| {
        jwt(
            name,
            &format!("read create:chat/{name}-* append:chat/{name}-* delete:chat"),
        )
    };
    let (ann, bob, service) = (of("ann"), of("bob"), jwt("service", "create append"));
    with_rules("[jwt]\nstreams = 2\nstored = \"10B\"\n", async |server: &Server| {
        let table: &[(&str, _, _, &[u8], _)] = &[
            // What was there before its first request counts.
            (WRITER, "PUT", "ann-1", b"01234", 201),
            (&ann, "PUT", "ann-2", b"", 201),
            (&ann, "PUT", "ann-3", b"", 429),
            (&ann, "PUT", "ann-2", b"", 200),
            (&ann, "POST", "ann-2", b"56789", 204),
            (&ann, "POST", "ann-2", b"x", 429),
            (&ann, "GET", "ann-2", b"", 200),
            (&bob, "PUT", "bob-1", b"x", 201),
            (&service, "POST", "ann-2", b"x", 204),
            (&ann, "DELETE", "ann-2", b"", 204),
        ];
        steps(server, table).await;
        // Until they are counted again.
        while ask(server, &ann, "PUT", "/v1/stream/chat/ann-3", b"x").await.0 != 201 {
            rt::sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn a_token_has_limits_for_the_streams_that_it_names() {
    let tenant = entry("tenant", &[Right::Create, Right::Append], &["chat/a-*"], None);
    with_rules(
        &(tenant + "streams = 2\nstored = \"10B\"\n"),
        async |server: &Server| {
            steps(
                server,
                &[
                    (WRITER, "PUT", "b-1", b"belongs to another", 201),
                    ("tenant", "PUT", "a-1", b"", 201),
                    // Asking again creates nothing.
                    ("tenant", "PUT", "a-1", b"", 200),
                    ("tenant", "PUT", "a-2", b"", 201),
                    ("tenant", "PUT", "a-3", b"", 429),
                ],
            )
            .await;
            // They have been counted now.
            rt::sleep(Duration::from_millis(2500)).await;
            steps(
                server,
                &[
                    ("tenant", "PUT", "a-3", b"", 429),
                    ("tenant", "POST", "a-1", b"0123456789", 204),
                    ("tenant", "POST", "a-2", b"x", 429),
                    (WRITER, "POST", "a-2", b"x", 204),
                ],
            )
            .await;
        },
    );
}

#[test]
fn a_full_quota_rejects_only_appends_that_would_be_stored() {
    with_rules(TEN_BYTES, async |server: &Server| {
        steps(server, &[(WRITER, "PUT", "a", b"", 201)]).await;
        let produce = async |epoch, seq| {
            let token = ("authorization", "Bearer of the writer");
            let headers = [
                TEXT[0],
                token,
                ("producer-id", "p"),
                ("producer-epoch", epoch),
                ("producer-seq", seq),
            ];
            server.call("POST", "chat/a", &headers, b"0123456789").await
        };
        for (epoch, seq, expected) in [("1", "0", 200), ("1", "0", 204), ("0", "1", 403), ("2", "0", 429)] {
            assert_eq!(produce(epoch, seq).await.status(), expected, "epoch {epoch}, seq {seq}");
        }
        let full = produce("1", "1").await;
        let body: serde_json::Value = serde_json::from_slice(full.body()).expect("JSON");
        assert_eq!(body["error"]["code"], "quota_exceeded");
        assert_eq!(body["error"]["quota"], "stored");
        assert_eq!(body["error"]["limit"], 10);
        steps(server, &[(WRITER, "POST", "missing", b"x", 404)]).await;
    });
}

#[test]
fn retention_that_adds_up_to_the_quota_never_blocks_appends() {
    for (names, size) in [(&["a"][..], "10"), (&["a", "b"], "5")] {
        with_rules(TEN_BYTES, async |server: &Server| {
            let headers = [
                TEXT[0],
                ("authorization", "Bearer of the writer"),
                ("stream-retention-bytes", size),
            ];
            for name in names {
                assert_eq!(
                    server
                        .call("PUT", &format!("chat/{name}"), &headers, b"")
                        .await
                        .status(),
                    201
                );
            }
            for name in names {
                steps(server, &[(WRITER, "POST", *name, &b"0123"[..], 204); 8]).await;
            }
            let table: &[(_, _, _, &[u8], _)] = &[
                (WRITER, "POST", "a", b"more than its retention", 429),
                (WRITER, "PUT", "c", b"x", 429),
            ];
            steps(server, table).await;
        });
    }
}

#[test]
fn the_quota_of_an_exact_name_counts_only_that_stream() {
    let ann = jwt("ann", "append:=chat/ann");
    with_rules("[jwt]\nstored = \"10B\"\n", async |server: &Server| {
        let table: &[(&str, _, _, &[u8], _)] = &[
            (WRITER, "PUT", "anna", b"0123456789", 201),
            (WRITER, "PUT", "ann", b"", 201),
            (&ann, "POST", "ann", b"0123456789", 204),
            (&ann, "POST", "ann", b"x", 429),
        ];
        steps(server, table).await;
    });
}

/// Ten clients at each node write as fast as they can, until each is refused. Returns how many of their requests were not.
async fn flood(servers: &[Server], token: &str, method: &str, path: impl Fn(usize, u32) -> String, body: &[u8]) -> u32 {
    let write = async |(client, server): (usize, &Server)| {
        for request in 0.. {
            match ask(server, token, method, &path(client, request), body).await {
                (201 | 204, _) => assert!(request < 1000, "there is no limit"),
                (429, _) => return request,
                other => panic!("{method}: {other:?}"),
            }
        }
        unreachable!()
    };
    let clients = servers.iter().cycle().take(10 * servers.len()).enumerate();
    join_all(clients.map(write)).await.into_iter().sum()
}

#[test]
fn all_nodes_together_keep_to_streams_and_stored_bytes_within_a_tenth() {
    let tenant = entry("tenant", &[Right::Create, Right::Append], &["chat/tenant-*"], None);
    let tables = [tenant.as_str(), "[jwt]\n", "[[bucket]]\nname = \"few\"\n"];
    let rules = tables.map(|table| format!("{table}streams = 60\nstored = \"10000B\"\n"));
    let ann = jwt("ann", "create:chat/ann-* append:chat/ann-*");
    within(async {
        let servers = three_in(|| ruled(&rules.concat()), use_rules).await;
        for (token, prefix) in [("tenant", "chat/tenant-"), (&ann, "chat/ann-"), (WRITER, "few/")] {
            let log = format!("/v1/stream/{prefix}log");
            assert_eq!(ask(&servers[0], token, "PUT", &log, b"").await.0, 201);
            let new = |client, request| format!("/v1/stream/{prefix}{client}-{request}");
            let streams = 1 + flood(&servers, token, "PUT", new, b"").await;
            assert!((60..=66).contains(&streams), "{prefix}: {streams} streams");
            let bytes = 100 * flood(&servers, token, "POST", |_, _| log.clone(), &[b'x'; 100]).await;
            assert!((10_000..=11_000).contains(&bytes), "{prefix}: {bytes} bytes");
        }
        end(servers).await;
    });
}

#[test]
fn writes_that_wait_for_room_end_at_their_deadline() {
    within(async {
        let change = |config: &mut Config| {
            config.access.rules = Some("access.toml".to_owned());
            config.http.request_deadline = Duration::from_secs(1);
        };
        let mut servers = three_in(|| ruled(TEN_BYTES), change).await;
        steps(&servers[0], &[(WRITER, "PUT", "a", b"", 201)]).await;
        end(servers.split_off(1)).await;
        // If each had its turn, they would take longer than the client waits.
        let writes = (0..100).map(|_| ask(&servers[0], WRITER, "POST", "/v1/stream/chat/a", b"x"));
        let answers = join_all(writes).await;
        assert!(
            answers.iter().all(|(status, _)| matches!(status, 503 | 504)),
            "{answers:?}"
        );
        assert!(answers.iter().any(|(_, code)| code == "backpressure"), "{answers:?}");
        end(servers).await;
    });
}

#[test]
fn a_count_that_fails_makes_no_room() {
    let index = Arc::new(FaultyIndex::default());
    let environment = Environment {
        index: index.clone(),
        ..ruled(TEN_BYTES)
    };
    with_rules_in(environment, async |server: &Server| {
        steps(server, &[(WRITER, "PUT", "a", b"0123456789", 201)]).await;
        index.unreadable.set("chat", 0);
        steps(server, &[(WRITER, "POST", "a", b"x", 500)]).await;
        index.unreadable.clear();
        steps(server, &[(WRITER, "POST", "a", b"x", 429)]).await;
        // Without its stream, a request at the limit cannot be told from a retry.
        index.unreadable.set("unreadable", 0);
        steps(server, &[(WRITER, "PUT", "unreadable", b"x", 500)]).await;
    });
}
