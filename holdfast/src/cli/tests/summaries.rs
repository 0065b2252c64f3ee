//! The summary of a command says what it changed.

use serde_json::Value;

use super::with_server;

#[test]
fn appends_that_an_earlier_run_covers_are_reported_as_skipped() {
    with_server(async |server| {
        server.succeed("create m -t json", b"").await;
        let line = "append m --lines --producer p --epoch 0";
        let first = server.expect(line, b"1\n2\n", 0, "appended 2 lines to").await;
        assert!(!first.contains("skipped"), "{first}");
        let second = server.expect(line, b"3\n4\n5\n", 0, "appended 1 line to").await;
        assert!(
            second.contains("skipped the first 2 lines") && second.contains("--epoch"),
            "{second}"
        );
        server.expect(line, b"6\n", 0, "appended nothing").await;
        server
            .expect(
                line,
                b"1\n2\n3\n4\nx\n",
                1,
                "skipped 3 lines as already stored and stored 1 line, then: line 5",
            )
            .await;
        let result = server.succeed(&format!("{line} --json"), b"1\n2\n3\n4\n6\n").await;
        let result: Value = serde_json::from_slice(&result).unwrap();
        let counts = ["appends", "skipped_appends", "stored_appends"].map(|key| result[key].as_u64());
        assert_eq!(counts, [5, 4, 1].map(Some), "{result}");
        assert_eq!(server.succeed("read m", b"").await, b"1\n2\n5\n4\n6\n");
        server.expect("append m --lines", b"\n", 0, "appended nothing").await;
    });
}

#[test]
fn a_named_producer_stores_each_run_unless_that_repeats_an_epoch() {
    with_server(async |server| {
        server.succeed("create m -t json", b"").await;
        let line = "append m --lines --producer nightly";
        // The last two runs have the same input, and follow an epoch that is ahead of every clock.
        for (epoch, input) in [
            ("", "1"),
            ("", "2"),
            ("--epoch 9000000000000000", "3"),
            ("", "4"),
            ("", "4"),
        ] {
            server.succeed(&format!("{line} {epoch}"), input.as_bytes()).await;
        }
        let resume = "--epoch 9000000000000003";
        server.expect(line, b"5\nx\n", 1, resume).await;
        server.succeed(&format!("{line} {resume}"), b"5\n6\n").await;
        assert_eq!(server.succeed("read m", b"").await, b"1\n2\n3\n4\n4\n5\n6\n");
    });
}

#[test]
fn a_repeated_command_says_that_nothing_changed() {
    with_server(async |server| {
        for line in [
            "create logs/a",
            "update logs/a --retention-age 1h",
            "update logs/a --retention-age none",
            "bucket update logs --retention-bytes 8MB",
            "close logs/a",
        ] {
            let first = server.expect(line, b"", 0, "logs").await;
            assert!(!first.contains("nothing changed"), "{line}: {first}");
            server.expect(line, b"", 0, "nothing changed").await;
            let result = server.succeed(&format!("{line} --json"), b"").await;
            assert_eq!(
                serde_json::from_slice::<Value>(&result).unwrap()["changed"],
                false,
                "{line}"
            );
        }
        for line in [
            "rm logs/b",
            "close logs/b",
            "update logs/b --retention-age 1h",
            "bucket delete other",
        ] {
            server.expect(line, b"", 1, "not found; nothing changed").await;
        }
    });
}

#[test]
fn a_stream_that_expires_at_once_causes_a_warning() {
    with_server(async |server| {
        for line in ["create a --ttl 0", "create b --expires-at 2020-01-01T00:00:00Z"] {
            server.expect(line, b"", 0, "expires at once").await;
        }
    });
}
