//! `Stream-Claim` and `Stream-Discard`.

use node_testkit::cluster::{EDGE, TestCluster};

use super::{CREATE, INCARNATION, summary, token};
use crate::server::{Server, TEXT, with_server, within};

const CLAIM: (&str, &str) = ("stream-claim", "true");
const DISCARD: (&str, &str) = ("stream-discard", "true");
const CLOSE: (&str, &str) = ("stream-closed", "true");

/// Method, stream, headers, body, and the expected summary.
type Step<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)], &'a str, &'a str);

async fn steps(server: &Server, table: &[Step<'_>]) {
    for step @ (method, path, headers, body, expected) in table {
        let response = server.call(method, path, headers, body.as_bytes()).await;
        assert_eq!(summary(&response), *expected, "{step:?}");
    }
}

fn seq(value: &str) -> (&str, &str) {
    ("stream-seq", value)
}

#[test]
fn a_claim_has_one_winner_and_fences_lower_ranks() {
    let claim = |id, rank| {
        [
            CLAIM,
            seq(rank),
            ("producer-id", id),
            ("producer-epoch", "0"),
            ("producer-seq", "0"),
        ]
    };
    with_server(async |server| {
        let table: &[Step<'_>] = &[
            ("POST", "a", &claim("p", "1"), "", "404 stream_not_found"),
            ("PUT", "a", &[CLAIM, seq("1")], "", "400 bad_header"),
            ("POST", "a", &[CLAIM, seq("1"), CREATE], "", "400 bad_header"),
            ("PUT", "a", &TEXT, "", "201"),
            ("POST", "a", &[seq("1")], "", "400 empty_body"),
            ("POST", "a", &[CLAIM], "", "400 bad_header"),
            ("POST", "a", &[CLAIM, seq("1"), CLOSE], "", "400 bad_header"),
            ("POST", "a", &[CLAIM, seq("1"), TEXT[0]], "x", "400 bad_header"),
            ("POST", "a", &claim("p", "1"), "", "204"),
            ("POST", "a", &claim("p", "1"), "", "204"),
            ("POST", "a", &claim("rival", "1"), "", "409 stream_seq_conflict"),
            ("POST", "a", &claim("later", "2"), "", "204"),
            ("POST", "a", &[TEXT[0], seq("1+")], "x", "409 stream_seq_conflict"),
            ("POST", "a", &[CLOSE, seq("1-")], "", "409 stream_seq_conflict"),
            ("POST", "a", &[TEXT[0], CLOSE, seq("2+")], "answer", "204"),
            ("POST", "a", &[CLAIM, seq("3")], "", "409 stream_closed"),
        ];
        steps(server, table).await;
        assert_eq!(server.read("a").await, "answer");
    });
}

#[test]
fn a_discard_deletes_only_an_open_stream_without_forks() {
    within(async {
        let cluster = TestCluster::with_edge(|_| {}).await;
        let edge = cluster.node(EDGE);
        let source = token(&edge.call("PUT", "a", &TEXT, b"partial").await);
        let fork = token(
            &edge
                .call("PUT", "fork", &[("stream-forked-from", "/v1/stream/a")], b"")
                .await,
        );
        let closed = token(&edge.call("PUT", "closed", &[CLOSE], b"").await);
        let discard = |token| [DISCARD, (INCARNATION, token)];
        let table: &[Step<'_>] = &[
            ("DELETE", "closed", &discard(&closed[..]), "", "409 stream_closed"),
            ("DELETE", "a", &[DISCARD], "", "400 bad_header"),
            ("DELETE", "a", &discard(&source), "", "409 stream_has_forks"),
            ("DELETE", "fork", &discard(&fork), "", "204"),
            ("DELETE", "a", &discard(&source), "", "204"),
            ("PUT", "a", &TEXT, "answer", "201"),
            ("DELETE", "a", &discard(&source), "", "412 incarnation_mismatch"),
        ];
        steps(edge, table).await;
        assert_eq!(edge.read("a").await, "answer");
        cluster.end().await;
    });
}
