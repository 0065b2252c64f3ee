//! What a copy keeps besides the bytes, and what it needs for that.

use std::sync::Arc;

use node::access::{Access, Digest, Rules};
use node::copy_api::{AppendInfo, Page, ProducerPage, WriterState};

use super::{
    Delivery, JSON, Output, TestServer, any_bytes, run_intercepted, run_with_token, with_configured_server, with_server,
};

impl TestServer {
    async fn history(&self, stream: &str) -> (Vec<AppendInfo>, ProducerPage, WriterState) {
        let (_, body) = self.http(&format!("GET /v1/copy/{stream}?producers="), "").await;
        let page: Page = serde_json::from_str(body.lines().next().unwrap()).unwrap();
        let writer = WriterState {
            last_use_at_ms: 0,
            ..page.stream.writer
        };
        (page.appends, page.producers, writer)
    }
}

#[test]
fn every_pass_keeps_the_history_although_responses_are_lost() {
    with_server(async |server| {
        server.http(&format!("PUT a {JSON} stream-idle-timeout=900"), "1").await;
        for (headers, body) in [
            ("producer-id=p producer-epoch=1 producer-seq=0 stream-seq=a", "[2,3]"),
            ("producer-id=p producer-epoch=2 producer-seq=0 stream-seq=b", "4"),
            ("producer-id=q producer-epoch=0 producer-seq=0 stream-closed=true", ""),
        ] {
            server.http(&format!("POST a {JSON} {headers}"), body).await;
            let lose = async |number: usize, _: &mut String| [Delivery::Whole, Delivery::Lost][number % 2];
            let pass = run_intercepted(server, "copy a b", lose).await;
            assert!(pass.code == 0 && !pass.err.contains("omitted"), "{}", pass.err);
            assert_eq!(server.history("a").await, server.history("b").await, "{headers}");
        }
    });
}

#[test]
fn without_the_privilege_a_copy_says_what_it_omits_and_still_knows_its_direction() {
    let token = |name: &str, rights: &[&str]| {
        format!(
            "[[token]]\nname = {name:?}\nsha256 = \"{}\"\non = \"all\"\nrights = {rights:?}\n",
            Digest::of(name)
        )
    };
    let rules = [
        "[policy]\nclose_requires = \"delete\"\n".to_owned(),
        token("reader", &["read"]),
        token("writer", &["read", "create", "append", "delete"]),
        token("operator", &["read", "create", "append", "operate"]),
    ];
    let access = Access::closed(None);
    access.set_rules(Rules::parse(&rules.concat()).unwrap());
    let test = async |server: &mut TestServer| {
        let directory = tempfile::tempdir().unwrap();
        let export = format!("export {}/all.tar", directory.path().display());
        for (token, line, code, message) in [
            ("writer", "create chat/1", 0, ""),
            ("writer", "append chat/1", 0, ""),
            ("reader", &export, 0, "copied 1 stream, 3 bytes"),
            ("reader", "copy chat/ next/ --dry-run", 0, "would create next/1"),
            (
                "writer",
                "copy chat/ next/",
                0,
                "are omitted: setting them needs the permission `operate`",
            ),
            ("writer", "append chat/1", 0, ""),
            (
                "writer",
                "copy chat/ next/ --mirror --yes",
                0,
                "copied 1 stream, 3 bytes",
            ),
            ("reader", "copy chat/ next/", 0, "1 unchanged"),
            ("operator", "copy chat/ open/", 0, "and that to close streams"),
            ("writer", "copy next/ chat/ --mirror", 1, "reverse of an earlier copy"),
        ] {
            let run = run_with_token(&server.base(), Some(token), line, b"abc", Output::default()).await;
            assert!(run.code == code && run.err.contains(message), "{line}: {}", run.err);
        }
    };
    with_configured_server(Arc::new(access), |_| {}, test);
}

#[test]
fn a_server_without_the_copy_route_is_read_and_written_as_by_any_client() {
    with_server(async |server| {
        server.http(&format!("PUT a {JSON} stream-closed=true"), "[1,2]").await;
        server.snapshot_and_trim("a", 2).await;
        for summary in ["copied 1 stream", "1 unchanged"] {
            let hide = async |_: usize, head: &mut String| {
                *head = head.replace("/v1/copy", "/v1/none");
                Delivery::Whole
            };
            let err = run_intercepted(server, "copy a b", hide).await.err;
            assert!(err.contains(summary) && err.contains("are omitted"), "{err}");
            assert_eq!(
                server.http("GET a?tail=100000", "").await,
                server.http("GET b?tail=100000", "").await
            );
        }
        server
            .expect("copy a b", b"", 0, "data that an earlier run has copied")
            .await;
        // It has all the history that its own archive has.
        let archive = server.succeed("export - b", b"").await;
        let printed = server.expect("import -", &archive, 0, "1 unchanged").await;
        assert!(!printed.contains("omitted"), "{printed}");
    });
}

#[test]
fn a_stream_that_retention_replaces_between_any_two_requests_is_copied_again_and_again() {
    with_server(async |server| {
        server
            .http(&format!("PUT a {JSON} stream-retention-bytes=4"), "100")
            .await;
        // As an interrupted run leaves it.
        server.http(&format!("PUT b {JSON} stream-retention-bytes=4"), "").await;
        for line in ["copy a b", "copy a b --mirror --yes"] {
            let append = async |_: usize, _: &mut String| {
                server.http(&format!("POST a {JSON}"), "100").await;
                Delivery::Whole
            };
            let pass = run_intercepted(server, line, append).await;
            assert_eq!(pass.code, 0, "{}", pass.err);
            assert_eq!(server.succeed("read b", b"").await, b"100\n");
        }
    });
}

#[test]
fn streams_with_large_values_are_copied_one_at_a_time() {
    with_server(async |server| {
        for name in ["chat/1", "chat/2"] {
            server.http(&format!("PUT {name}"), any_bytes().repeat(7)).await;
        }
        let mut writes = Vec::new();
        let record = async |_: usize, head: &mut String| {
            writes.extend(
                ["PUT /v1/stream/", "POST /v1/copy/"]
                    .into_iter()
                    .filter(|start| head.starts_with(start)),
            );
            Delivery::Whole
        };
        let pass = run_intercepted(server, "copy chat/ next/", record).await;
        assert_eq!(pass.code, 0, "{}", pass.err);
        assert_eq!(writes, ["PUT /v1/stream/", "POST /v1/copy/"].repeat(2));
    });
}
