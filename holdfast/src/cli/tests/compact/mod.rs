//! `holdfast stream compact` against a node in this process.

mod interference;

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, request::Builder};
use node::config::OnSnapshot;
use node_testkit::server::{parsed, positions};
use serde_json::{Value, json};

use super::{Output, TestServer, run_command, with_configured_server, with_server};
use crate::{
    cli::{ServerArgs, Variables, client::Server, failure::Failure},
    http_client::mock::{MockServer, response},
};

fn write(key: &str, value: impl Into<Value>) -> Value {
    json!({ "type": "t", "key": key, "value": value.into(), "headers": { "operation": "upsert" } })
}

fn delete(key: &str) -> Value {
    json!({ "type": "t", "key": key, "headers": { "operation": "delete" } })
}

/// A JSON stream.
struct Stream<'a> {
    server: &'a TestServer,
    name: String,
}

impl<'a> Stream<'a> {
    async fn create(server: &'a TestServer, name: &str) -> Self {
        server.succeed(&format!("create {name} -t json"), b"").await;
        let name = name.to_owned();
        Self { server, name }
    }

    async fn run(&self, command: &str, input: &str) -> Vec<u8> {
        let line = format!("{command} {}", self.name);
        self.server.succeed(&line, input.as_bytes()).await
    }

    /// Returns the new tail.
    async fn append(&self, events: &[Value]) -> String {
        self.run("append", &json!(events).to_string()).await;
        self.info().await["next_offset"].as_str().unwrap().to_owned()
    }

    async fn info(&self) -> Value {
        parsed(self.run("info --json", "").await)
    }

    async fn call(&self, request: Builder, route: &str, offset: &str, body: &str) -> Result<Response<Bytes>, Failure> {
        let address = &self.server.config.server.listen;
        let request = request.uri(format!("http://{address}/v1/{route}/{}?offset={offset}", self.name));
        let client = Server::new(&ServerArgs::default(), Variables::default())?;
        client.call(request, body.to_owned()).await
    }

    async fn read(&self, offset: &str) -> Result<Response<Bytes>, Failure> {
        self.call(Request::builder(), "stream", offset, "").await
    }

    async fn publish(&self, offset: &str, snapshot: &str) {
        let request = Request::builder().method("PUT");
        self.call(request, "snapshot", offset, snapshot).await.unwrap();
    }

    async fn snapshot(&self) -> String {
        String::from_utf8(self.read("snapshot").await.unwrap().into_body().into()).unwrap()
    }

    /// Makes retention delete all that the stream holds.
    async fn expire(&self) -> String {
        let tail = self.info().await["next_offset"].as_str().unwrap().to_owned();
        self.run("update --retention-bytes 1", "").await;
        self.append(&[delete("missing")]).await;
        self.run("update --retention-bytes none", "").await;
        assert!(self.info().await["earliest_offset"].as_str().unwrap() >= tail.as_str());
        tail
    }

    /// Runs a compaction that must succeed, and returns its report without the URL.
    async fn compact(&self, flags: &str) -> String {
        let finished = self.server.run(&format!("compact {} {flags}", self.name), b"").await;
        assert_eq!((finished.code, &finished.out[..]), (0, &b""[..]), "{}", finished.err);
        let url = format!(" http://{}/v1/stream/{}", self.server.config.server.listen, self.name);
        finished.err.trim_end().replace(&url, "")
    }

    /// Runs a compaction that must fail without any effect.
    async fn assert_rejected(&self, code: &str, reason: &str) {
        let before = self.info().await;
        let line = format!("compact {} --trim --json", self.name);
        let finished = self.server.run(&line, b"").await;
        let error: Value = serde_json::from_str(&finished.err).unwrap();
        assert_eq!((finished.code, &error["code"]), (1, &code.into()), "{error}");
        assert!(
            positions(error["message"].as_str().unwrap()).contains(reason),
            "{error}"
        );
        assert_eq!(self.info().await, before);
    }
}

#[test]
fn a_compaction_continues_from_the_previous_one_and_reports_what_it_did() {
    with_server(async |server| {
        let stream = Stream::create(server, "app/a/b").await;
        let nothing = "unchanged: nothing to do, because the";
        assert_eq!(stream.compact("--trim").await, format!("{nothing} stream is empty"));

        let tail = stream.append(&[write("a", 1), write("b", 2), write("a", 3)]).await;
        let published = format!("compacted: published a snapshot at {tail} (new events: 3, entities: 2, bytes: 133)");
        assert_eq!(stream.compact("").await, published);
        assert_eq!(
            stream.snapshot().await,
            json!([write("b", 2), write("a", 3)]).to_string()
        );
        assert!(stream.read("0").await.is_ok());

        let current = format!("snapshot at {tail} is up to date");
        assert_eq!(stream.compact("").await, format!("{nothing} {current}"));
        let trimmed = format!("trimmed: the {current}; the data before {tail} is trimmed");
        assert_eq!(stream.compact("--trim").await, trimmed);
        assert_eq!(stream.read("0").await.unwrap_err().code(), "offset_trimmed");
        assert_eq!(stream.compact("--trim").await, format!("{nothing} {current}"));

        let tail = stream.append(&[delete("b")]).await;
        let small = format!("{nothing} 56 bytes of new events are below --min-bytes");
        assert_eq!(stream.compact("--trim --min-bytes 57").await, small);
        stream.run("close", "").await;
        let report = server
            .succeed("compact app/a/b --trim --min-bytes 56 --json", b"")
            .await;
        let expected = json!({
            "ended": "compacted", "url": format!("http://{}/v1/stream/app/a/b", server.config.server.listen),
            "events": 1, "entities": 1, "snapshot_bytes": 67, "snapshot_offset": tail, "earliest_offset": tail,
        });
        assert_eq!(parsed(report), expected);
        assert_eq!(stream.snapshot().await, json!([write("a", 3)]).to_string());
    });
}

#[test]
fn events_keep_their_bytes_and_the_media_type_of_the_stream() {
    with_server(async |server| {
        let event = r#"{"headers":{"txid":"x","operation":"insert"},"value":{"z":1e400,"a":[18446744073709551617,1.10,"\ud800"]},"key":"k","type":"t"}"#;
        let create = "create apps/a -t application/vnd.state+json --mode json";
        server.succeed(create, b"").await;
        let name = "apps/a".to_owned();
        let stream = Stream { server, name };
        for _ in 0..2 {
            stream.run("append", event).await;
            server.succeed("compact /apps/a --trim", b"").await;
            let snapshot = stream.read("snapshot").await.unwrap();
            assert_eq!(snapshot.headers()["content-type"], "application/vnd.state+json");
            assert_eq!(snapshot.body(), &format!("[{event}]"));
        }
    });
}

#[test]
fn omitted_fields_are_kept_unless_no_merge_is_given() {
    with_server(async |server| {
        let stream = Stream::create(server, "a").await;
        let partial = write("k", json!({ "y": 2 }));
        stream.append(&[write("k", json!({ "x": 1 })), partial.clone()]).await;
        stream.compact("").await;
        let merged = write("k", json!({ "x": 1, "y": 2 }));
        assert_eq!(stream.snapshot().await, json!([merged, partial]).to_string());
        stream.append(&[delete("other")]).await;
        stream.compact("--no-merge").await;
        assert_eq!(stream.snapshot().await, json!([partial]).to_string());
    });
}

#[test]
fn a_message_that_is_no_event_is_reported_with_its_offset() {
    with_server(async |server| {
        let stream = Stream::create(server, "a").await;
        let events = [write("a", 1), json!({ "hello": 1 }), write("a", 2)];
        stream.append(&events).await;
        let offset = events[0].to_string().len() + 1;
        let reason = format!("the message at offset {offset:020} is not a State Protocol event");
        stream.assert_rejected("invalid_event", &reason).await;

        server.succeed("create text -t text", b"").await;
        let name = "text".to_owned();
        Stream { server, name }.assert_rejected("not_json", "text/plain").await;
        let missing = server.run("compact missing", b"").await;
        assert!(
            missing.code == 1 && missing.err.contains("stream_not_found"),
            "{}",
            missing.err
        );
    });
}

#[test]
fn a_snapshot_of_another_kind_is_neither_replaced_nor_trimmed_to() {
    with_server(async |server| {
        let stream = Stream::create(server, "a").await;
        for (snapshot, reason) in [(r#"{"total":3}"#, "not a JSON array"), ("[3]", "element 0")] {
            let tail = stream.append(&[write("a", 1)]).await;
            stream.publish(&tail, snapshot).await;
            stream.assert_rejected("foreign_snapshot", reason).await;
            stream.append(&[write("a", 2)]).await;
            stream.assert_rejected("foreign_snapshot", reason).await;
        }
    });
}

#[test]
fn trimmed_events_without_a_snapshot_are_rejected_until_one_is_published() {
    with_server(async |server| {
        let stream = Stream::create(server, "a").await;
        stream.append(&[write("a", 1)]).await;
        let earliest = stream.expire().await;
        stream.append(&[write("b", 2)]).await;
        let reason = format!("to {earliest} were trimmed");
        stream.assert_rejected("incomplete_history", &reason).await;
        stream.publish(&earliest, "[]").await;
        stream.compact("").await;
        assert_eq!(stream.snapshot().await, json!([write("b", 2)]).to_string());
    });
}

#[test]
fn the_settings_of_the_server_appear_in_the_report() {
    let configure = |config: &mut node::config::Config| {
        config.http.on_snapshot = OnSnapshot::Trim;
        config.http.max_snapshot = 1024;
    };
    with_configured_server(Arc::default(), configure, async |server| {
        let stream = Stream::create(server, "a").await;
        let tail = stream.append(&[write("a", 1)]).await;
        let report = stream.compact("").await;
        assert!(
            report.ends_with(&format!("the data before {tail} is trimmed")),
            "{report}"
        );
        stream.append(&[write("a", "x".repeat(1024))]).await;
        stream.assert_rejected("body_too_large", "http.max_snapshot").await;
    });
}

#[test]
fn a_server_without_incarnations_gets_no_write() {
    let test = async {
        let head = "200 OK\nContent-Type: application/json\nStream-Next-Offset: 9";
        let server = MockServer::start(None, vec![response(head, "")]).await;
        let url = format!("http://{}", server.address);
        let finished = run_command(&url, "compact a --trim", b"", Output::default()).await;
        assert!(finished.err.contains("does not support compaction"), "{}", finished.err);
        assert_eq!((finished.code, server.requests().len()), (1, 1));
    };
    net::rt::block_on(test).unwrap();
}
