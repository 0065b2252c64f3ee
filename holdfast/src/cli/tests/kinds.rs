//! A command acts only on the kind of resource that it names.

use std::sync::Arc;

use http::Request;
use net::rt;
use node::config::Config;

use super::{Output, TestServer, run_command, variables, with_configured_server, with_server};
use crate::{
    cli::{ServerArgs, client::Server},
    http_client::mock::{MockServer, response},
};

/// Every command for one stream, with `{}` for its name.
const STREAM_COMMANDS: [&str; 12] = [
    "create {} -t json",
    "append {}",
    "append {} -t json",
    "read {}",
    "tail {}",
    "info {}",
    "update {} --retention-age 1h",
    "update {} --retention-age 1h --dry-run",
    "compact {}",
    "close {}",
    "rm {} --dry-run",
    "rm {}",
];

/// The status of a response, and its `Stream-Retention-Age`.
async fn send(server: &TestServer, method: &str, path: &str, body: &'static str) -> (u16, Option<String>) {
    let client = Server::new(&ServerArgs::default(), variables(&server.base(), None)).unwrap();
    let request = Request::builder()
        .method(method)
        .uri(format!("{}{path}", client.url))
        .header("content-type", "application/json");
    match client.call(request, body).await {
        Ok(response) => {
            let age = response.headers().get("stream-retention-age");
            let age = age.map(|age| age.to_str().unwrap().to_owned());
            (response.status().as_u16(), age)
        }
        Err(failure) => (failure.status().unwrap(), None),
    }
}

#[test]
fn stream_commands_leave_buckets_alone() {
    with_server(async |server| {
        server.succeed("bucket create audit --retention-age 7d", b"").await;
        let url = format!("http://{}/audit", server.config.server.listen);
        for name in ["/audit", "/audit?resource=bucket", "/missing", url.as_str()] {
            for command in STREAM_COMMANDS {
                let line = command.replace("{}", name);
                server.expect(&line, b"1", 1, "use `holdfast bucket`").await;
            }
        }
        assert_eq!(
            send(server, "GET", "/audit", "").await,
            (200, Some("604800".to_owned()))
        );
        assert_eq!(server.succeed("bucket list", b"").await, b"audit\n");
    });
}

#[test]
fn stream_commands_leave_subscriptions_snapshots_and_other_routes_alone() {
    with_server(async |server| {
        server.succeed("create chat/a -t json", b"").await;
        server.succeed("append chat/a", b"1").await;
        let (subscription, snapshot) = (
            "/v1/stream/__ds/subscriptions/jobs",
            "/chat/a/snapshot/00000000000000000002",
        );
        let definition = r#"{"type":"pull-wake","pattern":"jobs/*","wake_stream":"wake/jobs"}"#;
        assert_eq!(send(server, "PUT", subscription, definition).await.0, 201);
        assert_eq!(send(server, "PUT", snapshot, "[]").await.0, 204);
        for name in [
            "__ds/subscriptions/jobs",
            subscription,
            snapshot,
            "/chat/a/retention/00000000000000000002",
            "/chat/streams",
            "/cluster/backup",
            "/v1/append",
            "/metrics",
        ] {
            for command in STREAM_COMMANDS {
                let line = command.replace("{}", name);
                server.expect(&line, b"1", 1, "is not a stream").await;
            }
        }
        for path in [subscription, snapshot] {
            assert_eq!(send(server, "GET", path, "").await.0, 200, "{path}");
        }
        assert_eq!(server.succeed("read /chat/a", b"").await, b"1\n");
    });
}

#[test]
fn a_path_of_one_segment_is_a_stream_at_the_root() {
    let at_root = |config: &mut Config| config.http.streams_at_root = true;
    with_configured_server(Arc::default(), at_root, async |server| {
        server.succeed("create /audit", b"").await;
        server.succeed("append /audit", b"data").await;
        server.succeed("bucket create audit", b"").await;
        server.succeed("bucket delete audit", b"").await;
        assert_eq!(server.succeed("read /audit", b"").await, b"data");
        server.succeed("rm /audit", b"").await;
    });
}

#[test]
fn a_server_that_does_not_list_its_methods_has_a_stream_at_every_path() {
    let test = async {
        for rejection in ["405 Method Not Allowed", "501 Not Implemented"] {
            let responses = [rejection, "404 Not Found", "204 No Content"].map(|status| response(status, ""));
            let other = MockServer::start(None, responses.into()).await;
            let finished = run_command(&other.address, "rm /audit", b"", Output::default()).await;
            assert_eq!(finished.code, 0, "{}", finished.err);
            assert!(other.requests()[2].starts_with("delete /audit "));
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_bucket_is_recognized_behind_a_proxy_that_blocks_the_probe() {
    let test = async {
        let proxy = MockServer::start(None, vec![response("403 Forbidden", ""), response("200 OK", "")]).await;
        let finished = run_command(&proxy.address, "rm /audit", b"", Output::default()).await;
        assert!(finished.err.contains("use `holdfast bucket`"), "{}", finished.err);
        assert_eq!((finished.code, proxy.requests().len()), (1, 2));
    };
    rt::block_on(test).unwrap();
}

#[test]
fn bucket_commands_leave_streams_alone() {
    with_server(async |server| {
        server.succeed("create chat/room", b"").await;
        // Below this URL, the path of a bucket is that of a stream, as on a server without buckets.
        let url = format!("--url http://{}/chat", server.config.server.listen);
        for (command, code) in [
            ("delete chat/room".to_owned(), 2),
            ("update /v1/stream/chat/room --retention-age 1h".to_owned(), 2),
            (format!("create room {url}"), 1),
            (format!("create other {url}"), 1),
            (format!("update room --retention-age 1h {url}"), 1),
            (format!("delete room {url}"), 1),
        ] {
            let line = format!("bucket {command}");
            server.expect(&line, b"", code, "use `holdfast stream`").await;
        }
        assert_eq!(server.succeed("ls --all", b"").await, b"chat/room\n");
        assert_eq!(send(server, "HEAD", "/chat/room", "").await, (200, None));
    });
}
