//! `POST /v1/append`.

use std::time::Duration;

use http::Request;
use net::{rt::Instant, serve::Client};
use node::{
    config::{Config, WriteRouting},
    ids::GroupId,
};
use node_testkit::cluster::{EDGE, GROUPS, TestCluster, stream_in};
use serde_json::{Value, json};

use crate::access::{WRITER, jwt, with_rules};
use crate::server::{Server, TEXT, code, environment, header, positions, producer, with_config, with_server, within};
use crate::three_nodes::{configs, end};

fn request(items: Value) -> Vec<u8> {
    json!({"headers": {"content-type": "text/plain"}, "items": items})
        .to_string()
        .into_bytes()
}

/// The results, in the order of their arrival.
async fn send(server: &Server, query: &str, headers: &[(&str, &str)], items: Value) -> Vec<Value> {
    let response = server
        .call_at("POST", &format!("/v1/append{query}"), headers, &request(items))
        .await;
    assert_eq!(
        header(response.headers(), "content-type"),
        "application/x-ndjson",
        "{response:?}"
    );
    let lines = str::from_utf8(response.body()).unwrap().lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The error code or else the status of each item.
fn outcomes(mut results: Vec<Value>) -> Vec<String> {
    results.sort_by_key(|result| result["index"].as_u64());
    let outcome = |result: &Value| {
        result["error"]["code"]
            .as_str()
            .map_or(result["status"].to_string(), str::to_owned)
    };
    results.iter().map(outcome).collect()
}

#[test]
fn an_item_has_the_result_of_the_single_request() {
    let producer = |epoch, seq| producer("p", epoch, seq).to_vec();
    let steps = [
        ("POST", TEXT.to_vec(), "missing"),
        ("PUT", vec![TEXT[0], ("stream-idle-timeout", "60")], ""),
        ("POST", vec![("stream-claim", "true"), ("stream-seq", "1")], ""),
        ("POST", producer("1", "0"), "é\n"),
        ("POST", producer("1", "0"), "duplicate"),
        ("POST", producer("0", "0"), "fenced"),
        ("POST", vec![TEXT[0], ("stream-seq", "0")], "late"),
        ("POST", vec![("content-type", "application/json")], "1"),
        ("POST", TEXT.to_vec(), ""),
        ("POST", vec![("stream-keep-alive", "true")], ""),
        (
            "POST",
            vec![("stream-closed", "true"), ("stream-close-reason", "failed")],
            "",
        ),
        ("POST", TEXT.to_vec(), "closed"),
        ("DELETE", vec![], ""),
    ];
    with_server(async |server| {
        let items = steps.iter().map(|(method, headers, body)| {
            let headers: Value = headers.iter().copied().collect();
            json!({"stream": "a b/100%?", "method": method, "headers": headers, "body": body})
        });
        let results = send(server, "", &[], items.collect()).await;
        assert_eq!(results.len(), steps.len());
        for ((method, headers, body), result) in steps.iter().zip(results) {
            let single = server.call(method, "single", headers, body.as_bytes()).await;
            let error: Value = serde_json::from_slice(single.body()).unwrap_or_default();
            assert_eq!(result["status"], single.status().as_u16(), "{result}");
            assert_eq!(result["error"], error["error"]);
            for (name, value) in single.headers() {
                match name.as_str() {
                    name @ ("etag" | "stream-incarnation") => assert!(result["headers"][name].is_string()),
                    name if name.starts_with("stream-") || name.starts_with("producer-") => {
                        assert_eq!(positions(result["headers"][name].as_str().unwrap()), positions(value));
                    }
                    _ => {}
                }
            }
        }
    });
}

#[test]
fn an_edge_node_forwards_items_and_keeps_the_order_within_each_stream() {
    within(async {
        let cluster = TestCluster::with_edge(|config| config.http.write_routing = WriteRouting::Redirect).await;
        let paths: Vec<_> = GroupId::all(GROUPS).map(|group| stream_in(group, "s")).collect();
        let round = |(method, bucket, body)| {
            let item = move |path| json!({"stream": format!("{bucket}{path}"), "method": method, "body": body});
            paths.iter().map(item)
        };
        let rounds = [("PUT", "", "a"), ("POST", "_default/", "b"), ("POST", "", "c")];
        let items = rounds.into_iter().flat_map(round).collect();
        for result in send(cluster.node(EDGE), "", &[], items).await {
            let offset = result["headers"]["stream-next-offset"].as_str();
            assert!(offset.is_some_and(|offset| offset.contains('~')), "{result}");
        }
        for path in &paths {
            assert_eq!(cluster.node(1).read(path).await, "abc");
        }
        cluster.end().await;
    });
}

#[test]
fn a_group_without_a_quorum_delays_no_other_stream() {
    within(async {
        let mut cluster = TestCluster::start(4, |_| {}).await;
        let (mut lost, mut intact) = (String::new(), String::new());
        for group in GroupId::all(GROUPS) {
            let is_lost = cluster.voters(group).await.is_superset(&[3, 4].into());
            let path = if is_lost { &mut lost } else { &mut intact };
            *path = stream_in(group, "chat/s");
            cluster.node(1).create(path).await;
        }
        cluster.stop(3).await;
        cluster.stop(4).await;
        cluster.node(1).append(&intact, b"x").await;
        let items = [&lost, &lost, &intact, &intact].map(|path| json!({"stream": path, "body": "x"}));
        let began = Instant::now();
        let results = send(cluster.node(1), "?wait_ms=100", &[], json!(items)).await;
        assert!(began.elapsed() < Duration::from_millis(200), "in virtual time");
        assert_eq!(results.len(), 4);
        for result in results {
            match result["index"].as_u64().unwrap() {
                0 | 1 => assert!(
                    result["error"]["pending"] == true || result["status"] == 503,
                    "{result}"
                ),
                _ => assert_eq!(result["status"], 204),
            }
        }
        cluster.end().await;
    });
}

#[test]
fn an_unfinished_item_is_reported_last_and_as_unknown() {
    with_server(async |server| {
        server.create("a").await;
        // It waits for its predecessor.
        let early = json!({"producer-id": "p", "producer-epoch": "0", "producer-seq": "1"});
        let items = json!([{"stream": "a", "headers": early, "body": "x"}, {"stream": "b", "method": "PUT"}]);
        let results = send(server, "?wait_ms=100", &[], items).await;
        assert_eq!(results[1]["error"]["pending"], true);
        assert_eq!(outcomes(results), ["outcome_unknown", "201"]);
    });
}

#[test]
fn quick_results_are_sent_whole_and_a_slow_item_does_not_hold_them_back() {
    with_server(async |server| {
        server.create("a").await;
        let post = |items| {
            let uri = format!("http://{}/v1/append", server.node.address());
            Request::post(uri).body(request(items).into()).unwrap()
        };
        let quick = json!({"stream": "a", "body": "x"});
        let whole = server.send(post(json!([quick, quick]))).await;
        assert_eq!(
            header(whole.headers(), "content-length"),
            whole.body().len().to_string()
        );

        let producer = |seq| json!({"producer-id": "p", "producer-epoch": "0", "producer-seq": seq});
        let early = json!({"stream": "a", "headers": producer("1"), "body": "z"});
        let (client, timeout) = (Client::default(), Duration::from_secs(20));
        let items = json!([early, {"stream": "b", "method": "PUT"}]);
        let mut response = client.open(post(items), timeout).await.unwrap();
        let mut next = async || {
            let line = response.body_mut().next(timeout).await.unwrap().expect("a line");
            outcomes(vec![serde_json::from_slice(&line).unwrap()])
        };
        assert_eq!(next().await, ["201"]);
        // The early append is still waiting, and so is stored after this one.
        let first = json!([{"stream": "a", "headers": producer("0"), "body": "y"}]);
        assert_eq!(outcomes(send(server, "", &[], first).await), ["200"]);
        assert_eq!(next().await, ["200"]);
        assert_eq!(server.read("a").await, "xxyz");
    });
}

#[test]
fn permissions_quotas_and_rate_limits_apply_to_each_item() {
    let rules = "[[bucket]]\nname = \"chat\"\nstored = \"10B\"\n[[bucket]]\nname = \"slow\"\nrequests_per_second = 2\n";
    with_rules(rules, async |server: &Server| {
        let items = json!([
            {"stream": "chat/ann", "method": "PUT", "body": "0123456789"},
            {"stream": "chat/bob", "method": "PUT"},
            {"stream": "chat/ann", "body": "x"},
            {"stream": "chat/ann", "method": "DELETE"},
            {"stream": "chat/bob", "method": "PUT", "headers": {"authorization": format!("Bearer {WRITER}")}},
            {"stream": "chat/ann-2", "method": "PUT", "headers": {"stream-forked-from": "/v1/stream/chat/bob"}},
        ]);
        for headers in [&[][..], &[("authorization", "Bearer wrong")]] {
            let response = server
                .call_at("POST", "/v1/append", headers, &request(items.clone()))
                .await;
            assert_eq!(code(&response), "unauthorized");
        }
        let ann = format!("Bearer {}", jwt("ann", "create:chat/ann append:chat/ann create:slow"));
        let ann = [("authorization", &*ann)];
        let expected = [
            "201",
            "forbidden",
            "quota_exceeded",
            "forbidden",
            "bad_header",
            "forbidden",
        ];
        assert_eq!(outcomes(send(server, "", &ann, items).await), expected);

        // The official producers would take a 403 for a stale epoch.
        let producer = json!({"producer-id": "p", "producer-epoch": "0", "producer-seq": "0"});
        let items = json!([{"stream": "chat/bob", "headers": producer, "body": "x"}]);
        assert_eq!(outcomes(send(server, "", &ann, items).await), ["insufficient_scope"]);

        let items = (0..50).map(|number| json!({"stream": format!("slow/{number}"), "method": "PUT"}));
        let mut found = outcomes(send(server, "", &ann, items.collect()).await);
        found.dedup();
        assert_eq!(found, ["201", "rate_limited"]);
    });
}

#[test]
fn a_rejected_request_stores_nothing_and_the_largest_one_fits() {
    let small = |config: &mut Config| (config.http.max_inflight, config.http.max_body) = (1 << 20, 1 << 19);
    with_config(small, async |server| {
        server.create("a").await;
        let items = |count, len| json!(vec![json!({"stream": "a", "body": "x".repeat(len)}); count]);
        for (query, items, expected) in [
            ("", json!([{"stream": "a", "body": "x"}, 5]), "bad_batch"),
            ("", items(1025, 1), "bad_batch"),
            ("", items(33, 1), "body_too_large"),
            ("", items(2, 1 << 17), "body_too_large"),
            ("?wait_ms=soon", items(1, 1), "bad_query"),
        ] {
            let response = server
                .call_at("POST", &format!("/v1/append{query}"), &[], &request(items))
                .await;
            assert_eq!(code(&response), expected);
        }
        assert_eq!(server.read("a").await, "");
        let results = send(server, &format!("?wait_ms={}", u64::MAX), &[], items(32, 8000)).await;
        assert_eq!(outcomes(results), ["204"; 32]);
        assert_eq!(server.metric("holdfast_http_held_bytes").await, 0);
        let appended = r#"holdfast_http_requests_total{method="POST",status="204"}"#;
        assert_eq!(server.metric(appended).await, 32);
    });
}

#[test]
fn a_node_that_has_not_joined_reports_that_it_has_no_leader() {
    within(async {
        let server = Server::start(configs(|_| {}).remove(2), environment()).await;
        let (name, value) = ("stream-incarnation", "4503599627370496");
        let headers = [TEXT[0], (name, value)];
        let single = server.call("POST", "a", &headers, b"x");
        let items = json!([{"stream": "a", "body": "x", "headers": {name: value}}]);
        let (single, items) = futures_util::future::join(single, send(&server, "", &[], items)).await;
        assert_eq!(code(&single), "no_leader");
        assert_eq!(outcomes(items), ["no_leader"]);
        end(vec![server]).await;
    });
}
