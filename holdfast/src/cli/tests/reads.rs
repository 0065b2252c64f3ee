//! Starts by count and time, columns, `follow`, and changes of retention.

use std::pin::pin;

use futures_util::future::{Either, join, select};
use serde_json::Value;

use super::{Output, TestServer, until, with_server};

async fn text(server: &TestServer, line: &str) -> String {
    node_testkit::server::positions(server.succeed(line, b"").await)
}

#[test]
fn a_read_starts_at_a_count_or_a_time() {
    with_server(async |server| {
        server.succeed("create j -t json", b"").await;
        server.succeed("append j", b"[1,2.50,3]").await;
        server.succeed("create t -t text", b"").await;
        server.succeed("append t --lines", b"a\nb\nc\n").await;
        server.succeed("close j", b"").await;
        for (line, expected) in [
            ("read j -n 2", "2.50\n3\n"),
            ("tail j -n 1", "3\n"),
            ("read j -n 100", "1\n2.50\n3\n"),
            ("read t -n 1000", "a\nb\nc\n"),
            ("read j --since 1h", "1\n2.50\n3\n"),
            ("read j --since 1h -n 1", "3\n"),
            ("read j --since 2999-01-01T00:00:00+01:00", ""),
            (
                "read j -n 2 --offsets",
                "00000000000000000002 2.50\n00000000000000000007 3\n",
            ),
        ] {
            assert_eq!(text(server, line).await, expected, "{line}");
        }
        let envelope: Value = serde_json::from_str(&text(server, "read j -n 1 --offsets --json").await).unwrap();
        let time = envelope["time"].as_str().expect("a commit time");
        assert_eq!(text(server, "read j -n 1 --timestamps").await, format!("{time} 3\n"));
        for (line, expected) in [
            ("read t --timestamps", "need a JSON stream"),
            ("read j --since 12:00", "invalid --since"),
            ("tail j --since 2026-07-01T12:00:00", "time zone"),
            ("create e --expires-at 2026-07-01", "time zone"),
        ] {
            server.expect(line, b"", 1, expected).await;
        }
        server.succeed("create e --expires-at 4000000000", b"").await;
    });
}

#[test]
fn a_stream_in_json_mode_is_printed_as_messages() {
    with_server(async |server| {
        server
            .succeed("create ld -t application/ld+json --mode json", b"")
            .await;
        server.succeed("append ld", b"[1,2]").await;
        assert_eq!(text(server, "read ld").await, "1\n2\n");
    });
}

#[test]
fn readers_fail_after_the_data_of_an_incomplete_stream() {
    with_server(async |server| {
        server.succeed("create idle -t text --idle-timeout 1s", b"").await;
        for reason in ["failed", "cancelled"] {
            server.succeed(&format!("create {reason} -t text"), b"").await;
            server.succeed(&format!("append {reason}"), b"part").await;
            server.succeed(&format!("close {reason} --reason {reason}"), b"").await;
        }
        let (polled, sent) = join(server.run("tail idle", b""), server.run("tail idle --live sse", b"")).await;
        for (ended, reason, code, data) in [
            (polled, "abandoned", 1, ""),
            (sent, "abandoned", 1, ""),
            (server.run("read failed", b"").await, "failed", 1, "part"),
            (server.run("read cancelled", b"").await, "cancelled", 0, "part"),
        ] {
            assert!(ended.err.contains(&format!("closed as {reason}")), "{}", ended.err);
            assert_eq!((ended.code, &ended.out[..]), (code, data.as_bytes()), "{reason}");
        }
        let info: Value = serde_json::from_str(&text(server, "info idle --json").await).unwrap();
        assert!(
            info["close_reason"] == "abandoned" && info["idle_timeout_seconds"] == 1,
            "{info}"
        );
    });
}

#[test]
fn tail_prints_nothing_of_a_recreated_stream() {
    with_server(async |server| {
        server.succeed("create t -t text", b"").await;
        server.succeed("append t", b"old").await;
        let out = Output::default();
        let recreate = async {
            until("the old data", async || out.text() == "old").await;
            server.succeed("rm t", b"").await;
            server.succeed("create t -t text", b"").await;
            server.succeed("append t", b"new and longer").await;
        };
        let (tail, ()) = join(server.run_into("tail t -n 1", b"", out.clone()), recreate).await;
        assert_eq!((tail.code, out.text().as_str()), (1, "old"), "{}", tail.err);
    });
}

#[test]
fn follow_prints_the_streams_of_a_prefix() {
    with_server(async |server| {
        server.succeed("create chat/a -t json", b"").await;
        server.succeed("append chat/a", b"[1,2]").await;
        server.succeed("create other/a -t json", b"").await;
        server.succeed("append other/a", b"[0]").await;
        let out = Output::default();
        let write = pin!(async {
            until("the last message", async || out.text() == "chat/a 2\n").await;
            server.succeed("create chat/b -t text", b"").await;
            server.succeed("append chat/b", b"x\ny\n").await;
            until("the new stream", async || {
                out.text() == "chat/a 2\nchat/b x\nchat/b y\n"
            })
            .await;
        });
        let follow = pin!(server.run_into("follow --prefix chat -n 1", b"", out.clone()));
        if let Either::Left((finished, _)) = select(follow, write).await {
            panic!("follow exited: {}", finished.err);
        }
    });
}

#[test]
fn retention_is_changed_and_removed() {
    with_server(async |server| {
        server.succeed("bucket create logs --retention-age 7d", b"").await;
        server.succeed("create logs/a", b"").await;
        server.succeed("bucket update logs --retention-age 1h", b"").await;
        server.succeed("create logs/b", b"").await;
        server
            .succeed("update logs/a --retention-age None --retention-bytes 1KiB", b"")
            .await;
        for (stream, expected) in [("a", (None, Some(1024))), ("b", (Some(3600), None))] {
            let info: Value = serde_json::from_str(&text(server, &format!("info logs/{stream} --json")).await).unwrap();
            let found = (info["retention_seconds"].as_u64(), info["retention_bytes"].as_u64());
            assert_eq!(found, expected, "{stream}");
        }
    });
}

#[test]
fn a_read_never_omits_what_the_snapshot_has_replaced() {
    with_server(async |server| {
        let event = r#"{"type":"user","key":"ada","value":1,"headers":{"operation":"insert"}}"#;
        server.succeed("create j -t json", b"").await;
        server.succeed("append j", event.as_bytes()).await;
        server.succeed("compact j", b"").await;
        assert_eq!(server.run("read j", b"").await.err, "");
        server.succeed("compact j --trim", b"").await;
        server.succeed("append j", b"2").await;
        let partial = server.run("read j", b"").await;
        assert!(
            partial.code == 1 && partial.out.is_empty() && partial.err.contains("--offset snapshot"),
            "{}",
            partial.err
        );
        assert_eq!(text(server, "read j --offset snapshot").await, format!("{event}\n2\n"));
        let with_offsets = format!("- {event}\n{:020} 2\n", event.len() + 1);
        assert_eq!(text(server, "read j --offset snapshot --offsets").await, with_offsets);

        server.succeed("append j", b"3").await;
        server.succeed("update j --retention-bytes 2", b"").await;
        server.expect("read j --offset snapshot", b"", 1, "trimmed").await;
    });
}
