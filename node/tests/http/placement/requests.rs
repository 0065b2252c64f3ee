//! Every node gives the same responses, whether or not it has the replica.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::Response;
use node::{
    config::{ColdBackend, Config, NodeRole, WriteRouting},
    ids::{GroupId, NodeId},
    server::Environment,
};
use node_testkit::cluster::{self, GROUPS, TestCluster, admin, assign_role, stream_in};
use node_testkit::time::until;
use serde_json::{Value, json};
use storage::memory::MemoryColdStore;

use crate::{
    access::{WRITER, ask, ruled},
    server::{Server, TEXT, code, environment, header, producer, within},
};

type Headers<'a> = &'a [(&'a str, &'a str)];

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// The edge node of [`spread`]. Each of the five storage nodes lacks at least one group.
const EDGE: u64 = 6;

fn spread(config: &mut Config) {
    assign_role(config, EDGE, NodeRole::Edge);
}

/// Sends a request that must get this status.
async fn expect(
    server: &Server,
    status: u16,
    method: &str,
    path: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> Response<Bytes> {
    let response = server.call_at(method, path, headers, body).await;
    let node = server.node.member_id();
    assert_eq!(response.status(), status, "{method} {path} on {node}: {response:?}");
    response
}

/// Sends a request to every node, and returns the response, on which all must agree.
async fn agreed(cluster: &TestCluster, status: u16, method: &str, path: &str, headers: Headers<'_>) -> Response<Bytes> {
    let mut first: Option<Response<Bytes>> = None;
    for server in cluster.servers() {
        let mut response = expect(server, status, method, path, headers, b"").await;
        // These depend on the time of the request.
        for name in ["date", "stream-cursor"] {
            response.headers_mut().remove(name);
        }
        let Some(first) = &first else {
            first = Some(response);
            continue;
        };
        let node = server.node.member_id();
        assert_eq!(response.headers(), first.headers(), "{method} {path} on {node}");
        assert!(response.body() == first.body(), "{method} {path} on {node}");
    }
    first.expect("a node")
}

async fn agreed_body(cluster: &TestCluster, path: &str) -> Bytes {
    agreed(cluster, 200, "GET", path, &[]).await.into_body()
}

async fn agreed_json(cluster: &TestCluster, path: &str) -> Value {
    serde_json::from_slice(&agreed_body(cluster, path).await).expect("JSON")
}

fn url_in(group: GroupId, prefix: &str) -> String {
    format!("/v1/stream/{}", stream_in(group, prefix))
}

#[test]
fn streams_are_the_same_on_every_node() {
    within(async {
        let cluster = TestCluster::start(EDGE, spread).await;
        for group in GroupId::all(GROUPS) {
            let holders = cluster.holders(group);
            assert!(holders.len() == 3 && !holders.contains(&EDGE), "{holders:?}");
        }
        for group in GroupId::all(GROUPS) {
            let outsider = cluster.node(cluster.outsider(group).await);
            let writer = [outsider, cluster.node(EDGE)][group.index() % 2];
            check_text(&cluster, writer, &url_in(group, "text")).await;
            check_messages(&cluster, writer, &url_in(group, "json")).await;
            check_snapshots(&cluster, writer, &stream_in(group, "docs/state")).await;
        }
        check_large_stream(&cluster).await;
        check_expiry(&cluster).await;
        cluster.end().await;
    });
}

async fn check_text(cluster: &TestCluster, writer: &Server, url: &str) {
    agreed(cluster, 404, "GET", url, &[]).await;
    expect(writer, 404, "POST", url, &TEXT, b"x").await;
    let created = expect(writer, 201, "PUT", url, &TEXT, b"one ").await;
    expect(writer, 200, "PUT", url, &TEXT, b"").await;
    expect(writer, 409, "PUT", url, &JSON, b"").await;
    expect(writer, 409, "POST", url, &JSON, b"not JSON").await;
    let produced = producer("p", "0", "0");
    expect(writer, 200, "POST", url, &produced, b"two ").await;
    expect(writer, 204, "POST", url, &produced, b"two ").await;
    let outdated = [TEXT[0], ("if-match", header(created.headers(), "etag"))];
    expect(writer, 412, "POST", url, &outdated, b"x").await;
    expect(writer, 204, "POST", url, &TEXT, b"three").await;

    for (query, expected) in [
        ("", "one two three"),
        ("offset=4", "two three"),
        ("offset=13", ""),
        ("offset=now", ""),
        ("offset=4", "two three"),
        ("offset=4&live=long-poll", "two three"),
        ("tail=2", "two three"),
        ("tail=1&before=8", "two "),
        ("since=2020-01-01T00:00:00Z", "one two three"),
        ("since=2100-01-01T00:00:00Z", ""),
        ("max_bytes=4", "one "),
        ("consistency=local", "one two three"),
    ] {
        assert_eq!(
            agreed_body(cluster, &format!("{url}?{query}")).await,
            expected,
            "{query}"
        );
    }
    agreed(cluster, 400, "GET", &format!("{url}?offset=99"), &[]).await;
    agreed(cluster, 200, "HEAD", &format!("{url}?since=2020-01-01T00:00:00Z"), &[]).await;
    let whole = agreed(cluster, 200, "GET", url, &[]).await;
    let unchanged = [("if-none-match", header(whole.headers(), "etag"))];
    agreed(cluster, 304, "GET", url, &unchanged).await;

    expect(writer, 204, "POST", url, &[("stream-closed", "true")], b"").await;
    let closed = agreed(cluster, 200, "HEAD", url, &[]).await;
    assert_eq!(header(closed.headers(), "stream-closed"), "true");
    expect(writer, 409, "POST", url, &TEXT, b"x").await;
    expect(writer, 204, "DELETE", url, &[], b"").await;
    agreed(cluster, 404, "HEAD", url, &[]).await;

    expect(writer, 204, "POST", url, &[TEXT[0], ("stream-create", "true")], b"new").await;
    assert_eq!(agreed_body(cluster, url).await, "new");
    let former = [("stream-incarnation", header(created.headers(), "stream-incarnation"))];
    agreed(cluster, 412, "GET", url, &former).await;
}

async fn check_messages(cluster: &TestCluster, writer: &Server, url: &str) {
    expect(writer, 201, "PUT", url, &JSON, b"[1,2]").await;
    expect(writer, 400, "POST", url, &JSON, b"not JSON").await;
    expect(writer, 204, "POST", url, &JSON, b"[3,4,5]").await;
    assert_eq!(agreed_json(cluster, url).await, json!([1, 2, 3, 4, 5]));
    assert_eq!(
        agreed_json(cluster, &format!("{url}?tail=4")).await,
        json!([2, 3, 4, 5])
    );
    assert_eq!(agreed_json(cluster, &format!("{url}?max_bytes=1")).await, json!([1]));
    let envelopes = agreed_json(cluster, &format!("{url}?envelope=true&tail=4")).await;
    assert_eq!(envelopes.as_array().map(Vec::len), Some(4), "{envelopes}");
    agreed(cluster, 400, "GET", &format!("{url}?offset=1"), &[]).await;
}

async fn check_snapshots(cluster: &TestCluster, writer: &Server, path: &str) {
    let url = format!("/{path}");
    expect(writer, 201, "PUT", &format!("/v1/stream/{path}"), &TEXT, b"abc").await;
    expect(writer, 204, "POST", &url, &TEXT, b"de").await;
    expect(writer, 204, "POST", &url, &TEXT, b"f").await;
    agreed(cluster, 404, "GET", &format!("{url}/snapshot"), &[]).await;
    expect(writer, 409, "PUT", &format!("{url}/retention/3"), &[], b"").await;
    expect(writer, 409, "PUT", &format!("{url}/snapshot/9"), &TEXT, b"blob").await;
    // More than one piece.
    let blob = pattern(600 << 10);
    expect(writer, 204, "PUT", &format!("{url}/snapshot/3"), &TEXT, &blob).await;
    agreed(cluster, 307, "GET", &format!("{url}/snapshot"), &[]).await;
    assert!(agreed_body(cluster, &format!("{url}/snapshot/3")).await == blob);
    assert!(agreed_body(cluster, &format!("{url}?offset=snapshot")).await == blob);
    let bootstrap = agreed_body(cluster, &format!("{url}/bootstrap")).await;
    let rest = String::from_utf8_lossy(&bootstrap[blob.len()..]);
    assert!(rest.contains("\r\nde\r\n") && rest.contains("\r\nf\r\n"), "{rest}");
    expect(writer, 409, "DELETE", &format!("{url}/snapshot/3"), &[], b"").await;

    expect(writer, 204, "PUT", &format!("{url}/retention/3"), &[], b"").await;
    agreed(cluster, 410, "GET", &format!("{url}?offset=0"), &[]).await;
    agreed(cluster, 410, "GET", &url, &[]).await;
    assert_eq!(agreed_body(cluster, &format!("{url}?offset=3")).await, "def");
    expect(writer, 204, "PATCH", &url, &[("stream-retention-age", "3600")], b"").await;
    let metadata = agreed(cluster, 200, "HEAD", &url, &[]).await;
    assert_eq!(header(metadata.headers(), "stream-retention-age"), "3600");
}

/// Text in which a piece at the wrong offset shows.
fn pattern(length: usize) -> Vec<u8> {
    let numbers = (0_u32..).flat_map(|number| format!("{number} ").into_bytes());
    numbers.take(length).collect()
}

async fn check_large_stream(cluster: &TestCluster) {
    let (edge, url) = (cluster.node(EDGE), "/v1/stream/large");
    let data = pattern(1 << 20);
    expect(edge, 201, "PUT", url, &TEXT, b"").await;
    for append in data.chunks(100_000) {
        expect(edge, 204, "POST", url, &TEXT, append).await;
    }
    assert!(agreed_body(cluster, url).await == data);
    assert!(agreed_body(cluster, &format!("{url}?offset=300001")).await == data[300_001..]);
    assert!(agreed_body(cluster, &format!("{url}?tail=5")).await == data[600_000..]);
}

async fn check_expiry(cluster: &TestCluster) {
    let edge = cluster.node(EDGE);
    let (read, idle) = ("/v1/stream/read", "/v1/stream/idle");
    expect(edge, 201, "PUT", read, &[TEXT[0], ("stream-ttl", "3")], b"x").await;
    expect(edge, 201, "PUT", idle, &[TEXT[0], ("stream-ttl", "4")], b"x").await;
    until("the idle stream expires", async || {
        // Renews the TTL, which is shorter than that of the idle stream.
        expect(edge, 200, "GET", read, &[], b"").await;
        edge.call_at("HEAD", idle, &[], b"").await.status() == 404
    })
    .await;
    agreed(cluster, 200, "HEAD", read, &[]).await;
    agreed(cluster, 404, "GET", idle, &[]).await;
}

#[test]
fn requests_that_span_groups_are_the_same_on_every_node() {
    within(async {
        let cluster = TestCluster::start(EDGE, spread).await;
        check_buckets(&cluster).await;
        check_forks(&cluster).await;
        cluster.end().await;
    });
}

async fn check_buckets(cluster: &TestCluster) {
    let edge = cluster.node(EDGE);
    let outsider = cluster.node(cluster.outsider(GroupId(0)).await);
    let mut paths: Vec<_> = GroupId::all(GROUPS).map(|group| stream_in(group, "rooms/r")).collect();
    paths.sort();
    let first = format!("/{}", paths[0]);
    agreed(cluster, 404, "GET", "/rooms", &[]).await;
    expect(edge, 404, "PUT", &first, &TEXT, b"").await;
    expect(outsider, 201, "PUT", "/rooms", &[("stream-retention-age", "1000")], b"").await;
    expect(edge, 409, "PUT", "/rooms", &[], b"").await;
    for path in &paths {
        expect(edge, 201, "PUT", &format!("/{path}"), &TEXT, b"hello").await;
    }
    assert_eq!(agreed_json(cluster, "/rooms").await["streams"], GROUPS);
    let buckets = agreed_json(cluster, "/cluster/buckets?prefix=r").await;
    assert_eq!(buckets["buckets"], json!([{ "bucket_id": "rooms", "streams": GROUPS }]));
    // The roster is stored in `__ds`.
    let reserved = agreed_json(cluster, "/cluster/buckets?prefix=__").await;
    assert_eq!(reserved["buckets"], json!([]));

    let names: Vec<_> = paths.iter().map(|path| &path["rooms/".len()..]).collect();
    for (query, expected) in [
        (String::new(), &names[..]),
        ("consistency=local".to_owned(), &names[..]),
        ("limit=2".to_owned(), &names[..2]),
        (format!("after={}", names[1]), &names[2..]),
        ("prefix=x".to_owned(), &[]),
    ] {
        let page = agreed_json(cluster, &format!("/rooms/streams?{query}")).await;
        let streams = page["streams"].as_array().expect("streams").iter();
        let listed: Vec<_> = streams.filter_map(|stream| stream["stream_id"].as_str()).collect();
        assert_eq!(listed, expected, "{query}");
    }

    // The edge node has used the bucket: it must not apply the former policy, or accept a stream after the deletion.
    expect(
        outsider,
        204,
        "PATCH",
        "/rooms",
        &[("stream-retention-age", "2000")],
        b"",
    )
    .await;
    expect(edge, 201, "PUT", "/rooms/later", &TEXT, b"").await;
    let later = agreed(cluster, 200, "HEAD", "/rooms/later", &[]).await;
    assert_eq!(header(later.headers(), "stream-retention-age"), "2000");
    expect(edge, 204, "DELETE", "/rooms/later", &[], b"").await;
    for path in &paths {
        expect(edge, 409, "DELETE", "/rooms", &[], b"").await;
        expect(edge, 204, "DELETE", &format!("/{path}"), &[], b"").await;
    }
    expect(outsider, 204, "DELETE", "/rooms", &[], b"").await;
    for path in &paths {
        expect(edge, 404, "PUT", &format!("/{path}"), &TEXT, b"").await;
    }
    agreed(cluster, 404, "GET", "/rooms/streams", &[]).await;
    expect(outsider, 201, "PUT", "/rooms", &[], b"").await;
    expect(edge, 201, "PUT", &first, &TEXT, b"").await;
}

/// A chain of forks through all groups.
async fn check_forks(cluster: &TestCluster) {
    let edge = cluster.node(EDGE);
    let chain: Vec<_> = GroupId::all(GROUPS).map(|group| url_in(group, "fork")).collect();
    let missing = [("stream-forked-from", chain[0].as_str())];
    let rejected = expect(edge, 404, "PUT", &chain[1], &missing, b"").await;
    assert_eq!(code(&rejected), "fork_source_not_found");
    expect(edge, 201, "PUT", &chain[0], &TEXT, b"0").await;
    for (group, pair) in GroupId::all(GROUPS).zip(chain.windows(2)) {
        let without_source = cluster.node(cluster.outsider(group).await);
        let headers = [TEXT[0], ("stream-forked-from", &pair[0])];
        let own = (group.0 + 1).to_string();
        expect(without_source, 201, "PUT", &pair[1], &headers, own.as_bytes()).await;
        expect(edge, 200, "PUT", &pair[1], &headers, b"").await;
        expect(edge, 204, "POST", &pair[0], &TEXT, b"xy").await;
    }
    let partial = [
        ("stream-forked-from", chain[1].as_str()),
        ("stream-fork-offset", "00000000000000000002"),
        ("stream-fork-sub-offset", "1"),
    ];
    expect(edge, 201, "PUT", "/v1/stream/partial", &partial, b"").await;
    assert_eq!(agreed_body(cluster, "/v1/stream/partial").await, "01x");
    expect(edge, 204, "DELETE", "/v1/stream/partial", &[], b"").await;

    let (last, sources) = chain.split_last().expect("a chain");
    for source in sources {
        expect(edge, 204, "DELETE", source, &[], b"").await;
        agreed(cluster, 410, "GET", source, &[]).await;
    }
    assert_eq!(agreed_body(cluster, last).await, "0123");
    assert_eq!(agreed_body(cluster, &format!("{last}?tail=3")).await, "123");
    expect(edge, 204, "DELETE", last, &[], b"").await;
    until("the sources are released", async || {
        edge.call_at("HEAD", &chain[0], &[], b"").await.status() == 404
    })
    .await;
}

#[test]
fn a_quota_counts_the_streams_of_groups_that_are_elsewhere() {
    within(async {
        let rules = "[[bucket]]\nname = \"quad\"\nstreams = 4\n[[bucket]]\nname = \"small\"\nstored = \"8B\"\n";
        let change = |config: &mut Config| {
            spread(config);
            config.access.rules = Some("access.toml".to_owned());
        };
        let cluster = TestCluster::start_in(EDGE, || ruled(rules), change).await;
        for (bucket, body) in [("quad", &b""[..]), ("small", b"ab")] {
            for group in GroupId::all(GROUPS) {
                let url = url_in(group, &format!("{bucket}/s"));
                assert_eq!(ask(cluster.node(EDGE), WRITER, "PUT", &url, body).await.0, 201);
            }
            for server in cluster.servers() {
                // A node's first count uses its replicas as they are, so they must have caught up.
                for group in GroupId::all(GROUPS) {
                    let url = url_in(group, &format!("{bucket}/s"));
                    assert_eq!(ask(server, WRITER, "GET", &url, b"").await.0, 200);
                }
                let rejected = ask(server, WRITER, "PUT", &format!("/{bucket}/more"), body).await;
                assert_eq!(rejected, (429, "quota_exceeded".to_owned()), "{bucket}");
            }
        }
        cluster.end().await;
    });
}

#[test]
fn an_edge_node_redirects_writes_to_the_leader() {
    within(async {
        let cluster = TestCluster::with_edge(|config| config.http.write_routing = WriteRouting::Redirect).await;
        for group in GroupId::all(GROUPS) {
            let url = url_in(group, "s");
            until("the edge node names the leader", async || {
                let leader = cluster.node(cluster.leader(group).await).node.address();
                let redirect = expect(cluster.node(cluster::EDGE), 307, "POST", &url, &TEXT, b"x").await;
                header(redirect.headers(), "location") == format!("http://{leader}{url}")
            })
            .await;
        }
        cluster.end().await;
    });
}

#[test]
fn an_edge_node_without_an_object_store_serves_cold_data() {
    within(async {
        let store = Arc::new(MemoryColdStore::new());
        let shared = move || Environment {
            cold: Some(store.clone()),
            ..environment()
        };
        let change = |config: &mut Config| {
            spread(config);
            config.cache.tail = 0;
            if config.server.node_id != NodeId(EDGE) {
                config.cold.backend = ColdBackend::S3;
                config.s3.bucket = Some("streams".to_owned());
                config.cold.hot_age = Duration::from_millis(100);
                config.cold.every = Duration::from_millis(50);
                config.cold.reference = 256 << 10;
            }
        };
        let cluster = TestCluster::start_in(EDGE, shared, change).await;
        let data = pattern(400 << 10);
        let urls: Vec<_> = GroupId::all(GROUPS).map(|group| url_in(group, "cold")).collect();
        for url in &urls {
            expect(cluster.node(EDGE), 201, "PUT", url, &TEXT, &data[..1000]).await;
            // Large enough to be uploaded directly.
            expect(cluster.node(EDGE), 204, "POST", url, &TEXT, &data[1000..]).await;
        }
        for number in 1..EDGE {
            until("all data is tiered", async || {
                let (_, stats) = admin(cluster.node(number), "GET", "hot-cold-stats", &Value::Null).await;
                let total = |name: &str| stats["total"][name].as_u64().expect("a number");
                // The roster is never tiered.
                total("cold_bytes") > 0 && total("cold_bytes") % data.len() as u64 == 0
            })
            .await;
        }
        for url in &urls {
            assert!(agreed_body(&cluster, url).await == data);
            assert!(agreed_body(&cluster, &format!("{url}?tail=1")).await == data[1000..]);
        }
        cluster.end().await;
    });
}
