//! `http.stream_roots` and `http.streams_at_root`: further prefixes of the same streams and subscriptions.

use node::config::{Config, WriteRouting};
use serde_json::json;

use crate::{
    access::{WRITER, ask, jwt, ruled},
    server::{Server, TEXT, header, with_config, with_environment, within},
    three_nodes::{end, three},
};

const ROOTS: [&str; 3] = ["", "/db", "/v1/streams"];

fn with_roots(config: &mut Config) {
    config.http.stream_roots = ["/", "/db", "/v1/streams/"].map(str::to_owned).into();
}

#[test]
fn streams_forks_and_subscriptions_work_below_every_root() {
    with_config(with_roots, async |server: &Server| {
        for (number, root) in ROOTS.into_iter().enumerate() {
            let call = async |method, path: &str, headers: &[(&str, &str)], body: &[u8]| {
                let response = server.call_at(method, &format!("{root}/{path}"), headers, body).await;
                assert!(response.status().is_success(), "{method} {root}/{path}: {response:?}");
                response
            };
            let (bucket, subscription) = (format!("bucket-{number}"), format!("__ds/subscriptions/s{number}"));
            let (stream, fork, wakes) = (
                format!("{bucket}/a"),
                format!("{bucket}/a/fork"),
                format!("wakes/{number}"),
            );
            call("PUT", &wakes, &[("content-type", "application/json")], b"").await;
            let pull = json!({ "type": "pull-wake", "pattern": format!("{bucket}/*"), "wake_stream": wakes });
            call("PUT", &subscription, &[], pull.to_string().as_bytes()).await;

            let created = call("PUT", &stream, &TEXT, b"one").await;
            assert!(
                header(created.headers(), "location").ends_with(&format!("{}{root}/{stream}", server.node.address()))
            );
            call(
                "PUT",
                &fork,
                &[("stream-forked-from", &format!("{root}/{stream}"))],
                b"",
            )
            .await;
            assert_eq!(server.read(&fork).await, "one");
            assert_eq!(
                call("GET", &format!("{stream}?live=false"), &[], b"").await.body(),
                "one"
            );

            call("GET", &format!("{wakes}?offset=-1&live=long-poll"), &[], b"").await;
            let claim = call("POST", &format!("{subscription}/claim"), &[], br#"{"worker":"w"}"#).await;
            assert!(String::from_utf8_lossy(claim.body()).contains(&stream));
            let listed = server.call_at("GET", &format!("/{bucket}/streams"), &[], b"").await;
            assert!(String::from_utf8_lossy(listed.body()).contains("a/fork"));
        }
    });
}

#[test]
fn permissions_apply_to_the_stream_whatever_the_root() {
    with_environment(ruled(""), with_roots, async |server: &Server| {
        for path in ["/v1/stream/inbox/ann", "/v1/stream/inbox/bob"] {
            assert_eq!(ask(server, WRITER, "PUT", path, b"").await.0, 201);
        }
        let ann = jwt("ann", "read:=inbox/ann");
        for root in ROOTS {
            for (method, name, status) in [("GET", "ann", 200), ("GET", "bob", 403), ("DELETE", "ann", 403)] {
                let path = format!("{root}/inbox/{name}");
                assert_eq!(ask(server, &ann, method, &path, b"").await.0, status, "{method} {path}");
            }
        }
    });
}

fn at_root(config: &mut Config) {
    config.http.streams_at_root = true;
}

#[test]
fn a_single_segment_is_a_stream_unless_the_server_or_the_query_claims_it() {
    with_config(at_root, async |server: &Server| {
        for name in ["chat", "a", "My.Stream", "streams", "room/1", "x/y/z"] {
            let path = format!("/{name}");
            let created = server.call_at("PUT", &path, &TEXT, b"one").await;
            assert_eq!(
                header(created.headers(), "location"),
                format!("http://{}{path}", server.node.address())
            );
            server.call_at("POST", &path, &TEXT, b"two").await;
            server
                .call_at("PUT", &format!("{path}-fork"), &[("stream-forked-from", &path)], b"")
                .await;
            assert_eq!(server.read(&format!("{name}-fork")).await, "onetwo");
        }
        for (method, path, status) in [
            ("PUT", "/chat?resource=bucket", 201),
            ("GET", "/chat/streams", 200),
            ("DELETE", "/chat?resource=bucket", 204),
            ("DELETE", "/streams?resource=bucket", 404),
            ("GET", "/chat", 200),
            ("GET", "/streams", 200),
            ("GET", "/", 200),
            ("GET", "/v1/copy", 200),
            ("GET", "/v1/copy/chat", 200),
            ("GET", "/__ds/jwks.json", 200),
            ("PUT", "/healthz", 405),
            ("PUT", "/openapi.json", 405),
            ("PUT", "/cluster", 404),
            ("PUT", "/v1/x", 404),
        ] {
            assert_eq!(
                server.call_at(method, path, &[], b"").await.status(),
                status,
                "{method} {path}"
            );
        }
    });
}

#[test]
fn a_stream_at_the_root_has_the_permissions_of_the_default_bucket() {
    with_environment(ruled(""), at_root, async |server: &Server| {
        for (scope, status) in [("create:chat", 403), ("create:=_default/chat", 201)] {
            assert_eq!(
                ask(server, &jwt("ann", scope), "PUT", "/chat", b"").await.0,
                status,
                "{scope}"
            );
        }
    });
}

#[test]
fn a_redirect_keeps_the_root() {
    within(async {
        let servers = three(|config| {
            with_roots(config);
            config.http.write_routing = WriteRouting::Redirect;
        })
        .await;
        let mut redirects = 0;
        for server in &servers {
            let response = server.call_at("PUT", "/db/chat/a", &TEXT, b"").await;
            if response.status() == 307 {
                assert!(header(response.headers(), "location").ends_with("/db/chat/a"));
                redirects += 1;
            }
        }
        assert_ne!(redirects, 0);
        end(servers).await;
    });
}
