//! The audit log.

use bytes::Bytes;
use harness::{Builder, TIMEOUT};
use http::Request;
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, ClientOptions},
};

use super::{BINARY, run};

#[test]
fn destructive_and_admin_requests_are_logged_with_their_client() {
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().join("access.toml");
    let (rights, file) = ("read,append,create,delete,operate", rules.to_str().unwrap());
    let created = run(&["token", "create", "clean\nup", "--rights", rights, "--file", file]);
    let token = String::from_utf8(created.stdout).unwrap().trim().to_owned();
    let mut server = Builder::new(BINARY, directory.path()).node("node");
    server.settings.set("access.rules", &rules).set("log.filter", "info");
    server.start_ready().unwrap();
    // The request, and the action and further text of its line.
    let table = [
        ("PUT", "/v1/stream/chat/a", "abc", None),
        ("GET", "/cluster/nodes", "", None),
        ("PUT", "/v1/retention/chat/a?offset=3", "", Some(("trim", "offset=3"))),
        (
            "PATCH",
            "/v1/stream/chat/a",
            "",
            Some(("set_retention", "bytes=1000000")),
        ),
        ("PATCH", "/chat", "", Some(("set_retention", "bytes=1000000"))),
        (
            "POST",
            "/cluster/operations",
            r#"{"do":"drain","node":9}"#,
            Some(("admin", "drain")),
        ),
        (
            "DELETE",
            "/v1/stream/chat/a",
            "",
            Some(("delete_stream", "/chat/a\" status=204")),
        ),
        ("DELETE", "/v1/stream/chat/a", "", Some(("delete_stream", "status=404"))),
        ("DELETE", "/chat", "", Some(("delete_bucket", "address=127."))),
    ];
    let requests = async {
        let client = Client::new(ClientOptions::default());
        for (method, path, body, _) in table {
            let request = Request::builder()
                .method(method)
                .uri(server.url() + path)
                .header("authorization", format!("Bearer {token}"))
                .header("stream-retention-bytes", "1000000");
            client
                .call(request.body(Full::new(Bytes::from(body))).unwrap(), TIMEOUT)
                .await
                .unwrap();
        }
    };
    rt::block_on(requests).unwrap();
    server.wait_for_log("delete_bucket").unwrap();
    let log = server.log_since_start();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains(r#"event="audit""#)).collect();
    let expected: Vec<_> = table.iter().filter_map(|row| row.3).collect();
    assert_eq!(lines.len(), expected.len(), "{log}");
    for (line, (action, text)) in lines.iter().zip(expected) {
        assert!(
            line.contains(&format!(r#"action="{action}" client="token:clean\nup""#)) && line.contains(text),
            "{line}"
        );
    }
    assert!(!log.contains(&token));
}
