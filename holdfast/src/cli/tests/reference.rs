//! The same commands against the reference server of the protocol, which `ci/differential/run` starts.

use std::time::Duration;

use futures_util::future::join;
use net::rt;

use super::{Finished, Output, TestServer, any_bytes, run_command, until};

struct ReferenceServer {
    url: String,
}

impl ReferenceServer {
    async fn run(&self, line: &str, input: &[u8]) -> Finished {
        run_command(&self.url, line, input, Output::default()).await
    }

    /// Runs a command that must succeed, and returns its output.
    async fn succeed(&self, line: &str, input: &[u8]) -> Vec<u8> {
        let finished = self.run(line, input).await;
        assert_eq!(finished.code, 0, "{line}: {}", finished.err);
        finished.out
    }
}

#[test]
#[ignore = "needs the URL of another server in REFERENCE_URL: ci/differential/run starts one"]
#[expect(
    clippy::disallowed_methods,
    reason = "the test has no arguments: its server is named by a variable"
)]
fn every_command_works_with_the_reference_server() {
    let url = std::env::var("REFERENCE_URL").expect("REFERENCE_URL names the server");
    let all = async {
        let server = ReferenceServer { url };
        check_bytes(&server).await;
        check_lines(&server).await;
        check_messages(&server).await;
        for live in ["long-poll", "sse"] {
            check_tail(&server, live).await;
        }
        check_missing_buckets(&server).await;
        check_copy(&server).await;
    };
    let finished = rt::block_on(async { rt::timeout(Duration::from_secs(120), all).await });
    finished.expect("a runtime").expect("no test takes two minutes");
}

/// The server was started for this run, so the name is free.
fn name(of: &str) -> String {
    format!("cli/{of}")
}

async fn check_bytes(server: &ReferenceServer) {
    let raw = name("raw");
    let bytes: Vec<u8> = (0..3_000_000u32)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect();
    server.succeed(&format!("create {raw} --ttl 600s"), b"").await;
    // A repeated run is stored once, though it takes several appends.
    for _ in 0..2 {
        server
            .succeed(&format!("append {raw} --producer p --epoch 0"), &bytes)
            .await;
    }
    assert!(server.succeed(&format!("read {raw}"), b"").await == bytes);
    let info = String::from_utf8(server.succeed(&format!("info {raw}"), b"").await).unwrap();
    assert!(
        info.contains("application/octet-stream") && info.contains("600"),
        "{info}"
    );
    server.succeed(&format!("close {raw}"), b"").await;
    let refused = server.run(&format!("append {raw}"), b"more").await;
    assert_eq!(refused.code, 1);
    assert!(refused.err.contains("closed"), "{}", refused.err);
    server.succeed(&format!("rm {raw}"), b"").await;
    for command in ["read", "info", "rm", "tail", "close"] {
        let gone = server.run(&format!("{command} {raw}"), b"").await;
        assert_eq!(gone.code, 1, "{command}: {}", gone.err);
        assert!(gone.err.contains("404"), "{command}: {}", gone.err);
    }
}

async fn check_lines(server: &ReferenceServer) {
    let log = name("log");
    server.succeed(&format!("create {log} -t text"), b"").await;
    let lines: String = (0..200).map(|number| format!("{number},\n")).collect();
    let line = format!("append {log} --lines --in-flight 4 --producer p --epoch 0");
    server.succeed(&line, lines.as_bytes()).await;
    server.succeed(&line, lines.as_bytes()).await;
    let read = server.succeed(&format!("read {log}"), b"").await;
    assert_eq!(String::from_utf8(read).unwrap(), lines);
}

async fn check_messages(server: &ReferenceServer) {
    let log = name("messages");
    server.succeed(&format!("create {log} -t json"), b"").await;
    server.succeed(&format!("append {log}"), b"[{\"a\": 1}, \"x,]\"]").await;
    server.succeed(&format!("append {log} --lines"), b"[3]\n\n4\n").await;
    let read = server.succeed(&format!("read {log}"), b"").await;
    assert_eq!(String::from_utf8(read).unwrap(), "{\"a\":1}\n\"x,]\"\n[3]\n4\n");
    let refused = server.run(&format!("append {log}"), b"nonsense").await;
    assert_eq!(refused.code, 1, "{}", refused.err);
}

/// A tail prints concurrent appends until the stream is closed.
async fn check_tail(server: &ReferenceServer, live: &str) {
    let log = name(live);
    server.succeed(&format!("create {log}"), b"").await;
    server.succeed(&format!("append {log}"), b"before ").await;
    let output = Output::default();
    let tail = format!("tail {log} --offset -1 --live {live}");
    let following = run_command(&server.url, &tail, b"", output.clone());
    let writing = async {
        until("the beginning", async || output.bytes() == b"before ").await;
        server.succeed(&format!("append {log}"), b"\xff\0 one ").await;
        until("the first", async || output.bytes() == b"before \xff\0 one ").await;
        server.succeed(&format!("append {log}"), b"two").await;
        server.succeed(&format!("close {log}"), b"").await;
    };
    let (finished, ()) = join(following, writing).await;
    assert_eq!(finished.code, 0, "{live}: {}", finished.err);
    assert_eq!(finished.out, b"before \xff\0 one two", "{live}");
}

/// The protocol has no buckets.
async fn check_missing_buckets(server: &ReferenceServer) {
    let finished = server.run("ls chat", b"").await;
    assert_eq!(finished.code, 1, "{}", finished.err);
    assert!(finished.err.contains("does not support buckets"), "{}", finished.err);
}

async fn check_copy(server: &ReferenceServer) {
    let own = TestServer::start(Default::default(), |_| {}).await;
    for (kind, input) in [
        ("bytes", any_bytes()),
        ("json", br#"[{"a": [1, "x y"]}, [2]]"#.to_vec()),
    ] {
        let stream = name(&format!("copied-{kind}"));
        server
            .succeed(&format!("create {stream} -t {kind} --ttl 600s"), b"")
            .await;
        for command in ["append", "append", "close"] {
            server.succeed(&format!("{command} {stream}"), &input).await;
            own.expect(
                &format!("copy {stream} --from {}", server.url),
                b"",
                0,
                "copied 1 stream",
            )
            .await;
            let read = format!("read {stream}");
            assert!(own.succeed(&read, b"").await == server.succeed(&read, b"").await);
        }
    }
    own.expect(&format!("copy * --from {}", server.url), b"", 1, "--names")
        .await;
    own.node.shutdown(Duration::ZERO).await;
}
