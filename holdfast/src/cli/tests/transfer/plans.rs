//! Plans, dry runs and questions, the mistakes that a mirror rejects, and the requests of a repeated pass.

use clap::Parser;

use super::{Delivery, JSON, Output, TestServer, run_intercepted, with_server, with_two_servers};
use crate::cli::{
    Variables,
    tests::{CommandLine, streams},
};

impl TestServer {
    /// Runs a command at a terminal, and returns its exit code and standard error.
    async fn answer(&self, line: &str, answer: &'static str) -> (u8, String) {
        let err = Output::default();
        let mut io = streams(answer.as_bytes(), &Output::default(), &err);
        io.is_interactive = true;
        let line = format!("stream {line} --url {}", self.base());
        let command = CommandLine::try_parse_from(line.split(' ')).unwrap().stream;
        (command.run(Variables::default(), io).await, err.text())
    }
}

#[test]
fn a_command_that_deletes_changes_nothing_in_a_dry_run_or_if_it_is_declined() {
    with_server(async |server| {
        let event = r#"{"type":"t","key":"k","value":1,"headers":{"operation":"insert"}}"#;
        for (name, body) in [("chat/new", event), ("chat/other", "1"), ("other", "2"), ("extra", "3")] {
            server.http(&format!("PUT {name} {JSON}"), body).await;
        }
        server.succeed("copy extra next/extra", b"").await;
        server.succeed("copy other next/other", b"").await;
        let state = async || server.http("GET /next/streams?versions=true", "").await;
        for (line, plan) in [
            (
                "copy chat/ next/ --mirror",
                "  delete next/extra\n  replace next/other, which is a copy of another stream",
            ),
            ("compact next/new --trim", "replace the events of"),
            ("update next/other --retention-bytes 9", "keep at most the last 9 bytes"),
            ("rm next/other", "next/other, which has 2 bytes"),
        ] {
            let before = state().await;
            let read_only = async |_: usize, head: &mut String| {
                assert!(head.starts_with("GET") || head.starts_with("HEAD"), "{head}");
                Delivery::Whole
            };
            let dry = run_intercepted(server, &format!("{line} --dry-run"), read_only).await;
            assert!(dry.code == 0 && dry.err.contains(plan), "{line}: {}", dry.err);
            // A command that names its one stream does not ask.
            let asks = line.contains("--mirror");
            if asks {
                let (code, err) = server.answer(line, "n\n").await;
                assert!(code == 1 && err.contains(plan), "{err}");
            }
            assert_eq!(state().await, before, "{line}");
            assert_eq!(server.answer(line, if asks { "y\n" } else { "" }).await.0, 0, "{line}");
            assert_ne!(state().await, before, "{line}");
        }
        assert_eq!(server.answer("copy chat/ next/ --mirror --yes", "").await.0, 0);
    });
}

#[test]
fn a_mirror_rejects_its_own_cluster_and_the_reverse_of_a_copy() {
    with_two_servers(async |old, new| {
        let mirror = |from: &TestServer| format!("copy * --mirror --yes --from {}", from.base());
        old.http("PUT chat/1", "a").await;
        old.expect(&mirror(new), b"", 1, "would delete all").await;
        let alias = run_intercepted(old, &mirror(old), async |_, _| Delivery::Whole).await;
        assert!(alias.code == 2 && alias.err.contains("same cluster"), "{}", alias.err);

        new.expect(&mirror(old), b"", 0, "copied 1 stream").await;
        for change in ["PUT chat/2", "DELETE chat/1"] {
            old.http(change, "").await;
            old.expect(&mirror(new), b"", 1, "reverse of an earlier copy").await;
        }
        assert_eq!(old.succeed("ls --all", b"").await, b"chat/2\n");
        old.expect(&(mirror(new) + " --allow-reverse"), b"", 0, "1 deleted")
            .await;
    });
}

#[test]
fn a_mirror_deletes_only_unmodified_copies_from_its_source() {
    with_two_servers(async |old, new| {
        let mirror = format!("copy chat/ --mirror --yes --from {}", old.base());
        for name in ["stays", "deleted", "continued"] {
            old.http(&format!("PUT chat/{name} {JSON}"), "1").await;
        }
        new.succeed(&mirror, b"").await;
        for name in ["deleted", "continued"] {
            old.http(&format!("DELETE chat/{name}"), "").await;
        }
        new.http(&format!("POST chat/continued {JSON}"), "2").await;
        new.http("PUT chat/own", "3").await;
        new.succeed("copy chat/own chat/own-copy", b"").await;
        new.expect(&mirror, b"", 0, "kept 3 streams").await;
        let names = new.succeed("ls chat", b"").await;
        assert_eq!(names, b"chat/continued\nchat/own\nchat/own-copy\nchat/stays\n");
        // This is no move back, so the flag changes nothing.
        new.expect(&(mirror + " --allow-reverse"), b"", 0, "kept 3 streams")
            .await;
    });
}

#[test]
fn a_mirror_asks_before_it_replaces_a_subscription() {
    with_two_servers(async |old, new| {
        let (url, mirror) = (
            "__ds/subscriptions/jobs",
            format!("copy * --mirror --subscriptions --from {}", old.base()),
        );
        let settings = |pattern: &str| format!(r#"{{"type":"pull-wake","pattern":"{pattern}","wake_stream":"wakes"}}"#);
        old.http("PUT chat/1", "a").await;
        old.http(&format!("PUT {url} {JSON}"), settings("first/*")).await;
        for _ in 0..2 {
            assert_eq!(new.answer(&mirror, "").await.0, 0);
        }
        old.http(&format!("DELETE {url}"), "").await;
        old.http(&format!("PUT {url} {JSON}"), settings("second/*")).await;
        for (answer, expected, pattern) in [("n\n", 1, "first/*"), ("y\n", 0, "second/*")] {
            let (code, err) = new.answer(&mirror, answer).await;
            assert!(code == expected && err.contains("  replace subscription jobs"), "{err}");
            assert!(new.http(&format!("GET {url}"), "").await.1.contains(pattern));
        }
    });
}

#[test]
fn a_repeated_pass_has_requests_only_for_the_streams_that_differ() {
    with_server(async |server| {
        for number in 0..20 {
            server.http(&format!("PUT chat/{number} {JSON}"), "1").await;
        }
        let pass = async |summary: &str| {
            let mut requests = 0;
            let count = async |_: usize, _: &mut String| {
                requests += 1;
                Delivery::Whole
            };
            let pass = run_intercepted(server, "copy chat/ next/ --mirror --yes", count).await;
            assert!(pass.code == 0 && pass.err.contains(summary), "{}", pass.err);
            requests
        };
        pass("copied 20 streams").await;
        // Capabilities and subscriptions, and at each side the listing and the bucket.
        assert_eq!(pass("0 bytes; 20 unchanged").await, 6);

        let changes: [&[(&str, &str)]; 7] = [
            &[("POST chat/0", "2")],
            &[("POST chat/1 stream-closed=true", "")],
            &[("DELETE chat/2", ""), ("PUT chat/2", "2")],
            &[("DELETE next/3", ""), ("PUT next/3", "")],
            &[("PATCH chat/4 stream-retention-bytes=100", "")],
            &[("PUT /v1/snapshot/chat/5?offset=2", "[]")],
            &[("PUT /v1/retention/chat/5?offset=2", "")],
        ];
        for change in changes {
            for (line, body) in change {
                server.http(&format!("{line} {JSON}"), body).await;
            }
            assert!(pass("copied 1 stream").await <= 20, "{change:?}");
            assert_eq!(pass("20 unchanged").await, 6, "{change:?}");
        }
    });
}

#[test]
fn a_selection_without_streams_says_so() {
    with_server(async |server| {
        server.http("PUT chat/1", "").await;
        server.http("PUT /empty", "").await;
        for (line, code, message) in [
            ("copy chat next", 1, "write chat/"),
            ("copy chat* next/", 2, "such as chat/"),
            ("copy chat/2* next/", 1, "no stream matches the prefix chat/2"),
            ("copy empty/ next/", 0, "no stream matches the prefix empty/"),
            ("rm --prefix chat/2", 0, "no stream matches"),
        ] {
            server.expect(line, b"", code, message).await;
        }
    });
}
