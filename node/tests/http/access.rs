//! Access: what requests may do with which token, and how much of it.

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use net::rt;
use node::{
    access::{Access, JwtOptions, NewToken, Right, Rules},
    config::Config,
    server::Environment,
};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

use crate::server::{Server, TEXT, assert_error, code, environment, header, with_environment, with_server};

pub(crate) use node_testkit::cluster::OPERATOR;

pub(crate) const WRITER: &str = "of the writer";
pub(crate) const READER: &str = "of the reader";

/// Runs a test against a node with these rules, besides those of [`ruled`].
pub(crate) fn with_rules(more: &str, test: impl AsyncFnOnce(&Server)) {
    with_rules_in(ruled(more), test);
}

/// The same in an environment that has rules.
pub(crate) fn with_rules_in(environment: Environment, test: impl AsyncFnOnce(&Server)) {
    with_environment(environment, use_rules, test);
}

/// The setting that goes with an environment that has rules.
pub(crate) fn use_rules(config: &mut Config) {
    config.access.rules = Some("access.toml".to_owned());
}

/// The entry of a token whose text is its name. Without scopes, it applies to all streams.
pub(crate) fn entry(name: &str, rights: &[Right], on: &[&str], expires_ms: Option<u64>) -> String {
    let on: Vec<String> = on.iter().map(|scope| (*scope).to_owned()).collect();
    let token = NewToken {
        name,
        token: name,
        rights,
        on: &on,
        expires_ms,
    };
    token.to_toml()
}

/// An environment where the writer may do everything with streams, the reader may read the bucket `chat`, and `more` holds.
pub(crate) fn ruled(more: &str) -> Environment {
    let access = Access::closed(Some(JwtOptions::default()));
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(issuer().public_key()) });
    access.set_keys(&json!({ "keys": [key] }).to_string()).expect("a key");
    access.set_rules(rules(more));
    Environment {
        access: Arc::new(access),
        ..environment()
    }
}

/// The rules of [`ruled`].
pub(crate) fn rules(more: &str) -> Rules {
    let everything = [Right::Read, Right::Append, Right::Create, Right::Delete];
    let chat = ["chat".to_owned()];
    let token = |name, token, rights, on| {
        NewToken {
            name,
            token,
            rights,
            on,
            expires_ms: None,
        }
        .to_toml()
    };
    let rules = [
        token("operator", OPERATOR, &[Right::Operate], &[]),
        token("writer", WRITER, &everything, &[]),
        token("reader", READER, &[Right::Read], &chat),
        more.to_owned(),
    ];
    Rules::parse(&rules.concat()).expect("valid rules")
}

fn issuer() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a key")
}

/// A JSON Web Token that expires in the year 2100.
pub(crate) fn jwt(subject: &str, scope: &str) -> String {
    let claims = json!({ "sub": subject, "scope": scope, "exp": 4_102_444_800_u64 });
    let text = [json!({ "alg": "EdDSA" }), claims].map(|part| BASE64.encode(part.to_string()));
    let text = text.join(".");
    format!("{text}.{}", BASE64.encode(issuer().sign(text.as_bytes())))
}

/// The status of a request with a token, and the code of an error.
pub(crate) async fn ask(server: &Server, token: &str, method: &str, path: &str, body: &[u8]) -> (u16, String) {
    let authorization = format!("Bearer {token}");
    let headers = [TEXT[0], ("authorization", authorization.as_str())];
    let headers = if token.is_empty() { &headers[..1] } else { &headers };
    let answer = server.call_at(method, path, headers, body).await;
    let is_error = answer.status().as_u16() >= 400 && method != "HEAD";
    (
        answer.status().as_u16(),
        if is_error { code(&answer) } else { String::new() },
    )
}

#[test]
fn each_request_needs_its_right() {
    with_rules("", async |server: &Server| {
        let table = [
            // Refusals say nothing of what exists.
            ("", "GET", "/v1/stream/chat/a", 401),
            ("", "PUT", "/v1/stream/chat/a", 401),
            ("wrong", "GET", "/v1/stream/chat/a", 401),
            (READER, "PUT", "/v1/stream/chat/a", 403),
            (READER, "GET", "/v1/stream/chat/a", 404),
            (WRITER, "PUT", "/v1/stream/chat/a", 201),
            (WRITER, "PUT", "/v1/stream/other/a", 201),
            (WRITER, "POST", "/v1/stream/chat/a", 204),
            ("", "GET", "/v1/stream/chat/a", 401),
            (READER, "GET", "/v1/stream/chat/a", 200),
            (READER, "HEAD", "/chat/a", 200),
            (READER, "GET", "/v1/stream/other/a", 403),
            (READER, "GET", "/v1/stream/other/missing", 403),
            (READER, "POST", "/v1/stream/chat/a", 403),
            (READER, "DELETE", "/v1/stream/chat/a", 403),
            (READER, "PUT", "/chat/a/retention/00000000000000000001", 403),
            (READER, "GET", "/chat/streams", 200),
            (READER, "GET", "/other/streams", 403),
            (READER, "GET", "/other", 403),
            (READER, "PUT", "/chat-2", 403),
            (READER, "GET", "/metrics", 403),
            (WRITER, "GET", "/cluster/status", 403),
            (OPERATOR, "GET", "/cluster/status", 200),
            (OPERATOR, "GET", "/metrics", 200),
            (OPERATOR, "GET", "/v1/stream/chat/a", 403),
            (WRITER, "POST", "/cluster/purge-log", 403),
            ("", "POST", "/cluster/purge-log", 401),
            (OPERATOR, "POST", "/cluster/purge-log", 200),
            // Open to all.
            ("", "GET", "/healthz", 200),
            ("", "GET", "/readyz/serving", 200),
            ("", "GET", "/", 200),
            ("", "GET", "/openapi.json", 200),
            ("", "OPTIONS", "/v1/stream/chat/a", 204),
        ];
        for (token, method, path, expected) in table {
            let body: &[u8] = if method == "POST" { b"one" } else { b"" };
            let (status, code) = ask(server, token, method, path, body).await;
            assert_eq!(status, expected, "{token:?} {method} {path}: {code}");
            match status {
                401 => assert!(method == "HEAD" || code == "unauthorized", "{code}"),
                403 => assert!(method == "HEAD" || code == "forbidden", "{code}"),
                _ => {}
            }
        }
        let denied = server.call_at("GET", "/v1/stream/chat/a", &[], b"").await;
        assert_eq!(
            header(denied.headers(), "www-authenticate"),
            "Bearer realm=\"holdfast\""
        );
    });
}

#[test]
fn a_fork_needs_the_right_to_read_its_source() {
    let more = NewToken {
        name: "forker",
        token: "of the forker",
        rights: &[Right::Read, Right::Create],
        on: &["chat".to_owned()],
        expires_ms: None,
    };
    with_rules(&more.to_toml(), async |server: &Server| {
        for path in ["/v1/stream/chat/a", "/v1/stream/secret/a"] {
            assert_eq!(ask(server, WRITER, "PUT", path, b"").await.0, 201);
        }
        for (source, expected) in [
            ("/v1/stream/secret/a", 403),
            ("/v1/stream/secret/missing", 403),
            ("/v1/stream/chat/a", 201),
        ] {
            let headers = [
                ("authorization", "Bearer of the forker"),
                ("stream-forked-from", source),
            ];
            let forked = server.call("PUT", "chat/fork", &headers, b"").await;
            assert_eq!(forked.status(), expected, "{source}");
        }
    });
}

#[test]
fn reads_take_the_token_from_the_query_or_a_cookie() {
    with_rules("", async |server: &Server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"one").await.0, 201);
        let cookie = format!("a=b; holdfast_token={}", WRITER.replace(' ', "%20"));
        let query = format!(
            "/v1/stream/chat/a?offset=-1&access_token={}",
            WRITER.replace(' ', "%20")
        );
        let list = query.replace("/v1/stream/chat/a?offset=-1&", "/chat/streams?");
        let table = [
            ("GET", query.as_str(), &[][..], 200),
            ("GET", "/v1/stream/chat/a", &[("cookie", cookie.as_str())], 200),
            ("GET", &list, &[], 200),
            ("GET", "/chat/streams", &[("cookie", cookie.as_str())], 200),
            // A page of another site could make a browser send these.
            ("POST", &query, &[], 401),
            ("POST", "/v1/stream/chat/a", &[("cookie", cookie.as_str())], 401),
            ("DELETE", "/v1/stream/chat/a", &[("cookie", cookie.as_str())], 401),
            ("GET", "/v1/stream/chat/a", &[("authorization", "Basic YTpi")], 401),
        ];
        for (method, path, headers, expected) in table {
            let headers = [&TEXT[..], headers].concat();
            let answer = server
                .call_at(method, path, &headers, if method == "POST" { b"x" } else { b"" })
                .await;
            assert_eq!(answer.status(), expected, "{method} {path}");
        }
        let read = server.call_at("GET", &query, &[], b"").await;
        assert_eq!(header(read.headers(), "cache-control"), "private, no-cache");
        assert_eq!(
            header(read.headers(), "vary"),
            "authorization, cookie, stream-incarnation"
        );
    });
}

#[test]
fn documents_in_streams_have_an_origin_of_their_own() {
    with_rules("", async |server: &Server| {
        let token = ("authorization", "Bearer of the writer");
        for (name, content_type) in [("a", "text/html"), ("b", "image/svg+xml"), ("c", "text/xsl")] {
            let created = server
                .call("PUT", name, &[token, ("content-type", content_type)], b"<a/>")
                .await;
            assert_eq!(created.status(), 201);
            let read = server.call("GET", name, &[token], b"").await;
            assert!(
                header(read.headers(), "content-security-policy").starts_with("sandbox"),
                "{content_type}"
            );
        }
        let console = server.call_at("GET", "/", &[("accept", "text/html")], b"").await;
        assert!(header(console.headers(), "content-security-policy").starts_with("default-src"));
    });
}

#[test]
fn a_list_of_buckets_has_only_those_that_may_be_read() {
    with_rules(
        "[anonymous]\nrights = [\"read\"]\non = [\"open\"]\n",
        async |server: &Server| {
            for path in ["/v1/stream/chat/a", "/v1/stream/other/a", "/v1/stream/open/a"] {
                assert_eq!(ask(server, WRITER, "PUT", path, b"one").await.0, 201);
            }
            for (token, expected) in [
                ("", &["open"][..]),
                (READER, &["chat", "open"]),
                (WRITER, &["chat", "open", "other"]),
            ] {
                let authorization = format!("Bearer {token}");
                let headers = [("authorization", authorization.as_str())];
                let headers = if token.is_empty() { &[][..] } else { &headers };
                let answer = server.call_at("GET", "/cluster/buckets", headers, b"").await;
                let page: serde_json::Value = serde_json::from_slice(answer.body()).expect("JSON");
                let found: Vec<_> = page["buckets"]
                    .as_array()
                    .expect("a list")
                    .iter()
                    .map(|bucket| &bucket["bucket_id"])
                    .collect();
                assert_eq!(found, expected, "{token:?}");
            }
            let read = server.call("GET", "open/a", &[], b"").await;
            assert_eq!(
                (read.status().as_u16(), header(read.headers(), "cache-control")),
                (200, "private, no-cache")
            );
        },
    );
}

#[test]
fn limits_answer_429_until_there_is_room_again() {
    let limits = "[[bucket]]\nname = \"few\"\nstreams = 2\nstored = \"10B\"\nreaders = 1\n\
                  [[bucket]]\nname = \"slow\"\nrequests_per_second = 2\n";
    with_rules(limits, async |server: &Server| {
        for path in ["/v1/stream/few/a", "/v1/stream/few/b", "/v1/stream/slow/a"] {
            assert_eq!(ask(server, WRITER, "PUT", path, b"").await.0, 201, "{path}");
        }
        // Requests a second.
        let slow = ("/v1/stream/slow/a", &[("authorization", "Bearer of the writer")]);
        let limited = server.call_at("GET", slow.0, slow.1, b"").await;
        assert_error(&limited, 429, "rate_limited");
        assert_eq!(header(limited.headers(), "retry-after"), "1");
        rt::sleep(Duration::from_secs(1)).await;
        assert_eq!(server.call_at("GET", slow.0, slow.1, b"").await.status(), 200);

        // Streams, except for those that exist.
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/few/c", b"").await.0, 429);
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/few/b", b"").await.0, 200);
        // Stored bytes. A deletion shows within two seconds.
        assert_eq!(
            ask(server, WRITER, "POST", "/v1/stream/few/a", b"0123456789").await.0,
            204
        );
        assert_eq!(ask(server, WRITER, "POST", "/v1/stream/few/a", b"x").await.0, 429);
        assert_eq!(ask(server, WRITER, "DELETE", "/v1/stream/few/a", b"").await.0, 204);
        rt::sleep(Duration::from_millis(2500)).await;
        assert_eq!(ask(server, WRITER, "POST", "/v1/stream/few/b", b"x").await.0, 204);
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/few/c", b"").await.0, 201);
        // Live readers, until one leaves.
        let live = format!(
            "/v1/stream/few/b?offset=-1&live=sse&access_token={}",
            WRITER.replace(' ', "%20")
        );
        let first = server.open_at(&live).await;
        assert_eq!(first.status(), 200);
        assert_eq!(server.open_at(&live).await.status(), 429);
        drop(first);
        for _ in 0..100 {
            if server.open_at(&live).await.status() == 200 {
                return;
            }
            rt::sleep(Duration::from_millis(20)).await;
        }
        panic!("the place of the reader that left is not free");
    });
}

#[test]
fn a_long_read_keeps_to_the_bytes_a_second() {
    let anonymous = "[anonymous]\non = \"all\"\nrights = [\"read\"]\nbytes_per_second = \"1MiB\"\n";
    with_rules(anonymous, async |server: &Server| {
        let bytes = vec![b'x'; 3 << 20];
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/long", &bytes).await.0, 201);
        let began = rt::Instant::now();
        assert_eq!(server.read("long").await.len(), bytes.len());
        // Half a second's worth is there at once, and the last piece is sent on credit.
        assert!(began.elapsed() >= Duration::from_millis(1500), "{:?}", began.elapsed());
    });
}

#[test]
fn a_single_node_with_rules_answers_no_other_node() {
    // What a node is told that wants to join the server.
    let told = async |server: &Server| {
        let [address] = crate::ports::free_authorities();
        let config = crate::three_nodes::member("other", 2, &address, &[server.node.address().to_string()]);
        let other = Server::start(config, environment()).await;
        loop {
            let answer = other.call_at("GET", "/readyz/cluster", &[], b"").await;
            let text = String::from_utf8_lossy(answer.body()).into_owned();
            let mut reasons = ["belongs to cluster", "closed the connection"].into_iter();
            if let Some(reason) = reasons.find(|reason| text.contains(reason)) {
                other.node.shutdown(Duration::ZERO).await;
                return reason;
            }
            rt::sleep(Duration::from_millis(20)).await;
        }
    };
    with_server(async |server: &Server| assert_eq!(told(server).await, "belongs to cluster"));
    with_rules("", async |server: &Server| {
        assert_eq!(told(server).await, "closed the connection")
    });
}
