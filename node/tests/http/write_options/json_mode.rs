//! `Stream-Mode: json`.

use super::{JSON_MODE, LD, summary};
use crate::{
    pages::fixture::with_fixture,
    server::{TEXT, header, with_server, within},
    three_nodes::{end, three},
};

#[test]
fn a_suffixed_type_holds_messages_only_in_json_mode() {
    with_server(async |server| {
        let created = server.call("PUT", "messages", &[LD, JSON_MODE], b"[1, 2]").await;
        assert_eq!(summary(&created), "201");
        assert_eq!(
            summary(&server.call("POST", "messages", &[LD], b"{\"a\": 3}").await),
            "204"
        );
        assert_eq!(
            summary(&server.call("POST", "messages", &[LD], b"{").await),
            "400 invalid_json"
        );
        assert_eq!(
            summary(&server.call("POST", "messages", &[LD], b"[]").await),
            "400 empty_body"
        );
        let read = server.call("GET", "messages", &[], b"").await;
        assert_eq!(read.body(), "[1,2,{\"a\":3}]");
        assert_eq!(header(read.headers(), "content-type"), LD.1);
        let repeated = server.call("PUT", "messages", &[LD, JSON_MODE], b"").await;
        for response in [created, repeated, read, server.call("HEAD", "messages", &[], b"").await] {
            assert_eq!(header(response.headers(), "stream-mode"), "json", "{response:?}");
        }
        assert_eq!(
            summary(&server.call("PUT", "messages", &[LD], b"").await),
            "409 stream_exists"
        );

        let created = server.call("PUT", "bytes", &[LD], b"[1, 2]").await;
        assert!(!created.headers().contains_key("stream-mode"));
        assert_eq!(
            summary(&server.call("POST", "bytes", &[LD, JSON_MODE], b"{").await),
            "204"
        );
        assert_eq!(server.read("bytes").await, "[1, 2]{");
        assert_eq!(
            summary(&server.call("PUT", "bytes", &[LD, JSON_MODE], b"").await),
            "409 stream_exists"
        );

        for headers in [[TEXT[0], JSON_MODE], [LD, ("stream-mode", "bytes")]] {
            assert_eq!(
                summary(&server.call("PUT", "bad", &headers, b"").await),
                "400 bad_header"
            );
        }
    });
}

#[test]
fn the_mode_survives_tiering_and_a_restart() {
    with_fixture(
        |_| {},
        async |fixture| {
            fixture.server.call("PUT", "log", &[LD, JSON_MODE], b"[1, 2]").await;
            fixture.tier().await;
            fixture.restart(|_| {}).await;
            fixture.server.call("POST", "log", &[LD], b"[3, 4]").await;
            assert_eq!(fixture.server.read("log?tail=3").await, "[2,3,4]");
        },
    );
}

#[test]
fn a_fork_inherits_the_mode() {
    with_server(async |server| {
        server.call("PUT", "messages", &[LD, JSON_MODE], b"[10,20,30]").await;
        let from = ("stream-forked-from", "/v1/stream/messages");
        let at = [from, ("stream-fork-offset", "0"), ("stream-fork-sub-offset", "2")];
        for expected in ["201", "200"] {
            let forked = server.call("PUT", "fork", &at, b"[4]").await;
            assert_eq!(
                (&summary(&forked)[..], header(forked.headers(), "stream-mode")),
                (expected, "json")
            );
        }
        assert_eq!(summary(&server.call("POST", "fork", &[LD], b" 5 ").await), "204");
        assert_eq!(server.read("fork").await, "[10,20,4,5]");
        let inside = server
            .call("PUT", "other", &[from, ("stream-fork-offset", "1")], b"")
            .await;
        assert_eq!(summary(&inside), "400 bad_offset");

        server.call("PUT", "bytes", &[LD], b"{").await;
        let headers = [("stream-forked-from", "/v1/stream/bytes"), JSON_MODE];
        assert_eq!(
            summary(&server.call("PUT", "other", &headers, b"").await),
            "409 content_type_mismatch"
        );
        assert_eq!(summary(&server.call("PUT", "other", &headers[..1], b"").await), "201");
        assert_eq!(
            summary(&server.call("PUT", "other", &headers, b"").await),
            "409 stream_exists"
        );
    });
}

/// A follower applies the creation later than the leader acknowledges it, so it may frame the body for the previous incarnation.
#[test]
fn every_node_frames_for_the_current_mode_right_after_a_recreation() {
    within(async {
        let servers = three(|_| {}).await;
        for round in 0..18 {
            let (creator, writer) = (&servers[round / 6], &servers[round / 2 % 3]);
            let (headers, body, expected): (&[_], &[u8], _) = match round % 2 {
                0 => (&[LD, JSON_MODE], b"[1, 2]", "[1,2]"),
                _ => (&[LD], b"[1, ", "[1, "),
            };
            assert_eq!(summary(&creator.call("PUT", "log", headers, b"").await), "201");
            assert_eq!(summary(&writer.call("POST", "log", &[LD], body).await), "204");
            assert_eq!(writer.read("log").await, expected);
            assert_eq!(summary(&creator.call("DELETE", "log", &[], b"").await), "204");
        }
        end(servers).await;
    });
}
