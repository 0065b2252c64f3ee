//! Buckets, and the bucketed URL of a stream.

use std::time::Duration;

use crate::server::{Server, TEXT, assert_error, code, header, with_server};

#[test]
fn both_url_shapes_address_the_same_stream() {
    with_server(async |server: &Server| {
        assert_eq!(server.call_at("PUT", "/demo", &[], b"").await.status(), 201);
        let made = server.call_at("PUT", "/demo/greeting", &TEXT, b"one,").await;
        assert_eq!(made.status(), 201);
        assert!(header(made.headers(), "location").ends_with("/demo/greeting"));
        let appended = server.call_at("POST", "/demo/greeting", &TEXT, b"two,").await;
        assert_eq!(appended.status(), 204);
        server.append("demo/greeting", b"three").await;

        let read = server.call_at("GET", "/demo/greeting?offset=-1", &[], b"").await;
        assert_eq!((read.status().as_u16(), &read.body()[..]), (200, &b"one,two,three"[..]));
        assert_eq!(server.read("demo/greeting").await, "one,two,three");
        let looked = server.call_at("HEAD", "/demo/greeting", &[], b"").await;
        assert_eq!(header(looked.headers(), "stream-next-offset"), "00000000000000000013");
        let preflight = server.call_at("OPTIONS", "/demo/greeting", &[], b"").await;
        assert_eq!(preflight.status(), 204);

        assert_eq!(server.call_at("DELETE", "/demo/greeting", &[], b"").await.status(), 204);
        let gone = server.call("GET", "demo/greeting", &[], b"").await;
        assert_error(&gone, 404, "stream_not_found");
    });
}

#[test]
fn bucketed_names_are_stricter_than_flat_ones() {
    with_server(async |server: &Server| {
        let long = format!("/demo/{}", "x".repeat(119));
        let table = [
            ("/abc/stream", "bad_bucket"),
            ("/Demo/stream", "bad_bucket"),
            ("/demo/a%2Fb", "bad_path"),
            ("/demo/a%00b", "bad_path"),
            ("/demo/a..b", "bad_path"),
            ("/demo/", "bad_path"),
            (&long, "bad_path"),
        ];
        for (path, expected) in table {
            let answer = server.call_at("PUT", path, &TEXT, b"").await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (400, expected),
                "{path}"
            );
        }
    });
}

async fn ask(server: &Server, method: &str, path: &str) -> (u16, String) {
    let answer = server.call_at(method, path, &TEXT, b"").await;
    let status = answer.status().as_u16();
    let body = match status {
        200 => {
            serde_json::from_slice::<serde_json::Value>(answer.body()).map_or(String::new(), |body| body.to_string())
        }
        201 | 204 => String::new(),
        _ => code(&answer),
    };
    (status, body)
}

#[test]
fn a_bucket_is_created_read_and_deleted_when_empty() {
    with_server(async |server: &Server| {
        let table = [
            ("GET", "/demo", 404, "bucket_not_found"),
            ("DELETE", "/demo", 404, "bucket_not_found"),
            ("PUT", "/demo", 201, ""),
            ("PUT", "/demo", 409, "bucket_exists"),
            ("GET", "/demo", 200, r#"{"bucket_id":"demo","streams":0}"#),
            ("PUT", "/demo/a", 201, ""),
            ("PUT", "/demo/b", 201, ""),
            ("PUT", "/demo/b", 200, ""),
            ("PUT", "/v1/stream/demo/deep/er", 201, ""),
            ("GET", "/demo", 200, r#"{"bucket_id":"demo","streams":3}"#),
            (
                "GET",
                "/demo?consistency=local",
                200,
                r#"{"bucket_id":"demo","streams":3}"#,
            ),
            ("DELETE", "/demo", 409, "bucket_not_empty"),
            ("DELETE", "/demo/a", 204, ""),
            ("DELETE", "/demo/b", 204, ""),
            ("DELETE", "/demo", 409, "bucket_not_empty"),
            ("DELETE", "/v1/stream/demo/deep/er", 204, ""),
            ("DELETE", "/demo", 204, ""),
            ("GET", "/demo", 404, "bucket_not_found"),
            ("PUT", "/demo", 201, ""),
            ("PUT", "/demo/a", 201, ""),
            ("POST", "/demo", 405, "method_not_allowed"),
            ("PUT", "/abc", 400, "bad_bucket"),
            ("PUT", "/v1/stream/a@b.org/inbox", 201, ""),
            ("GET", "/a%40b.org", 200, r#"{"bucket_id":"a@b.org","streams":1}"#),
            ("HEAD", "/a@b.org/streams", 200, ""),
            ("DELETE", "/v1/stream/a@b.org/inbox", 204, ""),
            ("DELETE", "/a@b.org", 204, ""),
            ("PUT", "/streams", 404, "route_not_found"),
            ("GET", "/demo?consistency=global", 400, "bad_query"),
        ];
        for (row, (method, path, status, body)) in table.into_iter().enumerate() {
            let answer = ask(server, method, path).await;
            // The body of a PUT of an existing stream is ignored.
            let answer = if path.contains("/b") && answer.0 == 200 {
                (200, String::new())
            } else {
                answer
            };
            assert_eq!(answer, (status, body.to_owned()), "row {row}: {method} {path}");
        }
        let head = server.call_at("HEAD", "/demo", &[], b"").await;
        assert_eq!((head.status().as_u16(), head.body().len()), (200, 0));
    });
}

#[test]
fn only_the_flat_route_creates_missing_buckets() {
    with_server(async |server: &Server| {
        for method in ["PUT", "POST", "GET", "DELETE"] {
            let answer = server.call_at(method, "/demo/a", &TEXT, b"x").await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (404, "bucket_not_found"),
                "{method}"
            );
        }
        let head = server.call_at("HEAD", "/demo/a", &[], b"").await;
        assert_eq!(head.status(), 404);

        server.create("demo/a").await;
        assert_eq!(ask(server, "GET", "/demo").await.0, 200);
        assert_eq!(ask(server, "PUT", "/demo/b").await.0, 201);
        for method in ["POST", "GET", "DELETE"] {
            let answer = server.call_at(method, "/demo/c", &TEXT, b"x").await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (404, "stream_not_found"),
                "{method}"
            );
        }

        assert_eq!(ask(server, "GET", "/_default").await.0, 404);
        server.create("alone").await;
        assert_eq!(
            ask(server, "GET", "/_default").await,
            (200, r#"{"bucket_id":"_default","streams":1}"#.to_owned())
        );
    });
}

#[test]
fn a_deleted_bucket_can_be_created_again_by_a_stream() {
    with_server(async |server: &Server| {
        // Each deletion seals the bucket in all groups, and later streams must reopen it.
        for round in 0..5 {
            server.create("demo/a").await;
            server.create(&format!("other/{round}")).await;
            server.append("demo/a", b"x").await;
            assert_eq!(server.call("DELETE", "demo/a", &[], b"").await.status(), 204);
            assert_eq!(ask(server, "DELETE", "/demo").await.0, 204, "round {round}");
        }
        assert_eq!(
            ask(server, "GET", "/other").await.1,
            r#"{"bucket_id":"other","streams":5}"#
        );
    });
}

async fn list(server: &Server, query: &str) -> serde_json::Value {
    let answer = server.call_at("GET", &format!("/demo/streams{query}"), &[], b"").await;
    assert_eq!(answer.status(), 200, "{query}: {:?}", answer.body());
    serde_json::from_slice(answer.body()).expect("JSON")
}

fn names(page: &serde_json::Value) -> Vec<&str> {
    let streams = page["streams"].as_array().expect("a list");
    streams
        .iter()
        .map(|stream| stream["stream_id"].as_str().expect("a name"))
        .collect()
}

#[test]
fn buckets_are_listed_by_name_in_pages() {
    with_server(async |server: &Server| {
        assert_eq!(server.call_at("PUT", "/demo-empty", &[], b"").await.status(), 201);
        assert_eq!(server.call_at("PUT", "/deleted", &[], b"").await.status(), 201);
        assert_eq!(server.call_at("DELETE", "/deleted", &[], b"").await.status(), 204);
        for stream in ["demo/a", "demo/b", "other/a", "a"] {
            server.create(stream).await;
        }
        let table = [
            (
                "",
                &[("_default", 1), ("demo", 2), ("demo-empty", 0), ("other", 1)][..],
                false,
            ),
            ("?prefix=demo", &[("demo", 2), ("demo-empty", 0)], false),
            ("?prefix=demo&after=demo", &[("demo-empty", 0)], false),
            ("?limit=1&after=_default", &[("demo", 2)], true),
            ("?limit=1&after=demo-empty&consistency=local", &[("other", 1)], false),
            ("?after=other", &[], false),
        ];
        for (query, expected, has_more) in table {
            let answer = server
                .call_at("GET", &format!("/cluster/buckets{query}"), &[], b"")
                .await;
            let page: serde_json::Value = serde_json::from_slice(answer.body()).expect("JSON");
            let expected: Vec<_> = expected
                .iter()
                .map(|(name, streams)| serde_json::json!({ "bucket_id": name, "streams": streams }))
                .collect();
            assert_eq!(
                (&page["buckets"], &page["has_more"]),
                (&expected.into(), &has_more.into()),
                "{query}"
            );
        }
    });
}

#[test]
fn streams_are_listed_by_name_in_pages() {
    with_server(async |server: &Server| {
        let missing = server.call_at("GET", "/demo/streams", &[], b"").await;
        assert_error(&missing, 404, "bucket_not_found");
        assert_eq!(ask(server, "PUT", "/demo").await.0, 201);
        let empty = list(server, "").await;
        assert_eq!(
            (&empty["stream_count"], &empty["has_more"], &empty["next_cursor"]),
            (&0.into(), &false.into(), &serde_json::Value::Null)
        );

        // Enough names for every group, and others that must not be listed.
        let mut all: Vec<String> = (0..60).map(|number| format!("s{number:02}")).collect();
        all.extend(["a/deep".to_owned(), "z".to_owned()]);
        all.sort();
        for name in &all {
            server.create(&format!("demo/{name}")).await;
            server.create(&format!("demos/{name}")).await;
        }
        let page = list(server, "").await;
        assert_eq!(names(&page), all);
        assert_eq!(
            (&page["bucket_id"], &page["stream_count"]),
            (&"demo".into(), &all.len().into())
        );

        for limit in [1, 7, 31, 62, 63] {
            let (mut found, mut after) = (Vec::new(), String::new());
            loop {
                let page = list(server, &format!("?limit={limit}&after={after}")).await;
                found.extend(names(&page).into_iter().map(str::to_owned));
                after = page["next_cursor"].as_str().expect("a cursor").replace('/', "%2F");
                if page["has_more"] == false {
                    break;
                }
                assert_eq!(page["stream_count"], limit);
            }
            assert_eq!(found, all, "limit {limit}");
        }
        assert_eq!(names(&list(server, "?prefix=s5").await).len(), 10);
        assert_eq!(names(&list(server, "?prefix=s5&after=s57").await), ["s58", "s59"]);
        assert_eq!(names(&list(server, "?prefix=s5&after=z").await), Vec::<&str>::new());
        assert_eq!(names(&list(server, "?prefix=a/&consistency=local").await), ["a/deep"]);

        server.append("demo/z", b"abc").await;
        let close = server.call("POST", "demo/z", &[("stream-closed", "true")], b"").await;
        assert_eq!(close.status(), 204);
        let page = list(server, "?prefix=z").await;
        let last = &page["streams"][0];
        assert_eq!(
            (&last["status"], &last["content_type"], &last["tail_offset"]),
            (&"closed".into(), &"text/plain".into(), &3.into())
        );
        assert!(last["last_write_at_ms"].as_u64() >= last["created_at_ms"].as_u64());
        assert_eq!(last["earliest_offset"], 0);
        for (path, body) in [("/demo/z/snapshot/3", &b"state"[..]), ("/demo/z/retention/3", b"")] {
            assert_eq!(server.call_at("PUT", path, &[], body).await.status(), 204, "{path}");
        }
        assert_eq!(list(server, "?prefix=z").await["streams"][0]["earliest_offset"], 3);

        assert_eq!(server.call("DELETE", "demo/s00", &[], b"").await.status(), 204);
        assert_eq!(names(&list(server, "?limit=2").await), ["a/deep", "s01"]);
        assert_eq!(server.call_at("PUT", "/demo/streams", &TEXT, b"").await.status(), 405);
    });
}

#[test]
fn a_put_that_was_meant_for_a_stream_creates_no_bucket() {
    with_server(async |server: &Server| {
        let table: [(_, &[u8]); 4] = [
            (TEXT[0], b"first"),
            (("stream-ttl", "60"), b""),
            (("stream-closed", "true"), b""),
            (("stream-forked-from", "/v1/stream/a"), b""),
        ];
        for (sent, body) in table {
            let rejected = server.call_at("PUT", "/my-stream", &[sent], body).await;
            assert_error(&rejected, 400, "not_a_stream");
            assert!(String::from_utf8_lossy(rejected.body()).contains("/v1/stream/my-stream"));
        }
        // The 201 also shows that no earlier request created the bucket.
        for (chunks, status) in [("1\r\nx\r\n", "400"), ("", "201")] {
            let head = "PUT /my-stream HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nTransfer-Encoding: chunked";
            let request = format!("{head}\r\n\r\n{chunks}0\r\n\r\n");
            let response = server.raw(request.as_bytes(), Duration::from_secs(20)).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        }
    });
}

#[test]
fn a_request_that_takes_a_bucket_for_a_stream_gets_the_remedy() {
    with_server(async |server: &Server| {
        let (age, incarnation) = ("stream-retention-age", ("stream-incarnation", "0123456789abcdef"));
        assert_eq!(
            server.call_at("PUT", "/audit", &[(age, "600")], b"").await.status(),
            201
        );
        let table: [(&str, &str, &[_], u16, &str); 12] = [
            ("GET", "/audit?offset=-1", &[], 400, "not_a_stream"),
            ("GET", "/audit?consistency=local&live=sse", &[], 400, "not_a_stream"),
            ("GET", "/audit?tail=10", &[], 400, "not_a_stream"),
            ("GET", "/other?offset=now", &[], 400, "not_a_stream"),
            ("DELETE", "/audit", &[incarnation], 400, "not_a_stream"),
            ("PATCH", "/audit", &[incarnation, (age, "1")], 400, "not_a_stream"),
            (
                "PATCH",
                "/audit",
                &[("stream-ttl", "1"), (age, "1")],
                400,
                "not_a_stream",
            ),
            ("POST", "/audit", &TEXT, 405, "method_not_allowed"),
            (
                "POST",
                "/audit",
                &[("stream-closed", "true")],
                405,
                "method_not_allowed",
            ),
            ("PUT", "/audit", &TEXT, 409, "bucket_exists"),
            ("GET", "/other", &[], 404, "bucket_not_found"),
            ("DELETE", "/other", &[], 404, "bucket_not_found"),
        ];
        for (method, target, headers, status, expected) in table {
            let response = server.call_at(method, target, headers, b"").await;
            let found = (response.status().as_u16(), code(&response));
            assert_eq!(found, (status, expected.to_owned()), "{method} {target}");
            let remedy = format!("/v1/stream{}", target.split('?').next().unwrap());
            let body = String::from_utf8_lossy(response.body());
            assert!(body.contains(&remedy), "{method} {target}: {body}");
        }
        let unchanged = server.call_at("GET", "/audit?unknown=1", &[], b"").await;
        assert_eq!(header(unchanged.headers(), age), "600");
    });
}
