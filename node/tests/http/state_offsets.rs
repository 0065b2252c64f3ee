//! `http.state_offsets`: State Protocol events are read with the end of their append.

use node::config::Config;
use serde_json::{Value, json};

use crate::{
    follow::client::Follower,
    live::Events,
    pages::fixture::{Fixture, JSON, Model, with_fixture},
    server::{Server, header, positions, with_config},
};

const AS_JSON: [(&str, &str); 1] = [("content-type", JSON)];

fn enable(config: &mut Config) {
    config.http.state_offsets = true;
}

fn event(key: &str, padding: usize) -> Value {
    json!({ "headers": { "operation": "insert" }, "key": key, "value": "x".repeat(padding) })
}

fn at(mut message: Value, offset: u64) -> Value {
    if let Some(headers) = message.get_mut("headers") {
        headers["offset"] = format!("{offset:020}").into();
    }
    message
}

/// Appends the messages at once, and returns them as they are to be read.
async fn append(fixture: &Fixture, model: &mut Model, messages: &[Value]) -> Vec<Value> {
    let texts: Vec<String> = messages.iter().map(Value::to_string).collect();
    fixture.append(model, &texts).await;
    messages
        .iter()
        .map(|message| at(message.clone(), model.tail()))
        .collect()
}

fn parsed(body: impl AsRef<[u8]>) -> Vec<Value> {
    serde_json::from_str(&positions(body)).expect("an array")
}

/// The messages of a stream, by each kind of read.
async fn every_read(fixture: &Fixture, model: &Model, count: usize) -> Vec<(&'static str, Vec<Value>)> {
    let (server, path) = (&fixture.server, &model.path);
    let read = async |query: &str| parsed(fixture.get(model, query).await.body());
    let mut one_by_one = Vec::new();
    for record in 0..count {
        one_by_one.extend(read(&format!("offset={}&max_bytes=1", model.boundary(record))).await);
    }
    let values = read("envelope=true")
        .await
        .into_iter()
        .map(|envelope| envelope["value"].clone());
    let (mut events, mut sent) = (
        Events::open(server, &format!("{path}?offset=-1&live=sse")).await,
        Vec::new(),
    );
    while sent.len() < count {
        sent.extend(parsed(events.data_and_control().await.0));
    }
    let mut follower = Follower::open(server, &format!("stream={path}&offset=-1")).await;
    let items = follower.until(|item| item["upToDate"] == true).await;
    let followed = items.iter().flat_map(|item| parsed(item["data"].to_string()));
    let bootstrap = server.call_at("GET", &format!("/v1/bootstrap/{path}"), &[], b"").await;
    let lines = std::str::from_utf8(bootstrap.body()).expect("UTF-8").lines();
    vec![
        ("catch-up", read("").await),
        ("one by one", one_by_one),
        ("page", read("tail=1000").await),
        ("long-poll", read("offset=-1&live=long-poll").await),
        ("envelopes", values.collect()),
        ("SSE", sent),
        ("follow", followed.collect()),
        (
            "bootstrap",
            lines
                .filter_map(|line| serde_json::from_str(&positions(line)).ok())
                .collect(),
        ),
    ]
}

#[test]
fn every_read_of_hot_cold_and_forked_events_has_the_ends_of_their_appends() {
    with_fixture(enable, async |fixture| {
        let mut source = fixture.create("source", JSON).await;
        let mut expected = Vec::new();
        for number in 0..70 {
            expected.extend(append(fixture, &mut source, &[event(&number.to_string(), number)]).await);
        }
        // The append spans several chunks, and the fork has its first message.
        let long = [event("a", 300_000), json!({ "no": "event" }), event("b", 600_000)];
        let cut = source.tail() + long[0].to_string().len() as u64 + 1;
        let mut inherited = [&expected[..], &[at(long[0].clone(), cut)]].concat();
        expected.extend(append(fixture, &mut source, &long).await);
        let mut fork = fixture.fork(&source, "fork", cut).await;
        inherited.extend(append(fixture, &mut fork, &[event("c", 1), event("d", 1)]).await);
        for is_cold in [false, true] {
            if is_cold {
                fixture.tier().await;
                let small = |config: &mut Config| (config.cache.tail, config.cache.read_piece) = (0, 4096);
                fixture.restart(small).await;
            }
            for (model, expected) in [(&source, &expected), (&fork, &inherited)] {
                for (kind, read) in every_read(fixture, model, expected.len()).await {
                    assert!(read == *expected, "{kind} of {}, cold: {is_cold}", model.path);
                }
            }
        }
    });
}

#[test]
fn a_live_reader_at_the_tail_gets_the_offset_of_the_control_event() {
    with_config(enable, async |server: &Server| {
        server.call("PUT", "state", &AS_JSON, b"").await;
        let mut events = Events::open(server, "state?offset=now&live=sse").await;
        events.control().await;
        server
            .call("POST", "state", &AS_JSON, event("a", 1).to_string().as_bytes())
            .await;
        let (data, control) = events.data_and_control().await;
        assert_eq!(parsed(data)[0]["headers"]["offset"], control["streamNextOffset"]);
        let read: Value = serde_json::from_slice(&server.read("state").await).expect("JSON");
        assert_eq!(read[0]["headers"]["offset"], events.last_event_id);
    });
}

#[test]
fn the_two_forms_have_different_tags_and_either_is_a_condition_of_a_write() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("state", JSON).await;
            let expected = append(fixture, &mut model, &[event("a", 1)]).await;
            fixture
                .server
                .call("PUT", "text", &[], event("a", 1).to_string().as_bytes())
                .await;
            let text = fixture.server.call("GET", "text", &[], b"").await;
            let stored = fixture.get(&model, "").await;
            assert_eq!(parsed(stored.body()), [event("a", 1)]);

            fixture.restart(enable).await;
            let server = &fixture.server;
            let read = async |tag: &str| server.call("GET", &model.path, &[("if-none-match", tag)], b"").await;
            let rewritten = read(header(stored.headers(), "etag")).await;
            assert_eq!(parsed(rewritten.body()), expected);
            let tag = header(rewritten.headers(), "etag");
            assert_eq!(read(tag).await.status(), 304);
            for status in [204, 412] {
                let response = server
                    .call("POST", &model.path, &[AS_JSON[0], ("if-match", tag)], b"1")
                    .await;
                assert_eq!(response.status(), status);
            }
            let same = server.call("GET", "text", &[], b"").await;
            assert_eq!(
                (same.body(), &same.headers()["etag"]),
                (text.body(), &text.headers()["etag"])
            );
        },
    );
}
