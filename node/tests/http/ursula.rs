//! What programs that were written for Ursula expect.

use bytes::Bytes;
use http::Response;
use node::config::Config;
use serde_json::Value;

use crate::{
    live::Events,
    server::{Server, TEXT, code, header, producer, with_config, with_server, within},
    three_nodes::{end, three},
};

async fn get(server: &Server, path: &str) -> Response<Bytes> {
    server.call_at("GET", path, &[], b"").await
}

fn json(response: &Response<Bytes>) -> Value {
    serde_json::from_slice(response.body()).expect("JSON")
}

/// Creates `chat/a` with "old", and appends "new". Returns the cursors between them, from every kind of read.
async fn cursors(server: &Server) -> Vec<String> {
    server.call("PUT", "chat/a", &TEXT, b"old").await;
    let (_, control) = Events::open(server, "chat/a?offset=-1&live=sse")
        .await
        .data_and_control()
        .await;
    let mut cursors = vec![control["streamCursor"].as_str().expect("text").to_owned()];
    for path in ["/chat/a", "/chat/a?offset=-1&live=long-poll", "/chat/a/bootstrap"] {
        cursors.push(header(get(server, path).await.headers(), "stream-cursor").to_owned());
    }
    server.append("chat/a", b"new").await;
    cursors
}

#[test]
fn a_cursor_without_an_offset_does_not_restart_the_stream() {
    with_server(async |server: &Server| {
        for cursor in cursors(server).await.into_iter().chain(["foreign".to_owned()]) {
            for name in ["cursor", "stream-cursor", "live=sse&cursor"] {
                assert_eq!(
                    code(&get(server, &format!("/chat/a?{name}={cursor}")).await),
                    "missing_offset"
                );
            }
            assert_eq!(
                get(server, &format!("/chat/a?tail=1&cursor={cursor}")).await.body(),
                "new"
            );
        }
        assert_eq!(get(server, "/chat/a?cursor=").await.body(), "oldnew");
    });
}

#[test]
fn a_cursor_with_an_offset_resumes_only_its_own_stream() {
    let enable = |config: &mut Config| config.http.offset_in_cursors = true;
    with_config(enable, async |server: &Server| {
        let cursors = cursors(server).await;
        server.call("PUT", "chat/b", &TEXT, b"another stream").await;
        for cursor in &cursors {
            for name in ["cursor", "stream-cursor", "live=long-poll&cursor", "tail=9&cursor"] {
                assert_eq!(
                    get(server, &format!("/chat/a?{name}={cursor}")).await.body(),
                    "new",
                    "{name}"
                );
            }
            let mut events = Events::open(server, &format!("chat/a?live=sse&cursor={cursor}")).await;
            assert_eq!(events.data_and_control().await.0, "new");
            assert_eq!(
                get(server, &format!("/chat/a?offset=-1&cursor={cursor}")).await.body(),
                "oldnew"
            );
            assert_eq!(
                code(&get(server, &format!("/chat/b?cursor={cursor}")).await),
                "missing_offset"
            );
        }
        server.call("DELETE", "chat/a", &[], b"").await;
        server.call("PUT", "chat/a", &TEXT, b"recreated").await;
        for cursor in &cursors {
            assert_eq!(get(server, &format!("/chat/a?cursor={cursor}")).await.status(), 412);
        }
    });
}

#[test]
fn the_redirect_has_the_position_of_its_snapshot() {
    const OFFSET: &str = "00000000000000000003";
    with_server(async |server: &Server| {
        server.call("PUT", "chat/a", &TEXT, b"old").await;
        server
            .call_at("PUT", &format!("/chat/a/snapshot/{OFFSET}"), &TEXT, b"state")
            .await;
        for up_to_date in ["true", ""] {
            let redirect = get(server, "/chat/a/snapshot").await;
            assert_eq!(redirect.status(), 307);
            let names = ["stream-next-offset", "stream-snapshot-offset", "stream-up-to-date"];
            assert_eq!(
                names.map(|name| header(redirect.headers(), name)),
                [OFFSET, OFFSET, up_to_date]
            );
            server.append("chat/a", b"new").await;
        }
    });
}

#[test]
fn a_sequence_gap_names_the_expected_number() {
    with_server(async |server: &Server| {
        server.create("s").await;
        server.call("POST", "s", &producer("p", "0", "0"), b"x").await;
        let gap = server.call("POST", "s", &producer("p", "0", "5"), b"x").await;
        assert_eq!(json(&gap)["error"]["expected_seq"], 1);
    });
}

#[test]
fn every_node_names_the_leader_of_the_first_group() {
    within(async {
        let servers = three(|_| {}).await;
        for server in &servers {
            let status = json(&get(server, "/cluster/status").await);
            assert!(status["leader_id"].is_u64(), "{status}");
            assert_eq!(status["leader_id"], status["groups"][0]["leader"]);
        }
        end(servers).await;
    });
}
