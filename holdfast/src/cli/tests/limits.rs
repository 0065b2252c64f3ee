//! `holdfast stream …` and `holdfast bucket …` with minimal permissions, rate limits, quotas, and small size limits.

use std::sync::Arc;

use node::access::{Access, Digest, Rules};

use super::{Finished, Output, TestServer, any_bytes, run_with_token, with_configured_server};

/// Each token's text is its name.
fn access(tokens: &[(&str, &str, &str)], more: &str) -> Arc<Access> {
    let entries = tokens.iter().map(|(name, on, rights)| {
        let digest = Digest::of(name);
        let rights: Vec<&str> = rights.split(',').collect();
        format!("[[token]]\nname = {name:?}\nsha256 = \"{digest}\"\non = [{on:?}]\nrights = {rights:?}\n")
    });
    let access = Access::closed(None);
    access.set_rules(Rules::parse(&(entries.collect::<String>() + more)).unwrap());
    Arc::new(access)
}

impl TestServer {
    async fn run_as(&self, token: &str, line: &str, input: &[u8]) -> Finished {
        run_with_token(&self.base(), Some(token), line, input, Output::default()).await
    }

    pub(super) async fn succeed_as(&self, token: &str, line: &str, input: &[u8]) -> String {
        let finished = self.run_as(token, line, input).await;
        assert_eq!(finished.code, 0, "{token}: {line}: {}", finished.err);
        String::from_utf8(finished.out).unwrap()
    }
}

#[test]
fn each_command_needs_only_its_own_permission() {
    let mut tokens = ["create", "append", "read", "delete"]
        .map(|right| (right, "logs/app/", right))
        .to_vec();
    tokens.push(("owner", "logs", "create"));
    let access = access(&tokens, "");
    with_configured_server(
        access,
        |_| {},
        async |server| {
            server.succeed_as("owner", "bucket create logs", b"").await;
            for (kind, input, stored) in [("text", "a\n\nb", "a\n\nb\n"), ("json", "1\n\n2\n", "1\n2\n")] {
                let run = async |token, command: &str| {
                    let line = command.replace("STREAM", &format!("logs/app/{kind}"));
                    server.succeed_as(token, &line, input.as_bytes()).await
                };
                run("create", &format!("create STREAM -t {kind}")).await;
                run("append\r\n", "append STREAM --lines").await;
                run("append", "close STREAM").await;
                for command in [
                    "read STREAM",
                    "tail STREAM --offset -1",
                    "tail STREAM --offset -1 --live sse",
                ] {
                    assert_eq!(run("read", command).await, stored, "{command}");
                }
                run("read", "info STREAM").await;
                assert_eq!(run("read", "ls logs/app/").await, format!("logs/app/{kind}\n"));
                assert_eq!(run("read", "bucket list").await, "logs\n");
                run("delete", "rm STREAM").await;
            }
            server.succeed_as("create", "create logs/app/x", b"").await;
            let directory = tempfile::tempdir().unwrap();
            let export = format!("export {}/a.tar", directory.path().display());
            let incomplete = server.run_as("read", &export, b"").await;
            assert!(incomplete.code == 1 && incomplete.err.contains("does not permit reading all streams"));
            server.succeed_as("read", &format!("{export} logs/app/"), b"").await;
            let partial = server.run_as("read", "ls --all", b"").await;
            assert!(
                partial.code == 0 && partial.err.contains("logs is not listed"),
                "{}",
                partial.err
            );
            let rejections = [
                ("", "info logs/app/x", "set HOLDFAST_TOKEN"),
                ("read", "append logs/app/x", "append"),
                ("append", "info logs/app/x", "read"),
                ("append", "append logs/app/missing", "holdfast stream create"),
                ("read", "ls logs", "--prefix"),
                ("read", "ls", "only _default is listed"),
            ];
            for (token, line, hint) in rejections {
                let finished = server.run_as(token, line, b"x").await;
                assert!(
                    finished.code == 1 && finished.err.contains(hint),
                    "{line}: {}",
                    finished.err
                );
            }
        },
    );
}

/// A stream that inherits the default of its bucket needs `delete` to remove it.
#[test]
fn an_import_restores_the_streams_even_if_it_may_not_set_their_default_retention() {
    let tokens = [
        ("source", "chat", "read,create,append,delete"),
        ("owner", "owner", "read,create,append,delete"),
        ("writer", "writer", "read,create,append"),
        ("tenant", "tenant/a", "read,create,append"),
    ];
    with_configured_server(
        access(&tokens, ""),
        |_| {},
        async |server| {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("a.tar").display().to_string();
            for line in [
                "create chat/a -t text",
                "append chat/a",
                "bucket update chat --retention-age 1d",
                &format!("export {file} chat/"),
            ] {
                server.succeed_as("source", line, b"kept").await;
            }
            for (name, code) in [("owner", 0), ("writer", 1), ("tenant", 1)] {
                let line = format!("import {file} chat/ --as {name}/");
                let imported = server.run_as(name, &line, b"").await;
                assert_eq!(imported.code, code, "{name}: {}", imported.err);
                let is_reported = imported.err.contains(&format!("bucket {name}: "));
                assert_eq!(is_reported, code == 1, "{}", imported.err);
                assert_eq!(server.succeed_as(name, &format!("read {name}/a"), b"").await, "kept");
            }
        },
    );
}

#[test]
fn commands_wait_for_a_rate_limit() {
    let bucket = "[[bucket]]\nname = \"logs\"\nrequests_per_second = 20\n";
    let access = access(&[("all", "logs", "create,append,read")], bucket);
    with_configured_server(
        access,
        |_| {},
        async |server| {
            let lines: String = (0..50).map(|number| format!("{number}\n")).collect();
            server.succeed_as("all", "create logs/a -t text", b"").await;
            server
                .succeed_as("all", "append logs/a --lines", lines.as_bytes())
                .await;
            for _ in 0..25 {
                server.succeed_as("all", "info logs/a", b"").await;
            }
            assert_eq!(server.succeed_as("all", "read logs/a", b"").await, lines);
        },
    );
}

#[test]
fn input_is_split_to_the_size_limits_of_the_server() {
    let configure = |config: &mut node::config::Config| {
        config.http.max_body = 16 << 10;
        config.http.snapshot_part = 16 << 10;
        config.http.max_read = 64 << 10;
        config.http.json_max_messages = 500;
    };
    with_configured_server(Arc::default(), configure, async |server| {
        let long_line = "€".repeat(20_000);
        let lines = format!("{}{long_line}\n{}", "before\n".repeat(20), "after\n".repeat(20));
        let numbers: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
        let array = format!("[{}]", numbers.join(", "));
        let messages = numbers.join("\n") + "\n";
        let bytes = &any_bytes()[..200_000];
        let table = [
            ("bytes", "", bytes, bytes),
            ("text", "--lines", lines.as_bytes(), lines.as_bytes()),
            ("json", "", array.as_bytes(), messages.as_bytes()),
        ];
        for (kind, flags, input, expected) in table {
            server.succeed(&format!("create {kind} -t {kind}"), b"").await;
            // The repeated run is split in the same way, and so is a duplicate.
            for _ in 0..2 {
                server
                    .succeed(&format!("append {kind} --producer p --epoch 0 {flags}"), input)
                    .await;
            }
            assert!(server.succeed(&format!("read {kind}"), b"").await == expected, "{kind}");
        }
        let message = format!("\"{long_line}\"");
        server
            .expect("append json", message.as_bytes(), 1, "16384 bytes (http.max_body)")
            .await;
    });
}
