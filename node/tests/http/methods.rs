//! Every method of a stream, as the protocol specifies.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use net::{
    conn::{HyperExec, HyperIo, HyperTimer},
    rt,
};
use node::config::CacheScope;

use crate::server::{Server, TEXT, assert_error, code, header, producer, with_config, with_server};

const CLOSED: (&str, &str) = ("stream-closed", "true");

#[test]
fn location_uses_the_host_and_scheme_of_the_client() {
    with_config(
        |config| config.access.required = Some(false),
        async |server: &Server| {
            let by_proxies = [("host", "ds.example"), ("x-forwarded-proto", "https, http")];
            let made = server.call("PUT", "a", &by_proxies, b"").await;
            assert_eq!(header(made.headers(), "location"), "https://ds.example/v1/stream/a");
            let made = server.call("PUT", "b", &by_proxies[..1], b"").await;
            assert_eq!(header(made.headers(), "location"), "http://ds.example/v1/stream/b");
        },
    );
}

#[test]
fn a_stream_is_created_appended_to_read_and_deleted() {
    with_server(async |server: &Server| {
        let created = server.call("PUT", "a/b", &TEXT, b"one ").await;
        assert_eq!(created.status(), 201);
        let location = format!("http://{}/v1/stream/a/b", server.node.address());
        assert_eq!(header(created.headers(), "location"), location);
        assert_eq!(header(created.headers(), "content-type"), "text/plain");
        assert_eq!(header(created.headers(), "stream-next-offset"), "00000000000000000004");

        let again = server.call("PUT", "a/b", &TEXT, b"ignored").await;
        assert_eq!(again.status(), 200);
        assert_eq!(header(again.headers(), "stream-next-offset"), "00000000000000000004");

        let appended = server.append("a/b", b"two").await;
        assert_eq!(header(appended.headers(), "stream-next-offset"), "00000000000000000007");

        let read = server.call("GET", "a/b", &[], b"").await;
        assert_eq!(read.status(), 200);
        assert_eq!(read.body(), "one two");
        assert_eq!(header(read.headers(), "stream-next-offset"), "00000000000000000007");
        assert_eq!(header(read.headers(), "stream-up-to-date"), "true");
        assert_eq!(header(read.headers(), "content-length"), "7");
        assert!(!read.headers().contains_key("stream-closed"));

        let rest = server.call("GET", "a/b?offset=00000000000000000004", &[], b"").await;
        assert_eq!(rest.body(), "two");

        let head = server.call("HEAD", "a/b", &[], b"").await;
        assert_eq!(head.status(), 200);
        assert_eq!(header(head.headers(), "cache-control"), "no-store");
        assert_eq!(header(head.headers(), "stream-next-offset"), "00000000000000000007");
        assert_eq!(header(head.headers(), "etag"), header(read.headers(), "etag"));

        assert_eq!(server.call("DELETE", "a/b", &[], b"").await.status(), 204);
        let gone = server.call("GET", "a/b", &[], b"").await;
        assert_error(&gone, 404, "stream_not_found");
        assert_eq!(server.call("DELETE", "a/b", &[], b"").await.status(), 404);
        assert_eq!(server.call("HEAD", "a/b", &[], b"").await.status(), 404);
    });
}

#[test]
fn a_producer_is_idempotent_and_fenced() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let table = [
            // epoch, seq, status, code, (header, value)
            ("0", "1", 409, "producer_seq_conflict", ("producer-expected-seq", "0")),
            ("0", "1", 409, "producer_seq_conflict", ("producer-received-seq", "1")),
            ("0", "0", 200, "", ("producer-seq", "0")),
            ("0", "1", 200, "", ("producer-seq", "1")),
            ("0", "0", 204, "", ("producer-seq", "1")),
            ("0", "3", 409, "producer_seq_conflict", ("producer-expected-seq", "2")),
            ("0", "3", 409, "producer_seq_conflict", ("producer-received-seq", "3")),
            ("2", "1", 400, "producer_seq_not_zero", ("", "")),
            ("2", "0", 200, "", ("producer-epoch", "2")),
            ("1", "0", 403, "producer_fenced", ("producer-epoch", "2")),
        ];
        for (epoch, seq, status, expected, (name, value)) in table {
            let answer = server.call("POST", "s", &producer("p", epoch, seq), b"x").await;
            assert_eq!(answer.status(), status, "{epoch}.{seq}: {:?}", answer.body());
            if !expected.is_empty() {
                assert_eq!(code(&answer), expected);
            }
            if !name.is_empty() {
                assert_eq!(header(answer.headers(), name), value, "{epoch}.{seq}");
            }
        }
        assert_eq!(server.read("s").await, "xxx");
    });
}

/// The body of a PUT is the producer's first append. A retry as PUT or POST stores nothing.
#[test]
fn a_put_accepts_producer_headers_for_its_body() {
    with_server(async |server: &Server| {
        let put = |seq| [&producer("p", "3", seq)[..], &[("stream-seq", "b")]].concat();
        let table = [
            // method, headers, body, status, code, Producer-Seq
            ("PUT", put("1"), "one", 409, "producer_seq_conflict", None),
            ("PUT", put("x"), "one", 400, "bad_producer", None),
            ("PUT", put("0"), "one", 201, "", Some("0")),
            ("PUT", put("0"), "one", 200, "", Some("0")),
            ("POST", put("0"), "one", 204, "", Some("0")),
            ("POST", put("1"), "two", 409, "stream_seq_conflict", None),
            ("POST", producer("p", "3", "1").to_vec(), "two", 200, "", Some("1")),
            ("PUT", put("0"), "one", 200, "", Some("1")),
            ("PUT", vec![TEXT[0]], "other", 200, "", None),
        ];
        for path in ["s", "demo/log"] {
            for (method, headers, body, status, expected, seq) in &table {
                let answer = server.call(method, path, headers, body.as_bytes()).await;
                assert_eq!(answer.status(), *status, "{method} {headers:?}: {:?}", answer.body());
                if !expected.is_empty() {
                    assert_eq!(code(&answer), *expected);
                }
                let producer_seq = answer
                    .headers()
                    .get("producer-seq")
                    .map(|seq| seq.to_str().expect("digits"));
                assert_eq!(producer_seq, *seq, "{method} {headers:?}");
            }
            assert_eq!(server.read(path).await, "onetwo");
        }

        // Without a body, the first append is still to come.
        assert_eq!(
            server
                .call("PUT", "empty", &producer("p", "0", "0"), b"")
                .await
                .status(),
            201
        );
        assert_eq!(
            server
                .call("POST", "empty", &producer("p", "0", "0"), b"one")
                .await
                .status(),
            200
        );
        assert_eq!(server.read("empty").await, "one");

        let json = [&[("content-type", "application/json")], &producer("p", "0", "0")[1..]].concat();
        assert_eq!(server.call("PUT", "json", &json, b"[]").await.status(), 201);
        assert_eq!(server.call("POST", "json", &json, b"[1]").await.status(), 200);
        assert_eq!(server.call("PUT", "json2", &json, b"[1,2]").await.status(), 201);
        assert_eq!(server.call("POST", "json2", &json, b"[1,2]").await.status(), 204);
        assert_eq!(server.read("json2").await, "[1,2]");

        let closing = [&producer("p", "0", "0")[..], &[CLOSED]].concat();
        assert_eq!(server.call("PUT", "all", &closing, b"all").await.status(), 201);
        assert_eq!(server.call("PUT", "all", &closing, b"all").await.status(), 200);
        assert_eq!(server.call("POST", "all", &closing, b"all").await.status(), 204);
        assert_eq!(server.read("all").await, "all");
    });
}

/// RFC 9110, 13.1.2: a write changes nothing if `If-None-Match` matches the stream.
#[test]
fn if_none_match_makes_a_write_conditional() {
    with_server(async |server: &Server| {
        let any = [TEXT[0], ("if-none-match", "*")];
        assert_eq!(server.call("PUT", "s", &any, b"one").await.status(), 201);
        let there = server.call("HEAD", "s", &[], b"").await;
        let tag = header(there.headers(), "etag").to_owned();
        let same = [TEXT[0], ("if-none-match", tag.as_str())];
        for headers in [any, same] {
            for method in ["PUT", "POST", "DELETE"] {
                let answer = server.call(method, "s", &headers, b"x").await;
                assert_eq!(
                    (answer.status().as_u16(), code(&answer).as_str()),
                    (412, "precondition_failed"),
                    "{method} {headers:?}"
                );
                assert_eq!(header(answer.headers(), "etag"), tag);
            }
        }
        assert_eq!(server.read("s").await, "one");
        server.append("s", b" two").await;
        assert_eq!(server.call("POST", "s", &same, b" three").await.status(), 204);
        assert_eq!(server.call("PUT", "s", &same, b"").await.status(), 200);
        assert_eq!(server.call("POST", "none", &any, b"x").await.status(), 404);
        // Other errors take precedence over the condition.
        let html = [("content-type", "text/html"), any[1]];
        assert_eq!(
            code(&server.call("POST", "s", &html, b"x").await),
            "content_type_mismatch"
        );
        assert_eq!(code(&server.call("PUT", "s", &html, b"x").await), "stream_exists");
        let no_tag = [TEXT[0], ("if-none-match", "one")];
        assert_eq!(code(&server.call("PUT", "none", &no_tag, b"x").await), "bad_condition");
        assert_eq!(server.call("GET", "none", &[], b"").await.status(), 404);
        assert_eq!(server.read("s").await, "one two three");
        assert_eq!(server.call("DELETE", "s", &same, b"").await.status(), 204);
    });
}

#[test]
fn a_closed_stream_stays_closed() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let closed = server.call("POST", "s", &[TEXT[0], CLOSED], b"last").await;
        assert_eq!(closed.status(), 204);
        assert_eq!(header(closed.headers(), "stream-closed"), "true");
        assert_eq!(server.call("POST", "s", &[CLOSED], b"").await.status(), 204);

        let refused = server
            .call("POST", "s", &[("content-type", "application/json")], b"no json")
            .await;
        assert_error(&refused, 409, "stream_closed");
        assert_eq!(header(refused.headers(), "stream-closed"), "true");
        assert_eq!(header(refused.headers(), "stream-next-offset"), "00000000000000000004");

        for (path, body) in [
            ("s", "last"),
            ("s?offset=now", ""),
            ("s?offset=00000000000000000004", ""),
        ] {
            let read = server.call("GET", path, &[], b"").await;
            assert_eq!((read.status().as_u16(), read.body()), (200, &body.into()), "{path}");
            assert_eq!(header(read.headers(), "stream-closed"), "true", "{path}");
            assert_eq!(header(read.headers(), "stream-up-to-date"), "true", "{path}");
        }
        // A repeated PUT must ask for the same closed state.
        assert_eq!(server.call("PUT", "s", &TEXT, b"").await.status(), 409);
        assert_eq!(server.call("PUT", "s", &[TEXT[0], CLOSED], b"").await.status(), 200);
        assert_eq!(
            server
                .call("PUT", "born-closed", &[TEXT[0], CLOSED], b"all")
                .await
                .status(),
            201
        );
        assert_eq!(server.call("POST", "born-closed", &TEXT, b"more").await.status(), 409);
    });
}

#[test]
fn an_append_is_checked_in_the_documented_order() {
    with_server(async |server: &Server| {
        let json = [("content-type", "application/json")];
        server.create("text").await;
        assert_eq!(server.call("PUT", "json", &json, b"").await.status(), 201);
        let table = [
            ("none", &json, &b"no json"[..], 404, "stream_not_found"),
            ("text", &json, b"no json", 409, "content_type_mismatch"),
            ("text", &json, b"[]", 409, "content_type_mismatch"),
            ("json", &json, b"no json", 400, "invalid_json"),
            ("json", &json, b"[]", 400, "empty_body"),
            ("json", &TEXT, b"text", 409, "content_type_mismatch"),
            ("none", &TEXT, b"", 400, "empty_body"),
        ];
        for (path, headers, body, status, expected) in table {
            let answer = server.call("POST", path, headers, body).await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (status, expected),
                "{path} {body:?}"
            );
        }
        let untyped = server.call("POST", "text", &[], b"x").await;
        assert_error(&untyped, 400, "missing_content_type");
        assert_eq!(server.read("text").await, "");
    });
}

#[test]
fn an_etag_matches_until_the_stream_changes() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let appended = server.append("s", b"one").await;
        let etag = header(appended.headers(), "etag").to_owned();
        let read = server.call("GET", "s", &[("if-none-match", &etag)], b"").await;
        assert_eq!((read.status().as_u16(), read.body().len()), (304, 0));
        assert_eq!(header(read.headers(), "etag"), etag);
        assert_eq!(
            server
                .call("HEAD", "s", &[("if-none-match", &etag)], b"")
                .await
                .status(),
            304
        );
        assert_eq!(
            server
                .call("GET", "s", &[("if-none-match", "\"other\"")], b"")
                .await
                .status(),
            200
        );

        let matching = [TEXT[0], ("if-match", &etag)];
        assert_eq!(server.call("POST", "s", &matching, b"two").await.status(), 204);
        let stale = server.call("POST", "s", &matching, b"three").await;
        assert_error(&stale, 412, "precondition_failed");
        assert_eq!(
            server.call("GET", "s", &[("if-none-match", &etag)], b"").await.status(),
            200
        );
        assert_eq!(
            server
                .call("PUT", "new", &[TEXT[0], ("if-match", "*")], b"")
                .await
                .status(),
            412
        );
        // An answer to `offset=now` has no ETag, because the tail moves.
        let now = server.call("GET", "s?offset=now", &[("if-none-match", "*")], b"").await;
        assert_eq!(now.status(), 200);
        assert_eq!(header(now.headers(), "cache-control"), "no-store");
        assert!(!now.headers().contains_key("etag"));
        assert_eq!(server.read("s").await, "onetwo");
    });
}

#[test]
fn stream_seq_must_increase_bytewise() {
    with_server(async |server: &Server| {
        server.create("s").await;
        for (seq, status) in [("2", 204), ("10", 409), ("2", 409), ("20", 204), ("a", 204), ("B", 409)] {
            let answer = server.call("POST", "s", &[TEXT[0], ("stream-seq", seq)], b"x").await;
            assert_eq!(answer.status(), status, "{seq}");
            // Three official clients recognise this conflict by its text.
            let is_conflict = std::str::from_utf8(answer.body()).is_ok_and(|body| body.contains("sequence conflict"));
            assert_eq!(is_conflict, status == 409, "{seq}: {:?}", answer.body());
        }
    });
}

/// The listing of a bucket returns offsets as numbers. Other servers count the second part of an offset in hexadecimal.
#[test]
fn only_unambiguous_offsets_are_accepted() {
    with_server(async |server: &Server| {
        server
            .call("PUT", "some-bucket/s", &[TEXT[0]], b"0123456789012345678901234")
            .await;
        let listed = server.call_at("GET", "/some-bucket/streams", &[], b"").await;
        let listed: serde_json::Value = serde_json::from_slice(listed.body()).expect("JSON");
        let tail = &listed["streams"][0]["tail_offset"];
        for (offset, status, expected) in [
            (tail.to_string(), 200, ""),
            ("23".to_owned(), 200, "34"),
            ("0".to_owned(), 200, "0123456789012345678901234"),
            (
                "0000000000000000_0000000000000000".to_owned(),
                200,
                "0123456789012345678901234",
            ),
            ("0000000000000002_0000000000000019".to_owned(), 400, "bad_offset"),
            (
                "9999999999999999_9999999999999999".to_owned(),
                400,
                "offset_beyond_tail",
            ),
            ("023".to_owned(), 400, "bad_offset"),
        ] {
            let answer = server
                .call("GET", &format!("some-bucket/s?offset={offset}"), &[], b"")
                .await;
            assert_eq!(answer.status(), status, "{offset}");
            match status {
                200 => assert_eq!(answer.body(), expected, "{offset}"),
                _ => assert_eq!(code(&answer), expected, "{offset}"),
            }
        }
        let fork = [
            ("stream-forked-from", "/v1/stream/some-bucket/s"),
            ("stream-fork-offset", "3"),
        ];
        assert_eq!(server.call("PUT", "some-bucket/fork", &fork, b"").await.status(), 201);
        assert_eq!(server.read("some-bucket/fork").await, "012");
    });
}

#[test]
fn json_messages_are_read_as_one_array() {
    with_server(async |server: &Server| {
        let json = [("content-type", "application/json; charset=utf-8")];
        assert_eq!(server.call("PUT", "s", &json, b"[]").await.status(), 201);
        assert_eq!(server.read("s").await, "[]");
        assert_eq!(server.call("GET", "s?offset=now", &[], b"").await.body(), "[]");
        let first = server.call("POST", "s", &json, br#" {"b": 1.0, "a": [1, 2]} "#).await;
        assert_eq!(first.status(), 204);
        assert_eq!(server.call("POST", "s", &json, br#"["x, y", [3]]"#).await.status(), 204);
        assert_eq!(server.read("s").await, r#"[{"b":1.0,"a":[1,2]},"x, y",[3]]"#);

        let offset = header(first.headers(), "stream-next-offset");
        let rest = server.call("GET", &format!("s?offset={offset}"), &[], b"").await;
        assert_eq!(rest.body(), r#"["x, y",[3]]"#);
        let inside = server.call("GET", "s?offset=00000000000000000003", &[], b"").await;
        assert_error(&inside, 400, "bad_offset");
    });
}

#[test]
fn every_answer_has_the_headers_for_browsers() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let calls = [
            ("GET", "s"),
            ("HEAD", "s"),
            ("GET", "none"),
            ("OPTIONS", "s"),
            ("TRACE", "s"),
            ("GET", "s?offset=x"),
        ];
        for (method, path) in calls {
            let answer = server.call(method, path, &[], b"").await;
            assert_eq!(
                header(answer.headers(), "x-content-type-options"),
                "nosniff",
                "{method} {path}"
            );
            assert_eq!(
                header(answer.headers(), "cross-origin-resource-policy"),
                "cross-origin",
                "{method} {path}"
            );
            assert_eq!(
                header(answer.headers(), "access-control-allow-origin"),
                "*",
                "{method} {path}"
            );
        }
    });
    with_origin(async |server: &Server| {
        let preflight = server.call("OPTIONS", "s", &[PAGE], b"").await;
        assert_eq!(preflight.status(), 204);
        let api = server.call_at("GET", "/openapi.json", &[], b"").await;
        let api: serde_json::Value = serde_json::from_slice(api.body()).expect("JSON");
        let (mut asked, mut answered) = (BTreeSet::new(), BTreeSet::new());
        headers_of(&api, &mut asked, &mut answered);

        // Pages may also send credentials for a proxy.
        asked.insert("authorization".to_owned());
        let allowed = listed(&preflight, "access-control-allow-headers");
        let refused: Vec<_> = asked.difference(&allowed).collect();
        assert!(refused.is_empty(), "the API understands them: {refused:?}");

        // Browsers always expose the first one, and pages don't need the second.
        for name in ["cache-control", "allow"] {
            answered.remove(name);
        }
        let shown = listed(&preflight, "access-control-expose-headers");
        let hidden: Vec<_> = answered.difference(&shown).collect();
        assert!(!answered.is_empty() && hidden.is_empty(), "{hidden:?}");
    });
}

/// A page of another origin, which `http.cors_origin` names.
const PAGE: (&str, &str) = ("origin", "https://app.example");

fn with_origin(test: impl AsyncFnOnce(&Server)) {
    with_config(|config| config.http.cors_origin = vec![PAGE.1.to_owned()], test);
}

/// Method, path, headers, body.
type Call<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)], &'a str);

/// Pages can read every header of every answer.
#[test]
fn cors_exposes_all_headers_of_all_answers() {
    // Headers that need no exposure: the safelist of the Fetch standard, those for the browser itself, and those of the
    // connection.
    let known = [
        "cache-control",
        "content-length",
        "content-type",
        "expires",
        "last-modified",
        "access-control-allow-origin",
        "access-control-allow-credentials",
        "access-control-expose-headers",
        "cross-origin-resource-policy",
        "x-content-type-options",
        "vary",
        "date",
        "connection",
        "transfer-encoding",
    ];
    with_origin(async |server: &Server| {
        let producing = |seq: &'static str| producer("p", "1", seq);
        let with = |more: &[(&'static str, &'static str)]| [&TEXT[..], more].concat();
        let ttl = with(&[("stream-ttl", "600"), ("stream-retention-age", "600")]);
        let until = with(&[
            ("stream-expires-at", "2099-01-01T00:00:00Z"),
            ("stream-retention-bytes", "5"),
        ]);
        let calls: [Call<'_>; 17] = [
            ("PUT", "/v1/stream/tree/s", &ttl, "some text"),
            ("PUT", "/v1/stream/tree/t", &until, "more than five bytes"),
            ("PUT", "/tree/t/snapshot/00000000000000000020", &TEXT, "all of it"),
            ("PUT", "/tree/t/retention/00000000000000000020", &[], ""),
            ("GET", "/tree/t?offset=00000000000000000005", &[], ""),
            ("HEAD", "/tree/s", &[], ""),
            ("HEAD", "/tree/t", &[], ""),
            ("GET", "/tree/s?offset=-1", &[], ""),
            ("GET", "/tree/t?offset=-1", &[], ""),
            ("GET", "/tree/s?offset=00000000000000000003&live=long-poll", &[], ""),
            ("POST", "/tree/s", &producing("0"), "a"),
            ("POST", "/tree/s", &producing("0"), "a"),
            ("POST", "/tree/s", &producing("7"), "b"),
            ("POST", "/tree/s", &with(&[("stream-closed", "true")]), "z"),
            ("POST", "/tree/s", &TEXT, "after the end"),
            ("GET", "/tree/s", &[], ""),
            ("GET", "/tree/nothing", &[], ""),
        ];
        let mut met = BTreeSet::new();
        for (method, path, headers, body) in calls {
            let headers = [headers, &[PAGE]].concat();
            let answer = server.call_at(method, path, &headers, body.as_bytes()).await;
            let shown = listed(&answer, "access-control-expose-headers");
            for name in answer.headers().keys().map(|name| name.as_str()) {
                assert!(known.contains(&name) || shown.contains(name), "{method} {path}: {name}");
                met.insert(name.to_owned());
            }
        }
        for name in [
            "stream-closed",
            "stream-earliest-offset",
            "producer-expected-seq",
            "stream-cursor",
            "location",
        ] {
            assert!(met.contains(name), "{name} was in none of the answers");
        }
    });
}

/// The names in a list header.
fn listed(answer: &Response<Bytes>, name: &str) -> BTreeSet<String> {
    let list = header(answer.headers(), name).split(',');
    list.map(|name| name.trim().to_owned()).collect()
}

/// The request and response headers in an OpenAPI description, in lower case.
fn headers_of(api: &serde_json::Value, asked: &mut BTreeSet<String>, answered: &mut BTreeSet<String>) {
    let below: Vec<&serde_json::Value> = match api {
        serde_json::Value::Object(fields) => fields.values().collect(),
        serde_json::Value::Array(items) => items.iter().collect(),
        _ => return,
    };
    if api["in"] == "header" {
        asked.extend(api["name"].as_str().map(str::to_lowercase));
    }
    // Only a response has both. In `components` and in schemas, the keys of `headers` are no header names.
    if api["description"].is_string()
        && let Some(headers) = api["headers"].as_object()
    {
        answered.extend(headers.keys().map(|name| name.to_lowercase()));
    }
    for part in below {
        headers_of(part, asked, answered);
    }
}

#[test]
fn only_a_shared_cache_may_reuse_a_read_without_asking() {
    let caching = |cache| {
        with_config(
            |config| config.http.cache = cache,
            async |server: &Server| {
                // The end of a closed stream may be cached; that of an open one must be revalidated.
                let closed = [TEXT[0], ("stream-closed", "true")];
                server.call("PUT", "s", &closed, b"some text").await;
                let read = server.call("GET", "s", &[], b"").await;
                let same = [("if-none-match", header(read.headers(), "etag"))];
                let again = server.call("GET", "s", &same, b"").await;
                assert_eq!((read.status().as_u16(), again.status().as_u16()), (200, 304));
                server
                    .call("PUT", "mortal", &[("stream-ttl", "60")], b"some text")
                    .await;
                let mortal = server.call("GET", "mortal", &[], b"").await;
                [read, again, mortal].map(|answer| header(answer.headers(), "cache-control").to_owned())
            },
        )
    };
    let public = "public, max-age=60, stale-while-revalidate=300";
    assert_eq!(caching(CacheScope::Public), [public, public, "public, no-cache"]);
    assert_eq!(caching(CacheScope::Private), ["private, no-cache"; 3]);
}

#[test]
fn cleartext_http2_is_accepted_by_prior_knowledge() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let io = HyperIo::new(server.connect().await);
        let handshake = http2::Builder::new(HyperExec).timer(HyperTimer::new()).handshake(io);
        let (mut sender, connection) = handshake.await.expect("both speak HTTP/2");
        drop(rt::spawn("client", async move { drop(connection.await) }));
        let url = format!("http://{}/v1/stream/s", server.node.address());
        let bodies = ["one,", "two,", "three"];
        for body in bodies {
            let request = Request::post(&url)
                .header("content-type", "text/plain")
                .body(Full::new(Bytes::from(body)));
            let answer = sender
                .send_request(request.expect("a request"))
                .await
                .expect("an answer");
            assert_eq!(answer.status(), 204);
        }
        let request = Request::get(&url).body(Full::new(Bytes::new())).expect("a request");
        let answer = sender.send_request(request).await.expect("an answer");
        assert_eq!(answer.status(), 200);
        let body = answer.into_body().collect().await.expect("a body").to_bytes();
        assert_eq!(body, bodies.concat());
    });
}
