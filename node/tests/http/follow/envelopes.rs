//! Compact envelopes, and where commit times come from.

use std::{sync::Arc, time::Duration};

use net::rt;
use node::{config::Config, server::Environment, timestamp};
use serde_json::{Value, json};

use super::{JSON, change, client::Follower, item, put};
use crate::{
    doubles::FaultyIndex,
    server::{TEXT, environment, with_config, with_environment},
};

/// The envelopes that a compact item stands for.
fn expand(item: &Value) -> Vec<Value> {
    let [data, sizes, times] = ["data", "sizes", "times"].map(|name| item[name].as_array().expect(name));
    assert_eq!((sizes.len(), times.len()), (data.len(), data.len()));
    let (start, token) = item["offset"]
        .as_str()
        .and_then(|it| it.split_once('~'))
        .expect("an offset");
    let (mut at, offset) = (start.parse::<u64>().expect("digits"), |at| super::at(at, token));
    let (mut time_ms, mut envelopes) = (0, Vec::new());
    for ((value, size), delta) in data.iter().zip(sizes).zip(times) {
        let next = at + size.as_u64().expect("a size");
        time_ms += delta.as_u64().expect("a time");
        let time = timestamp::format(time_ms);
        envelopes.push(json!({ "offset": offset(at), "time": time, "value": value, "next": offset(next) }));
        at = next;
    }
    envelopes
}

#[test]
fn compact_items_expand_to_the_envelopes_of_a_read() {
    for state_offsets in [false, true] {
        let small = |config: &mut Config| (config.cache.read_piece, config.http.state_offsets) = (4096, state_offsets);
        with_config(small, async |server| {
            let token = put(server, "s/text", &TEXT, b"text").await;
            put(server, "s/json", &JSON, b"").await;
            let query = "stream=s/text&stream=s/json&offset=-1&envelope=true&compact=true";
            let mut follower = Follower::open(server, query).await;
            assert_eq!(follower.item().await, item("s/text", &token, 0, 4, "text"));
            let mut expanded = expand(&follower.item().await);
            let event = json!({ "headers": { "operation": "insert" } });
            for body in [
                json!([1, "é\n"]),
                event,
                json!("x".repeat(20_000)),
                json!(vec![7; 3000]),
            ] {
                change(server, "POST", "/v1/stream/s/json", &JSON, body.to_string().as_bytes()).await;
                rt::sleep(Duration::from_millis(7)).await;
            }
            let read: Vec<Value> = serde_json::from_slice(&server.read("s/json?envelope=true").await).expect("JSON");
            assert_eq!(read.len(), 3004);
            while expanded.len() < read.len() {
                expanded.extend(expand(&follower.item().await));
            }
            assert_eq!(expanded, read);
        });
    }
}

#[test]
fn a_live_message_and_its_time_need_no_scan_of_the_index() {
    let index = Arc::new(FaultyIndex::default());
    let environment = Environment {
        index: index.clone(),
        ..environment()
    };
    with_environment(
        environment,
        |_| {},
        async |server| {
            put(server, "s/a", &JSON, b"").await;
            let mut follower = Follower::open(server, "stream=s/a&offset=-1&envelope=true").await;
            follower.event().await;
            let before = index.chunk_scans();
            change(server, "POST", "/v1/stream/s/a", &JSON, b"1").await;
            assert!(follower.item().await["data"][0]["time"].is_string());
            assert_eq!(index.chunk_scans(), before);
        },
    );
}
