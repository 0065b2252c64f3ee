//! `stream copy`, `export`, `import` and `stream rm --prefix`.

mod history;
mod plans;
mod retention;

use std::{sync::Arc, time::Duration};

use http::Request;
use node_testkit::server::positions;
use serde_json::{Value, json};

use super::{
    Output, TestServer, any_bytes,
    proxy::{Delivery, run_intercepted},
    run_with_token, with_configured_server, with_server,
};
use crate::{
    cli::{ServerArgs, Variables, client::Server},
    http_client::mock::{MockServer, response},
};

const JSON: &str = "content-type=application/json";

impl TestServer {
    /// Sends `METHOD PATH HEADER=VALUE…`, which must succeed. A relative path names a stream.
    pub(super) async fn http(&self, line: &str, body: impl AsRef<[u8]>) -> (String, String) {
        let words: Vec<&str> = line.split(' ').collect();
        let root = if words[1].starts_with('/') { "" } else { "/v1/stream/" };
        let mut request = Request::builder().method(words[0]).uri(self.base() + root + words[1]);
        for (name, value) in words[2..].iter().filter_map(|header| header.split_once('=')) {
            request = request.header(name, value);
        }
        let client = Server::new(&ServerArgs::default(), Variables::default()).unwrap();
        let response = client.call(request, body.as_ref().to_vec()).await;
        let (mut head, body) = response
            .unwrap_or_else(|failure| panic!("{line}: {failure}"))
            .into_parts();
        for name in ["date", "etag", "stream-incarnation", "stream-cursor"] {
            head.headers.remove(name);
        }
        (
            positions(format!("{:?}", head.headers)),
            positions(body.iter().copied().map(char::from).collect::<String>()),
        )
    }

    async fn snapshot_and_trim(&self, stream: &str, offset: u64) {
        self.http(
            &format!("PUT /v1/snapshot/{stream}?offset={offset} content-type=text/csv"),
            "state",
        )
        .await;
        self.http(&format!("PUT /v1/retention/{stream}?offset={offset}"), "")
            .await;
    }

    async fn fill(&self) {
        let numbers = json!(Vec::from_iter(100..400)).to_string();
        let event = r#"[{"headers":{"operation":"insert"},"n":1.50},[1,"\n, "]]"#;
        let deepest = "{\"a\":".repeat(128) + "1" + &"}".repeat(128);
        for (line, body) in [
            ("PUT /empty stream-retention-bytes=5", ""),
            (&format!("PUT chat/trimmed {JSON} stream-ttl=900"), &numbers),
            ("PUT chat/fork stream-forked-from=/v1/stream/chat/trimmed", ""),
            ("PATCH /chat stream-retention-age=3600", ""),
            (
                "PUT chat/events content-type=application/ld+json stream-mode=json",
                event,
            ),
            ("POST chat/events content-type=application/ld+json", &deepest),
            ("PUT metrics/a stream-closed=true stream-close-reason=abandoned", "m"),
            ("PUT openapi.json/a stream-expires-at=2999-01-01T00:00:00Z", ""),
            ("PUT _default/a/b+c stream-closed=true", ""),
        ] {
            self.http(line, body).await;
        }
        self.http("PUT large", any_bytes().repeat(2)).await;
        self.snapshot_and_trim("chat/trimmed", 8).await;
    }

    async fn assert_equals(&self, other: &Self) {
        let names = String::from_utf8(self.succeed("ls --all", b"").await).unwrap();
        assert_eq!(names, String::from_utf8(other.succeed("ls --all", b"").await).unwrap());
        let reads = names.lines().flat_map(|name| {
            let read = |offset| format!("GET {name}?offset={offset}&state_offsets=false");
            [format!("HEAD {name}"), read("-1&tail=100000"), read("snapshot")]
        });
        for line in reads.chain(["GET /chat".into(), "GET /empty".into()]) {
            let (ours, theirs) = (self.http(&line, "").await, other.http(&line, "").await);
            assert!(ours == theirs, "{line}: {} and {}", ours.0, theirs.0);
        }
    }
}

/// A source that rewrites events, and a destination with lower limits.
fn with_two_servers(test: impl AsyncFnOnce(&TestServer, &TestServer)) {
    let run = async |old: &mut TestServer| {
        let new = TestServer::start(Arc::default(), |config| config.http.json_max_messages = 100).await;
        test(old, &new).await;
        new.node.shutdown(Duration::ZERO).await;
    };
    with_configured_server(Arc::default(), |config| config.http.state_offsets = true, run);
}

#[test]
fn a_cluster_is_copied_and_then_mirrored() {
    with_two_servers(async |old, new| {
        old.fill().await;
        new.http("PUT /chat stream-retention-age=3600", "").await;
        let copy = format!("copy * --from {}", old.base());
        new.expect(&copy, b"", 0, "copied 7 streams").await;
        old.assert_equals(new).await;

        old.http(
            "POST large content-type=application/octet-stream stream-closed=true",
            "end",
        )
        .await;
        new.expect(&copy, b"", 0, "copied 1 stream, 3 bytes; 6 unchanged").await;
        new.expect(&format!("{copy} --verify"), b"", 0, "0 bytes; 7 unchanged")
            .await;

        old.http("DELETE metrics/a", "").await;
        old.http(&format!("POST chat/fork {JSON}"), "[1,2]").await;
        old.snapshot_and_trim("chat/fork", 1202).await;
        old.snapshot_and_trim("chat/trimmed", 16).await;
        new.expect(&copy, b"", 1, "chat/fork: the destination ends at offset 1200")
            .await;
        for flags in ["--mirror", "--mirror --json"] {
            new.expect(&format!("{copy} {flags}"), b"y\n", 1, "add --yes").await;
        }
        new.expect(&format!("{copy} --mirror --yes"), b"", 0, "1 deleted").await;
        old.assert_equals(new).await;

        new.http(&format!("POST chat/fork {JSON}"), "3").await;
        new.http("PUT chat/later", "").await;
        new.expect(&format!("{copy} --mirror --yes"), b"", 1, "later writes")
            .await;
        new.http("HEAD chat/later", "").await;
    });
}

#[test]
fn a_destination_with_other_content_is_not_changed() {
    with_server(async |server| {
        server.http("PUT source", "abcdef").await;
        let table = [
            ("other", "Xbc", "other content at offset 0"),
            ("longer", "abcdefg", "later writes"),
            ("closed stream-closed=true", "abc", "is closed before"),
            ("typed content-type=text/plain", "abc", "another content type"),
            ("brief stream-ttl=100", "abc", "another lifetime"),
            ("late stream-start-offset=1", "bc", "is trimmed"),
        ];
        for (line, body, message) in table {
            server.http(&format!("PUT {line}"), body).await;
            let name = line.split(' ').next().unwrap();
            let before = server.http(&format!("GET {name}"), "").await;
            server.expect(&format!("copy source {name}"), b"", 1, message).await;
            assert_eq!(server.http(&format!("GET {name}"), "").await, before);
        }
        server.http("PUT prefix", "abc").await;
        server.expect("copy source prefix", b"", 0, "3 bytes").await;
        server.http("DELETE source", "").await;
        server.expect("copy source prefix", b"", 1, "no such stream").await;
        server.http("PUT source", "Xbcdefgh").await;
        server.expect("copy source prefix", b"", 1, "other content").await;
        server.expect("copy chat/ chat/old/", b"", 2, "overlap").await;
    });
}

#[test]
fn a_copy_reports_a_snapshot_that_retention_has_deleted() {
    with_server(async |server| {
        for (stream, code) in [("log", 0), ("state", 1)] {
            server
                .http(&format!("PUT {stream} stream-retention-bytes=2"), "ab")
                .await;
            if stream == "state" {
                server.snapshot_and_trim(stream, 1).await;
            }
            server.succeed(&format!("append {stream}"), b"cd").await;
            server
                .expect(&format!("copy {stream} new/{stream}"), b"", 0, "2 bytes")
                .await;
            assert_eq!(
                server
                    .run(&format!("read new/{stream} --offset snapshot"), b"")
                    .await
                    .code,
                code
            );
        }
    });
}

#[test]
fn lost_responses_duplicate_nothing_and_a_repeat_reads_no_data() {
    with_server(async |server| {
        server.http("PUT a stream-closed=true", "abcdef").await;
        server.snapshot_and_trim("a", 2).await;
        let lose_every_other = async |number: usize, _: &mut String| [Delivery::Whole, Delivery::Lost][number % 2];
        let first = run_intercepted(server, "copy a b", lose_every_other).await;
        assert_eq!(first.code, 0, "{}", first.err);
        assert_eq!(
            server.http("GET a?tail=100000", "").await,
            server.http("GET b?tail=100000", "").await
        );
        let second = run_intercepted(server, "copy a b", async |_, head| {
            assert!(head.starts_with("GET") && !head.contains("snapshot=true"), "{head}");
            assert!(!head.contains("/copy/a?") || head.contains("offset=6&"), "{head}");
            Delivery::Whole
        });
        assert_eq!(second.await.code, 0);
    });
}

#[test]
fn concurrent_changes_restart_or_stop_a_copy() {
    with_server(async |server| {
        // The second append is on the second page.
        server.http("PUT a", any_bytes().repeat(2)).await;
        server.succeed("append a", b"abcdef").await;
        let trimmed = run_intercepted(server, "copy a b", async |_, head| {
            if head.starts_with("GET /v1/copy/a?offset=1400000") {
                server.snapshot_and_trim("a", 1_400_002).await;
            }
            Delivery::Whole
        });
        assert_eq!(trimmed.await.code, 0);
        assert_eq!(server.http("HEAD a", "").await, server.http("HEAD b", "").await);

        let raced = run_intercepted(server, "copy a c", async |_, head| {
            if head.starts_with("POST") {
                server.succeed("append c", b"else").await;
            }
            Delivery::Whole
        });
        assert!(raced.await.err.contains("another client changed"));
        assert_eq!(server.succeed("read c -n 1", b"").await, b"else");
    });
}

#[test]
fn an_archive_carries_streams_and_subscriptions() {
    with_two_servers(async |old, new| {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("all.tar").display().to_string();
        let settings = json!({
            "type": "pull-wake", "pattern": "chat/*", "streams": ["large"], "wake_stream": "wakes",
            "start": "earliest", "concurrency": 3,
        });
        let subscription = "__ds/subscriptions/team%2Fjobs";
        let put = format!("PUT {subscription} {JSON}");
        old.http(&put, settings.to_string()).await;
        old.fill().await;
        old.http(
            &format!("POST {subscription}/seek {JSON}"),
            r#"{"stream":"chat/fork","offset":"12"}"#,
        )
        .await;
        let [export, import] = ["export", "import"].map(|command| format!("{command} {file} --subscriptions"));
        old.expect(&export, b"", 0, "copied 7 streams").await;
        old.succeed("append large", b"end").await;
        old.expect(&export, b"", 0, "copied 1 stream, 3 bytes; 6 unchanged")
            .await;
        new.expect(&import, b"", 0, "are paused").await;
        old.assert_equals(new).await;
        let confirm = async |server: &TestServer| -> Value {
            serde_json::from_str(&server.http(&put, settings.to_string()).await.1).unwrap()
        };
        let (original, copied) = (confirm(old).await, confirm(new).await);
        assert_eq!(
            (&copied["streams"], &copied["paused"]),
            (&original["streams"], &json!(true))
        );
        new.http(&format!("POST {subscription}/resume"), "").await;
        new.expect(&import, b"", 1, "is active at the destination").await;

        old.succeed("rm metrics/a", b"").await;
        old.succeed("append large", b"more").await;
        old.expect(&export, b"", 1, "1 stream such as metrics/a").await;
        old.expect(
            &format!("import {file}"),
            b"",
            0,
            "copied 1 stream, 1 byte; 6 unchanged",
        )
        .await;
        old.expect(
            &format!("import {file} chat/f* --as back/x-*"),
            b"",
            0,
            "copied 1 stream",
        )
        .await;
        assert_eq!(old.succeed("ls back", b"").await, b"back/x-ork\n");
    });
}

#[test]
fn another_server_is_read_by_its_own_offsets_and_gets_no_token() {
    with_server(async |server| {
        let page = |next: &str, body| {
            response(
                &format!("200 OK\nContent-Type: application/json\nStream-Next-Offset: {next}"),
                body,
            )
        };
        let last = page("y\nStream-Up-To-Date: true", "[ 22, 333 ]");
        let responses = vec![
            response("404 Not Found", ""),
            page("y", ""),
            page("x", "[1]"),
            last[..last.len() - 3].to_vec(),
            last,
        ];
        let other = MockServer::start(None, responses).await;
        let line = format!("copy /logs/a --from {}", other.address);
        let copied = run_with_token(&server.base(), Some("secret"), &line, b"", Output::default()).await;
        assert_eq!(copied.code, 0, "{}", copied.err);
        assert_eq!(server.succeed("read logs/a", b"").await, b"1\n22\n333\n");
        let requests = other.requests();
        assert!(requests[4].starts_with("get /logs/a?offset=x ") && !requests.concat().contains("secret"));
    });
}

#[test]
fn a_prefix_is_deleted_only_after_confirmation() {
    with_server(async |server| {
        for name in ["staging/users/1", "staging/users/2", "staging/x", "users/1"] {
            server.http(&format!("PUT {name}"), "").await;
        }
        let names = server.succeed("rm --prefix staging/u --dry-run", b"").await;
        assert_eq!(names, b"staging/users/1\nstaging/users/2\n");
        server
            .expect("rm --prefix * --yes", b"", 2, "must begin with a bucket")
            .await;
        for answer in ["", "n\n"] {
            server
                .expect("rm --prefix staging/u", answer.as_bytes(), 1, "Delete 2 streams")
                .await;
        }
        server
            .expect("rm --prefix staging/u", b"y\n", 0, "deleted 2 streams")
            .await;
        assert_eq!(server.succeed("ls --all", b"").await, b"staging/x\nusers/1\n");
    });
}
