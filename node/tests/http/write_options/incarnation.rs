//! `Stream-Incarnation` in the requests and responses of writes.

use super::{FOREIGN, INCARNATION, summary, token};
use crate::{
    server::{TEXT, header, with_server, within},
    three_nodes::{end, three},
};

#[test]
fn every_node_returns_and_checks_the_same_token() {
    within(async {
        let servers = three(|_| {}).await;
        // A write with a token waits until its node has negotiated the log format.
        for server in &servers {
            let missing = server.call("DELETE", "log", &[(INCARNATION, FOREIGN)], b"").await;
            assert_eq!(summary(&missing), "404 stream_not_found");
        }
        let mut previous = FOREIGN.to_owned();
        // At least two of the nodes forward.
        for creator in &servers {
            let current = token(&creator.call("PUT", "log", &TEXT, b"").await);
            assert_ne!(current, previous);
            for server in &servers {
                assert_eq!(token(&server.append("log", b"a").await), current);
                assert_eq!(token(&server.call("HEAD", "log", &[], b"").await), current);
                let stale = server
                    .call("POST", "log", &[TEXT[0], (INCARNATION, &previous)], b"x")
                    .await;
                assert_eq!(summary(&stale), "412 incarnation_mismatch");
                assert_eq!(token(&stale), current);
                let fresh = server
                    .call("POST", "log", &[TEXT[0], (INCARNATION, &current)], b"b")
                    .await;
                assert_eq!(token(&fresh), current);
            }
            assert_eq!(creator.read("log").await, "ababab");
            let deleted = creator.call("DELETE", "log", &[(INCARNATION, &current)], b"").await;
            assert_eq!(summary(&deleted), "204");
            previous = current;
        }
        end(servers).await;
    });
}

#[test]
fn a_stale_token_is_rejected_before_all_other_conditions() {
    with_server(async |server| {
        let json = ("content-type", "application/json");
        let old = token(&server.call("PUT", "log", &[json], b"").await);
        server.call("DELETE", "log", &[], b"").await;
        let current = token(&server.call("PUT", "log", &[json], b"").await);
        let producer = [
            json,
            ("producer-id", "p"),
            ("producer-epoch", "0"),
            ("producer-seq", "0"),
        ];
        assert_eq!(token(&server.call("POST", "log", &producer, b"1").await), current);
        let limit = ("stream-retention-bytes", "9");
        let table: [(&str, &[_], &[u8], &str); 11] = [
            ("POST", &producer, b"1", "204"),
            ("POST", &[json], b"{", "400 invalid_json"),
            ("POST", &TEXT, b"a", "409 content_type_mismatch"),
            (
                "POST",
                &[json, ("if-match", "\"0:0:0\"")],
                b"2",
                "412 precondition_failed",
            ),
            ("POST", &[json, ("if-none-match", "*")], b"2", "412 precondition_failed"),
            ("PUT", &[json], b"", "200"),
            ("PUT", &TEXT, b"", "409 stream_exists"),
            (
                "PUT",
                &[("stream-forked-from", "/v1/stream/other")],
                b"",
                "409 stream_exists",
            ),
            ("PATCH", &[limit], b"", "204"),
            ("POST", &[("stream-closed", "true")], b"", "204"),
            ("DELETE", &[], b"", "204"),
        ];
        for (method, headers, body, expected) in table {
            let with = |token| [headers, &[(INCARNATION, token)]].concat();
            let stale = server.call(method, "log", &with(&old), body).await;
            assert_eq!(summary(&stale), "412 incarnation_mismatch", "{method} {headers:?}");
            assert_eq!(
                (token(&stale), header(stale.headers(), "cache-control")),
                (current.clone(), "no-store")
            );
            let fresh = server.call(method, "log", &with(&current), body).await;
            assert_eq!(summary(&fresh), expected, "{method} {headers:?}");
            if fresh.headers().contains_key("stream-next-offset") {
                assert_eq!(token(&fresh), current, "{method} {headers:?}");
            }
        }
    });
}

#[test]
fn a_put_with_a_token_creates_nothing() {
    with_server(async |server| {
        server.create("source").await;
        let only_on = (INCARNATION, FOREIGN);
        for other in [TEXT[0], ("stream-forked-from", "/v1/stream/source")] {
            for path in ["log", "fresh/log"] {
                let response = server.call("PUT", path, &[other, only_on], b"").await;
                assert_eq!(summary(&response), "412 incarnation_mismatch");
                assert!(!response.headers().contains_key(INCARNATION));
                assert_eq!(
                    summary(&server.call("GET", path, &[], b"").await),
                    "404 stream_not_found"
                );
            }
        }
        assert_eq!(
            summary(&server.call_at("GET", "/fresh", &[], b"").await),
            "404 bucket_not_found"
        );
        for method in ["PUT", "POST", "PATCH", "DELETE"] {
            let headers = [TEXT[0], ("stream-retention-age", "9"), (INCARNATION, "17")];
            let response = server.call(method, "source", &headers, b"a").await;
            assert_eq!(summary(&response), "400 bad_header", "{method}");
        }
    });
}

#[test]
fn a_qualified_fork_offset_names_the_incarnation_of_the_source() {
    with_server(async |server| {
        let old = token(&server.call("PUT", "source", &TEXT, b"ab").await);
        server.call("DELETE", "source", &[], b"").await;
        let current = token(&server.call("PUT", "source", &TEXT, b"cd").await);
        let fork = async |offset: String| {
            let headers = [
                ("stream-forked-from", "/v1/stream/source"),
                ("stream-fork-offset", &offset),
            ];
            server.call("PUT", "fork", &headers, b"").await
        };
        for offset in [1, 99] {
            let stale = fork(format!("{offset:020}~{old}")).await;
            assert_eq!(
                (summary(&stale), token(&stale)),
                ("412 incarnation_mismatch".into(), current.clone())
            );
        }
        assert_eq!(summary(&fork("1~2".into()).await), "400 bad_offset");
        let created = fork(format!("1~{current}")).await;
        assert_eq!(summary(&created), "201");
        assert_ne!(token(&created), current);
        assert_eq!(server.read("fork").await, "c");

        assert_eq!(summary(&fork(format!("1~{old}")).await), "412 incarnation_mismatch");
        server.call("DELETE", "source", &[], b"").await;
        let repeated = fork(format!("1~{current}")).await;
        assert_eq!((summary(&repeated), token(&repeated)), ("200".into(), token(&created)));
        let gone = server
            .call("POST", "source", &[TEXT[0], (INCARNATION, &old)], b"x")
            .await;
        assert_eq!(summary(&gone), "410 stream_gone");
    });
}
