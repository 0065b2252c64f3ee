//! Retention in transfers. Only a mirror deletes data that the source lacks.

use std::time::Duration;

use net::rt;
use node::copy_api::{self, CopySource, Import, Page};

use super::{Delivery, TestServer, run_intercepted, with_server};

impl TestServer {
    async fn page(&self, stream: &str) -> Page {
        let (_, body) = self.http(&format!("GET /v1/copy/{stream}"), "").await;
        serde_json::from_str(body.lines().next().unwrap()).unwrap()
    }

    /// Its data, followed by its snapshot.
    async fn content(&self, stream: &str) -> String {
        let (_, body) = self.http(&format!("GET /v1/copy/{stream}?snapshot=true"), "").await;
        body.split_once('\n').unwrap().1.to_owned()
    }

    /// Makes a copy as a pass leaves it, with an idle timeout that its source lacks, and waits until that closes it.
    async fn abandon(&self, source: &str, copy: &str) {
        let source = self.page(source).await.stream;
        let mut finish = source.writer;
        finish.idle_timeout_seconds = 1.try_into().ok();
        let import = Import {
            records_end: false,
            source: CopySource {
                cluster: None,
                incarnation: source.version.incarnation,
            },
            created_at_ms: finish.created_at_ms,
            offset: source.tail_offset,
            appends: Vec::new(),
            producers: Vec::new(),
            finish: Some(finish),
        };
        let line = format!("POST /v1/copy/{copy}");
        self.http(&line, copy_api::encode(&import, &[])).await;
        while !self.page(copy).await.stream.writer.closed {
            rt::sleep(Duration::from_millis(100)).await;
        }
    }
}

#[test]
fn only_a_mirror_deletes_what_the_source_has_lost() {
    // The headers of the source; what happens after the first copy; the exit code, the message and the content of the
    // copy after a second one; its content after a mirror.
    let table: [(&str, &[&str], _, _); 7] = [
        (
            " stream-retention-bytes=2",
            &["POST A", "POST A"],
            (1, "--mirror", "ab"),
            "xy",
        ),
        (
            "",
            &["POST A", "PATCH A stream-retention-bytes=2"],
            (0, "--mirror", "abxy"),
            "xy",
        ),
        (
            "",
            &["POST A", "PATCH A stream-retention-bytes=9"],
            (0, "copied 1", "abxy"),
            "abxy",
        ),
        ("", &["ABANDON", "POST A"], (0, "replacing", "abxy"), "abxy"),
        (
            " stream-retention-bytes=2",
            &["ABANDON", "POST A"],
            (1, "--mirror", "ab"),
            "xy",
        ),
        (
            "",
            &["ABANDON", "PUT /v1/snapshot/B?offset=1"],
            (1, "--mirror", "abown"),
            "ab",
        ),
        (
            "",
            &["ABANDON", "PUT /v1/snapshot/A?offset=1", "PUT /v1/snapshot/B?offset=1"],
            (1, "--mirror", "abown"),
            "abxy",
        ),
    ];
    with_server(async |server| {
        for (case, (headers, steps, (code, message, kept), mirrored)) in table.into_iter().enumerate() {
            let (source, copy) = (format!("a{case}"), format!("b{case}"));
            let line = format!("copy {source} {copy}");
            server.http(&format!("PUT {source}{headers}"), "ab").await;
            server.succeed(&line, b"").await;
            for step in steps {
                let (request, body) = match step.split_once(' ') {
                    None => {
                        server.abandon(&source, &copy).await;
                        continue;
                    }
                    Some((method @ "PATCH", rest)) => (format!("{method} {}", rest.replace('A', &source)), ""),
                    Some((method, rest)) if rest.contains('B') => {
                        (format!("{method} {}", rest.replace('B', &copy)), "own")
                    }
                    Some((method, rest)) => (
                        format!(
                            "{method} {} content-type=application/octet-stream",
                            rest.replace('A', &source)
                        ),
                        "xy",
                    ),
                };
                server.http(&request, body).await;
            }
            server.expect(&line, b"", code, message).await;
            assert_eq!(server.content(&copy).await, kept, "{steps:?}");
            let printed = server.expect(&format!("{line} --mirror --yes"), b"", 0, "").await;
            assert_eq!(printed.contains("about to"), kept != mirrored, "{steps:?}: {printed}");
            assert_eq!(server.content(&copy).await, mirrored, "{steps:?}");
        }
    });
}

#[test]
fn a_copy_that_has_forks_is_not_replaced() {
    with_server(async |server| {
        server.http("PUT a", "ab").await;
        server.succeed("copy a b", b"").await;
        server.http("PUT fork stream-forked-from=/v1/stream/b", "").await;
        server.abandon("a", "b").await;
        for line in ["copy a b", "copy a b --mirror --yes"] {
            server.expect(line, b"", 1, "while it has forks").await;
            assert_eq!(server.content("b").await, "ab");
        }
    });
}

/// A repeated run leaves an existing bucket unchanged, so it would never add what an interrupted one has omitted.
#[test]
fn an_import_gives_a_new_bucket_its_default_retention_before_any_data() {
    with_server(async |server| {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("all.tar").display().to_string();
        server.http("PUT chat/unlimited", "ab").await;
        server.http("PATCH /chat stream-retention-bytes=9", "").await;
        server.http("PUT chat/limited", "cd").await;
        server.succeed(&format!("export {file}"), b"").await;
        // Only a stream can create the second one.
        for bucket in ["restored", "ai"] {
            let line = format!("import {file} chat/ --as {bucket}/ --jobs 1");
            let mut writes = 0;
            let imported = run_intercepted(server, &line, async |_, head| {
                if head.starts_with("POST /v1/copy/") {
                    let (headers, _) = server.http(&format!("GET /{bucket}"), "").await;
                    assert!(headers.contains("stream-retention-bytes"), "{bucket}: {headers}");
                    writes += 1;
                }
                Delivery::Whole
            })
            .await;
            assert_eq!((imported.code, writes), (0, 2), "{}", imported.err);
            for (name, bytes) in [("limited", Some(9)), ("unlimited", None)] {
                let page = server.page(&format!("{bucket}/{name}")).await;
                assert_eq!(page.stream.retention_bytes, bytes);
            }
        }
    });
}
