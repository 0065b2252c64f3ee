//! `/v1/copy`: reads without effects, and imports with commit times and producers.

use bytes::Bytes;
use futures_util::future::{join, join_all};
use http::Response;
use net::rng::RngSource;
use node::config::Config;
use node::copy_api::{self, Capabilities, CopySource, Import, Page, ProducerInfo, Version};
use node::stream::{StreamName, group_of};
use node_testkit::cluster::{EDGE, TestCluster};
use serde_json::{Value, json};

use crate::access::{WRITER, ask, jwt, with_rules};
use crate::pages::fixture::{BINARY, JSON, timestamp, with_fixture};
use crate::server::{Server, TEXT, code, header, parsed, producer, with_config, with_server, within};

/// The page, its data and the snapshot.
async fn page(server: &Server, target: &str) -> (Page, Bytes, Bytes) {
    let response = server.call_at("GET", &format!("/v1/copy/{target}"), &[], b"").await;
    assert_eq!(response.status(), 200, "{target}: {:?}", response.body());
    Page::decode(response.body()).unwrap()
}

async fn post(server: &Server, path: &str, body: &[u8]) -> Response<Bytes> {
    server.call_at("POST", &format!("/v1/copy/{path}"), &[], body).await
}

/// An import at offset 0 of appends with these lengths.
fn frame(lens: &[usize], producers: &[ProducerInfo], data: &str) -> Bytes {
    let appends: Vec<_> = lens.iter().map(|len| [*len, 1]).collect();
    let head = json!({ "source": { "incarnation": 7 }, "offset": 0, "appends": appends, "producers": producers });
    copy_api::encode(&head, data.as_bytes())
}

/// Copies a stream in small pages, and sends each import twice.
async fn copy(server: &Server, from: &str, to: &str) {
    let state = page(server, &format!("{from}?max_bytes=0")).await.0.stream;
    let (mut offset, start) = (state.earliest_offset, state.earliest_offset.to_string());
    let headers = [("content-type", &*state.content_type), ("stream-start-offset", &*start)];
    assert_eq!(server.call("PUT", to, &headers, b"").await.status(), 201);
    while offset < state.tail_offset {
        let (page, data, _) = page(server, &format!("{from}?offset={offset}&max_bytes=5000&producers=")).await;
        offset += data.len() as u64;
        let is_last = offset == state.tail_offset;
        let import = Import {
            records_end: false,
            source: CopySource {
                cluster: None,
                incarnation: state.version.incarnation,
            },
            created_at_ms: state.writer.created_at_ms,
            offset: page.offset,
            appends: page.appends,
            producers: if is_last { page.producers.producers } else { Vec::new() },
            finish: is_last.then_some(page.stream.writer),
        };
        for _ in 0..2 {
            let response = post(server, to, &copy_api::encode(&import, &data)).await;
            assert_eq!(response.status(), 204, "{:?}", response.body());
        }
    }
}

/// Appends one byte.
async fn produce(server: &Server, path: &str, epoch: u64, seq: u64) -> u16 {
    let (epoch, seq) = (epoch.to_string(), seq.to_string());
    let headers = producer("p", &epoch, &seq);
    server.call("POST", path, &headers, b"x").await.status().as_u16()
}

#[test]
fn copies_of_tiered_and_trimmed_forks_keep_records_and_times_in_both_tiers() {
    with_fixture(
        |_| {},
        async |fixture| {
            let (mut rng, mut copies) = (RngSource::from_seed(1).stream("copy"), Vec::new());
            for content_type in [JSON, BINARY] {
                let mut model = fixture.aged_streams(content_type, &mut rng).await.remove(2);
                let path = format!("{}-copy", model.path);
                fixture.advance_clock(1000);
                copy(&fixture.server, &model.path, &path).await;
                model.path = path;
                fixture.append(&mut model, &["1"]).await;
                copies.push(model);
            }
            for _ in 0..2 {
                for model in &copies {
                    let (earliest, tail) = (model.earliest(), model.tail());
                    for (count, (start, time_ms)) in (1..).zip(model.records.iter().rev()).step_by(9) {
                        fixture.check(model, &format!("tail={count}"), *start, tail).await;
                        let since = format!("since={}", timestamp(time_ms.unwrap()));
                        fixture
                            .check(model, &since, model.start_since(time_ms.unwrap()), tail)
                            .await;
                    }
                    if model.is_json() {
                        let body = fixture.get(model, "envelope=true").await.into_body();
                        assert!(parsed(body) == model.envelopes(earliest, tail));
                    }
                }
                fixture.tier().await;
                fixture.restart(|_| {}).await;
            }
        },
    );
}

#[test]
fn a_copy_through_a_node_without_replicas_fences_writers_and_is_listed_as_current() {
    within(async {
        let cluster = TestCluster::with_edge(|_| {}).await;
        let server = cluster.node(EDGE);
        let headers = [TEXT[0], ("stream-idle-timeout", "600"), ("stream-seq", "5")];
        assert_eq!(server.call("PUT", "chat/a", &headers, b"x").await.status(), 201);
        assert_eq!(produce(server, "chat/a", 2, 0).await, 200);
        copy(server, "chat/a", "chat/b").await;
        let listed = async |field: &str| {
            let response = server.call_at("GET", "/chat/streams?versions=true", &[], b"").await;
            let listing: Value = serde_json::from_slice(response.body()).unwrap();
            [0, 1].map(|at| listing["streams"][at][field].clone())
        };
        for field in ["created_at_ms", "last_write_at_ms"] {
            let [source, copy] = listed(field).await;
            assert_eq!(source, copy, "{field}");
        }
        let head = server.call("HEAD", "chat/b", &[], b"").await;
        assert_eq!(header(head.headers(), "stream-idle-timeout"), "600");
        assert_eq!(
            header(head.headers(), "etag"),
            page(server, "chat/b").await.0.stream.etag
        );
        assert_eq!(
            server
                .call("POST", "chat/b", &[TEXT[0], headers[2]], b"x")
                .await
                .status(),
            409
        );
        for (epoch, seq, status) in [(1, 0, 403), (2, 0, 204), (2, 1, 200)] {
            assert_eq!(produce(server, "chat/b", epoch, seq).await, status);
            let [source, copy] = listed("version")
                .await
                .map(|it| serde_json::from_value::<Version>(it).unwrap());
            assert_eq!(copy.is_current_copy_of(&source), status != 200);
        }

        // Each query of a page is a round trip here, so appends and trims fall between them.
        server
            .call("PUT", "chat/busy", &[TEXT[0], ("stream-retention-bytes", "2")], b"")
            .await;
        let writing = async {
            for seq in 0..40 {
                assert_eq!(produce(cluster.node(1), "chat/busy", 0, seq).await, 200);
            }
        };
        let reading = async {
            for _ in 0..40 {
                let (page, data, _) = page(server, "chat/busy?offset=0&producers=").await;
                let produced = page.producers.producers.first().map_or(0, |producer| producer.seq + 1);
                assert_eq!(
                    [produced, page.offset + data.len() as u64],
                    [page.stream.tail_offset; 2]
                );
            }
        };
        join(writing, reading).await;
        cluster.end().await;
    });
}

#[test]
fn inherited_data_ages_from_the_creation_of_the_fork_in_its_copy_too() {
    with_fixture(
        |_| {},
        async |fixture| {
            let (server, mut source) = (&fixture.server, fixture.create("source", JSON).await);
            fixture.append(&mut source, &["1"]).await;
            fixture.advance_clock(100_000);
            let fork = fixture.fork(&source, "fork", 2).await;
            fixture.advance_clock(10_000);
            server
                .call_at("PATCH", "/chat", &[("stream-retention-age", "60")], b"")
                .await;
            for (from, to, data) in [(&source, "chat/a", ""), (&fork, "chat/b", "1\n")] {
                copy(server, &from.path, to).await;
                assert_eq!(page(server, to).await.1, data);
            }
            for (age, data) in [("20", "1\n"), ("5", "")] {
                server
                    .call("PATCH", "chat/b", &[("stream-retention-age", age)], b"")
                    .await;
                assert_eq!(page(server, "chat/b").await.1, data);
            }
        },
    );
}

#[test]
fn a_page_with_its_snapshot_renews_no_ttl() {
    with_fixture(
        |_| {},
        async |fixture| {
            let server = &fixture.server;
            server
                .call("PUT", "chat/a", &[TEXT[0], ("stream-ttl", "10")], b"abcd")
                .await;
            server
                .call_at("PUT", "/v1/snapshot/chat/a?offset=2", &[], b"state")
                .await;
            fixture.advance_clock(9000);
            for (query, data, snapshot) in [
                ("snapshot=true", "abcd", "state"),
                ("snapshot=true&max_bytes=0", "", "state"),
                ("max_bytes=1", "abcd", ""),
                ("offset=1&before=3", "bc", ""),
                ("offset=9&before=3", "", ""),
            ] {
                let found = page(server, &format!("chat/a?{query}")).await;
                assert_eq!(
                    (found.1, found.2),
                    (Bytes::from(data), Bytes::from(snapshot)),
                    "{query}"
                );
            }
            fixture.advance_clock(2000);
            assert_eq!(
                code(&server.call_at("GET", "/v1/copy/chat/a", &[], b"").await),
                "stream_not_found"
            );
        },
    );
}

#[test]
fn many_appends_and_producers_are_paged() {
    with_server(async |server| {
        let producer = |number: u64| ProducerInfo {
            id: format!("p {number}"),
            epoch: number,
            seq: 1,
            next_offset: 1,
            closed: false,
            transient: (number > 100).then_some([0; 7]),
        };
        let (producers, count): (Vec<_>, _) = ((0..1500).map(producer).collect(), copy_api::PAGE_APPENDS_MAX);
        server.create("chat/a").await;
        for some in producers.chunks(copy_api::PAGE_PRODUCERS_MAX) {
            let body = frame(&vec![1; count], some, &"x".repeat(count));
            assert_eq!(post(server, "chat/a", &body).await.status(), 204);
        }
        server.append("chat/a", b"y").await;
        let (first, ..) = page(server, "chat/a?producers=").await;
        let cursor = first.producers.next.unwrap();
        let (second, ..) = page(server, &format!("chat/a?offset={count}&producers={cursor}")).await;
        assert_eq!(
            (first.appends.len(), second.appends.len(), second.producers.next),
            (count, 1, None)
        );
        let mut found = [first.producers.producers, second.producers.producers].concat();
        found.sort_by_key(|producer| producer.epoch);
        assert_eq!(found, producers);
    });
}

#[test]
fn a_listing_is_complete_if_one_group_has_far_more_than_its_share() {
    with_server(async |server| {
        let groups = server.node.groups().count();
        let is_in_first = |name: &str| group_of(&StreamName::from_parts("chat", name), groups).0 == 0;
        let names = (10_000..).map(|number| number.to_string());
        let names: Vec<_> = names
            .filter(|name| is_in_first(name) || name.ends_with("00"))
            .take(130)
            .collect();
        for name in &names {
            server.create(&format!("chat/{name}")).await;
        }
        for limit in [1, 100, 129, 130] {
            let response = server
                .call_at("GET", &format!("/chat/streams?limit={limit}"), &[], b"")
                .await;
            let listing: Value = serde_json::from_slice(response.body()).unwrap();
            let listed = listing["streams"].as_array().unwrap().iter();
            let listed: Vec<_> = listed.map(|stream| stream["stream_id"].as_str().unwrap()).collect();
            assert_eq!(listed, names[..limit]);
            assert_eq!(listing["has_more"], limit < names.len());
        }
    });
}

#[test]
fn invalid_requests_change_nothing_and_the_longest_append_fits() {
    let small = |config: &mut Config| config.http.max_body = 1024;
    with_config(small, async |server| {
        server.call("PUT", "chat/a", &[("content-type", JSON)], b"").await;
        let long = |len: usize| frame(&[len], &[], &format!("{}\n", "1".repeat(len - 1)));
        for (body, expected) in [
            (Bytes::new(), "bad_import"),
            ("{}\n".into(), "bad_import"),
            (frame(&[3], &[], "1\n"), "bad_import"),
            (frame(&[0, 2], &[], "1\n"), "bad_import"),
            (frame(&[1, 2], &[], "12\n"), "bad_import"),
            (frame(&[3], &[], "1\r\n"), "invalid_json"),
            (long(1026), "body_too_large"),
            (
                "{\"source\":{\"incarnation\":7},\"offset\":1}\n".into(),
                "precondition_failed",
            ),
        ] {
            assert_eq!(code(&post(server, "chat/a", &body).await), expected, "{body:?}");
        }
        assert_eq!(code(&post(server, "chat/b", &long(2)).await), "stream_not_found");
        assert_eq!(code(&post(server, "__ds/keys", &long(2)).await), "bad_path");
        for (method, body) in [("GET", Bytes::new()), ("POST", long(2))] {
            let other = [("stream-incarnation", "4503599627370496")];
            assert_eq!(
                code(&server.call_at(method, "/v1/copy/chat/a", &other, &body).await),
                "incarnation_mismatch"
            );
        }
        for query in ["offset=-1", "before=", "max_bytes=1k", "producers=*", "snapshot=1"] {
            let response = server
                .call_at("GET", &format!("/v1/copy/chat/a?{query}"), &[], b"")
                .await;
            assert_eq!(code(&response), "bad_query", "{query}");
        }
        assert_eq!(page(server, "chat/a").await.0.stream.version.origin, None);
        // A message of 1,024 bytes is stored with a line feed.
        assert_eq!(post(server, "chat/a", &long(1025)).await.status(), 204);
    });
}

async fn capabilities(server: &Server, headers: &[(&str, &str)]) -> Capabilities {
    serde_json::from_slice(server.call_at("GET", "/v1/copy", headers, b"").await.body()).unwrap()
}

#[test]
fn a_page_needs_read_and_an_import_needs_operate_and_append() {
    with_rules("", async |server: &Server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"").await.0, 201);
        for (scope, get, post) in [
            ("read:=chat/a", 200, 403),
            ("read append create delete", 200, 403),
            ("read:other append:other operate", 403, 403),
            ("read:other append:chat operate", 403, 204),
        ] {
            let (token, path) = (jwt("ann", scope), "/v1/copy/chat/a");
            assert_eq!(ask(server, &token, "GET", path, b"").await.0, get, "{scope}");
            assert_eq!(
                ask(server, &token, "POST", path, &frame(&[1], &[], "x")).await.0,
                post,
                "{scope}"
            );
            let found = capabilities(server, &[("authorization", &format!("Bearer {token}"))]).await;
            assert_eq!(
                (found.is_upgraded, found.is_permitted),
                (true, scope.contains("operate"))
            );
        }
    });
}

#[test]
fn pages_of_many_tiered_streams_share_object_reads_and_other_reads_fetch_no_more() {
    with_fixture(
        |_| {},
        async |fixture| {
            let text = |number: u64| format!("{number} ").repeat(number as usize + 1);
            for number in 0..200 {
                fixture
                    .server
                    .call("PUT", &format!("chat/{number}"), &TEXT, text(number).as_bytes())
                    .await;
            }
            fixture.tier().await;
            fixture.restart(|_| {}).await;
            let (server, store) = (&fixture.server, fixture.server.node.service().cold.as_ref().unwrap());
            assert_eq!(server.read("chat/1").await, text(1));
            assert_eq!(store.traffic().now().get_bytes, text(1).len() as u64);

            let read = async |number: u64| assert_eq!(page(server, &format!("chat/{number}")).await.1, text(number));
            for first in 0..25 {
                join_all((first..200).step_by(25).map(|number| read(number * 7 % 200))).await;
            }
            let keys = fixture.backend().list("", None, usize::MAX).await.unwrap();
            let objects = keys.iter().filter(|key| key.contains("/group-")).count() as u64;
            assert!(objects < 20);
            assert_eq!(fixture.object_reads().await, 1 + objects);
            // An erasure relies on this.
            store.clear_caches().await.unwrap();
            assert_eq!(store.cached_bytes(), 0);
        },
    );
}
