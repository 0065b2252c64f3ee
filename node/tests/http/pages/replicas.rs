//! Local reads whose token or `before` may come from a replica that is ahead.

use std::time::Duration;

use node_testkit::time::until;

use crate::{
    server::{TEXT, code, header, within},
    three_nodes::{end, three},
};

#[test]
fn a_replica_rejects_a_token_or_an_end_only_after_it_has_caught_up() {
    within(async {
        let mut servers = three(|config| config.http.request_deadline = Duration::from_secs(1)).await;
        let mut tokens = Vec::new();
        // Right after a write, another replica is often behind.
        for round in 0..12 {
            let (writer, reader) = (&servers[round % 3], &servers[(round + 1) % 3]);
            writer.call("DELETE", "s", &[], b"").await;
            let created = writer.call("PUT", "s", &TEXT, b"abc").await;
            let token = header(created.headers(), "stream-incarnation").to_owned();
            let expected = [("stream-incarnation", token.as_str())];
            let read = reader.call("GET", "s?consistency=local", &expected, b"").await;
            assert_eq!((read.status().as_u16(), &read.body()[..]), (200, &b"abc"[..]));
            writer.append("s", b"de").await;
            let page = reader
                .call("GET", "s?consistency=local&tail=1&before=5", &[], b"")
                .await;
            assert_eq!((page.status().as_u16(), &page.body()[..]), (200, &b"de"[..]));
            tokens.push(token);
        }
        let (old, current) = (tokens[0].as_str(), tokens[11].as_str());
        let stale = servers[0]
            .call("GET", "s?consistency=local", &[("stream-incarnation", old)], b"")
            .await;
        assert_eq!(code(&stale), "incarnation_mismatch");

        // Without a quorum, the replica cannot tell an old token from one that it has not seen yet.
        end(servers.split_off(1)).await;
        let alone = &servers[0];
        let is_unavailable = async || alone.call("HEAD", "s", &[], b"").await.status() == 503;
        until("the lease ends", is_unavailable).await;
        for (method, path, token, status) in [
            ("GET", "s?consistency=local", current, 200),
            ("GET", "s?consistency=local", old, 503),
            ("HEAD", "s?consistency=local", old, 503),
            ("GET", "s?consistency=local&before=6", current, 503),
        ] {
            let response = alone.call(method, path, &[("stream-incarnation", token)], b"").await;
            assert_eq!(response.status(), status, "{method} {path}");
        }
        end(servers).await;
    });
}
