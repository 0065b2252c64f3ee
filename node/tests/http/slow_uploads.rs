//! A request is authorized again at the end of its body.

use std::{sync::Arc, time::Duration};

use net::rt;
use node::{
    access::{Access, Digest, NewToken, Right},
    server::Environment,
};
use node_testkit::time::ManualClock;
use tokio::io::AsyncWriteExt;

use crate::{
    access::{READER, WRITER, ask, ruled, rules, with_rules_in},
    server::{Server, read_until_silence},
};

const NOW_MS: u64 = 1_800_000_000_000;
const VALID_MS: u64 = 60_000;
const TOKEN: &str = "of the uploader";

/// The method and target, further header lines, and the body.
type Upload = (&'static str, &'static str, &'static str);

const APPEND: Upload = ("POST /chat/a", "", "late");
const FORK: Upload = ("PUT /chat/fork", "Stream-Forked-From: /chat/a\r\n", "late");
const FOLLOW: Upload = ("POST /v1/follow", "", "{}");
const SUBSCRIBE: Upload = (
    "PUT /v1/stream/__ds/subscriptions/s",
    "",
    r#"{"type":"pull-wake","pattern":"chat/*","wake_stream":"wake/s"}"#,
);
const UPLOADS: [Upload; 14] = [
    APPEND,
    FORK,
    FOLLOW,
    SUBSCRIBE,
    ("POST /chat/a", "Stream-Closed: true\r\n", ""),
    ("POST /chat/new", "Stream-Create: true\r\n", "late"),
    ("PUT /chat/new", "", "late"),
    ("PUT /new-bucket", "", ""),
    ("PUT /chat/a/snapshot/00000000000000000001", "", "late"),
    (
        "POST /v1/stream/__ds/subscriptions/s/streams",
        "",
        r#"{"streams":["chat/a"]}"#,
    ),
    ("POST /v1/stream/__ds/subscriptions/s/claim", "", r#"{"worker":"w"}"#),
    ("POST /v1/stream/__ds/subscriptions/s/pause", "", "{}"),
    ("POST /cluster/operations", "", r#"{"do":"drain","node":1}"#),
    ("POST /cluster/revoke-token", "", r#"{"name":"reader"}"#),
];

/// The rule of the uploader, with the permissions that pass a filter.
fn uploader(has: impl Fn(&Right) -> bool) -> String {
    let rights: Vec<Right> = Right::ALL.into_iter().map(|(right, _)| right).filter(has).collect();
    let token = NewToken {
        name: "uploader",
        token: TOKEN,
        rights: &rights,
        on: &[],
        expires_ms: Some(NOW_MS + VALID_MS),
    };
    token.to_toml()
}

/// Sends all but the end of these uploads, makes the change, and ends them. Each response must contain `expected`.
async fn finish_after(server: &Server, uploads: &[Upload], change: impl FnOnce(), expected: &str) {
    let mut connections = Vec::new();
    for (line, headers, body) in uploads {
        let chunk = match body.len() {
            0 => String::new(),
            len => format!("{len:x}\r\n{body}\r\n"),
        };
        let request = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: text/plain\r\n\
             Authorization: Bearer {TOKEN}\r\nTransfer-Encoding: chunked\r\n{headers}\r\n{chunk}"
        );
        let connection = server.connect_and_send(request).await;
        connections.push((line, connection));
    }
    // Virtual time advances only when all of them are authorized and wait.
    rt::sleep(Duration::from_secs(1)).await;
    change();
    for (line, mut connection) in connections {
        connection.write_all(b"0\r\n\r\n").await.unwrap();
        let response = read_until_silence(&mut connection, Duration::from_secs(3)).await;
        assert!(response.contains(expected), "{line}: {response}");
    }
}

/// Runs a test against a node whose stream `chat/a` holds one byte.
fn with_uploader(test: impl AsyncFnOnce(&Server, &Access, &ManualClock)) {
    let clock = Arc::new(ManualClock::at(NOW_MS));
    let environment = Environment {
        clock: clock.clone(),
        ..ruled(&uploader(|_| true))
    };
    let access = environment.access.clone();
    with_rules_in(environment, async |server: &Server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"x").await.0, 201);
        test(server, &access, &clock).await;
    });
}

fn assert_all_rejected(change: impl FnOnce(&Access, &ManualClock), expected: &str) {
    with_uploader(async |server, access, clock| {
        finish_after(server, &UPLOADS, || change(access, clock), expected).await;
        for path in ["/chat/new", "/chat/fork", "/new-bucket", "/chat/a/snapshot"] {
            assert_eq!(ask(server, WRITER, "GET", path, b"").await.0, 404, "{path}");
        }
        let authorization = format!("Bearer {READER}");
        let read = server
            .call("GET", "chat/a", &[("authorization", &authorization)], b"")
            .await;
        assert_eq!(read.body(), "x");
        assert!(!read.headers().contains_key("stream-closed"));
    });
}

#[test]
fn no_upload_outlives_its_authorization() {
    assert_all_rejected(|access, _| access.revoke(&[Digest::of(TOKEN)].into()), "was revoked");
    assert_all_rejected(|_, clock| clock.advance(VALID_MS), "has expired");
    assert_all_rejected(|access, _| access.set_rules(rules("")), "unknown token");
    let reduced = rules(&uploader(|right| *right == Right::Metrics));
    assert_all_rejected(|access, _| access.set_rules(reduced), "HTTP/1.1 403");
}

#[test]
fn an_upload_gets_the_response_that_a_new_request_would() {
    let without = |lost| uploader(|right| *right != lost);
    let producer = "Producer-Id: p\r\nProducer-Epoch: 0\r\nProducer-Seq: 0\r\n";
    let batch = (
        "POST /v1/append",
        "",
        r#"{"items":[{"stream":"chat/a","headers":{"content-type":"text/plain"},"body":"late"}]}"#,
    );
    let stricter = without(Right::Delete) + "[policy]\nfork_requires = 'delete'\n";
    let table = [
        (APPEND, without(Right::Read), "HTTP/1.1 204"),
        (
            ("POST /chat/a", producer, "late"),
            without(Right::Append),
            "HTTP/1.1 401",
        ),
        (batch, without(Right::Append), r#""status":403"#),
        // Only its body shows that it needs this permission.
        (SUBSCRIBE, without(Right::Read), "HTTP/1.1 403"),
        (FORK, stricter, "HTTP/1.1 403"),
    ];
    with_uploader(async |server, access, _| {
        for (upload, changed, expected) in table {
            access.set_rules(rules(&uploader(|_| true)));
            finish_after(server, &[upload], || access.set_rules(rules(&changed)), expected).await;
        }
    });
}
