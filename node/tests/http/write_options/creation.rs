//! `Stream-Create: true`.

use futures_util::future::join_all;

use super::{CREATE, FOREIGN, INCARNATION, JSON_MODE, LD, summary};
use crate::{
    access::with_rules,
    server::{TEXT, header, with_server, within},
    three_nodes::{end, three},
};

#[test]
fn the_first_append_creates_the_stream_with_its_settings() {
    with_server(async |server| {
        let settings = [("stream-ttl", "600"), ("stream-retention-bytes", "900"), JSON_MODE, LD];
        let headers = [&settings[..], &[CREATE]].concat();
        let first = server.call("POST", "inbox/ann", &headers, b"[1, 2]").await;
        assert_eq!(summary(&first), "204");
        assert_eq!(header(first.headers(), "stream-next-offset"), "00000000000000000004");
        // The settings of later requests are ignored.
        let second = server
            .call("POST", "inbox/ann", &[LD, CREATE, ("stream-ttl", "5")], b"3")
            .await;
        assert_eq!(summary(&second), "204");
        assert_eq!(server.read("inbox/ann").await, "[1,2,3]");
        let head = server.call("HEAD", "inbox/ann", &[], b"").await;
        for (name, value) in settings {
            assert_eq!(header(head.headers(), name), value);
        }

        let closing = [TEXT[0], CREATE, ("stream-closed", "true")];
        let closed = server.call("POST", "once", &closing, b"all").await;
        assert_eq!(
            (&summary(&closed)[..], header(closed.headers(), "stream-closed")),
            ("204", "true")
        );
        assert_eq!(server.read("once").await, "all");
    });
}

#[test]
fn an_invalid_request_creates_nothing() {
    with_server(async |server| {
        let table: [(&[_], &[u8], &str); 8] = [
            (&[TEXT[0], ("stream-create", "false")], b"a", "404 stream_not_found"),
            (&[TEXT[0], ("stream-create", "yes")], b"a", "400 bad_header"),
            (&[TEXT[0], CREATE, ("if-match", "*")], b"a", "400 bad_header"),
            (&[TEXT[0], CREATE, (INCARNATION, FOREIGN)], b"a", "400 bad_header"),
            (&[TEXT[0], CREATE, JSON_MODE], b"a", "400 bad_header"),
            (&[TEXT[0], CREATE, ("stream-ttl", "soon")], b"a", "400 bad_ttl"),
            (&[TEXT[0], CREATE], b"", "400 empty_body"),
            (&[CREATE], b"a", "400 missing_content_type"),
        ];
        for (headers, body, expected) in table {
            assert_eq!(
                summary(&server.call("POST", "log", headers, body).await),
                expected,
                "{headers:?}"
            );
        }
        assert_eq!(
            summary(&server.call("GET", "log", &[], b"").await),
            "404 stream_not_found"
        );
        let no_bucket = server.call_at("POST", "/missing/log", &[TEXT[0], CREATE], b"a").await;
        assert_eq!(summary(&no_bucket), "404 bucket_not_found");
    });
}

#[test]
fn racing_creators_store_each_append_once() {
    within(async {
        let servers = three(|_| {}).await;
        // Three producers, each through all nodes, with settings that conflict.
        let append = async |number: usize| {
            let (id, ttl) = (["a", "b", "c"][number / 3], (600 + number).to_string());
            let producer = [("producer-id", id), ("producer-epoch", "0"), ("producer-seq", "0")];
            let headers = [&producer[..], &[TEXT[0], CREATE, ("stream-ttl", &ttl)]].concat();
            summary(
                &servers[number % 3]
                    .call("POST", "race/log", &headers, id.as_bytes())
                    .await,
            )
        };
        let mut statuses = join_all((0..9).map(append)).await;
        statuses.sort();
        assert_eq!(statuses, [&["200"; 3][..], &["204"; 6]].concat());
        let mut stored = servers[0].read("race/log").await.to_vec();
        stored.sort_unstable();
        assert_eq!(stored, b"abc");
        end(servers).await;
    });
}

#[test]
fn creation_and_changes_of_retention_need_their_own_permissions() {
    let table = [
        ("\"append\"", "401", "401"),
        ("\"create\"", "401", "401"),
        ("\"append\", \"create\"", "204", "401"),
        ("\"append\", \"create\", \"delete\"", "204", "204"),
    ];
    for (rights, post, patch) in table {
        with_rules(
            &format!("[anonymous]\non = \"all\"\nrights = [{rights}]\n"),
            async |server| {
                let appended = server.call("POST", "chat/a", &[TEXT[0], CREATE], b"a").await;
                assert_eq!(appended.status().as_str(), post, "{rights}");
                for path in ["/chat/a", "/chat"] {
                    let patched = server
                        .call_at("PATCH", path, &[("stream-retention-age", "9")], b"")
                        .await;
                    assert_eq!(patched.status().as_str(), patch, "{rights} {path}");
                }
            },
        );
    }
}
