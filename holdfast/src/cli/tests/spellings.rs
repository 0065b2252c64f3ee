//! Addresses, wildcards and omitted buckets, as people type them.

use std::pin::pin;

use futures_util::future::{Either, select};

use super::{Output, run_command, until, with_server};

#[test]
fn a_server_address_needs_no_scheme() {
    with_server(async |server| {
        let address = &server.config.server.listen;
        let created = run_command(address, "create a -t JSON", b"", Output::default()).await;
        assert_eq!(created.code, 0, "{}", created.err);
        server
            .succeed(&format!("append a --url {address},{address}"), b"1")
            .await;
        server
            .expect(&format!("read {address}/v1/stream/a"), b"", 2, "write http://")
            .await;
    });
}

#[test]
fn a_server_url_may_end_in_the_root_of_streams() {
    with_server(async |server| {
        let url = format!("--url http://{}/v1/stream/", server.config.server.listen);
        for line in [
            "create rooms/a",
            "create /rooms/b/c",
            "bucket list",
            "copy rooms/a rooms/d",
        ] {
            server.succeed(&format!("{line} {url}"), b"").await;
        }
        server
            .expect(&format!("create e {url}rooms"), b"", 2, "part of a stream name")
            .await;
        assert_eq!(
            server.succeed(&format!("ls --all {url}"), b"").await,
            b"rooms/a\nrooms/b/c\nrooms/d\n"
        );
    });
}

#[test]
fn a_trailing_wildcard_is_a_prefix() {
    with_server(async |server| {
        for name in ["rooms/a1", "rooms/b", "other"] {
            server.succeed(&format!("create {name} -t json"), b"").await;
        }
        for (line, expected) in [
            ("ls rooms/*", "rooms/a1\nrooms/b\n"),
            ("ls rooms/a*", "rooms/a1\n"),
            ("ls rooms --prefix a*", "rooms/a1\n"),
            ("ls *", "_default/other\nrooms/a1\nrooms/b\n"),
            ("bucket list --prefix ro*", "rooms\n"),
        ] {
            assert_eq!(server.succeed(line, b"").await, expected.as_bytes(), "{line}");
        }
        for (line, code, message) in [
            ("ls rooms/*/log", 0, "matched literally"),
            ("ls rooms --prefix rooms/a", 0, "`holdfast stream ls rooms/a`"),
            ("ls ro*", 1, "not a wildcard in a bucket name"),
            ("rm rooms/*", 1, "not a wildcard"),
            ("follow ro*", 2, "one bucket"),
        ] {
            server.expect(line, b"", code, message).await;
        }
        server.succeed("append rooms/b", b"1").await;
        for line in ["follow rooms/* -n 1", "follow --prefix rooms/** -n 1"] {
            let out = Output::default();
            let printed = pin!(until("the message", async || out.text() == "rooms/b 1\n"));
            if let Either::Left((finished, _)) = select(pin!(server.run_into(line, b"", out.clone())), printed).await {
                panic!("{line} exited: {}", finished.err);
            }
        }
    });
}

#[test]
fn a_list_without_a_bucket_says_that_there_are_others() {
    with_server(async |server| {
        let empty = server.run("ls", b"").await;
        assert_eq!((empty.code, empty.err.as_str()), (0, ""));
        for name in ["rooms/a", "rooms/b", "other"] {
            server.succeed(&format!("create {name}"), b"").await;
            server.expect("ls", b"", 0, "add --all").await;
        }
        assert_eq!(
            server.succeed("ls --all --limit 2", b"").await,
            b"_default/other\nrooms/a\n"
        );
        let entry = server.succeed("ls --all --prefix b --json", b"").await;
        let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap();
        assert_eq!([&entry["bucket_id"], &entry["stream_id"]], ["rooms", "b"]);
    });
}

#[test]
fn a_listed_name_means_the_listed_stream_to_other_commands() {
    with_server(async |server| {
        for name in ["chat/1", "staging/chat/1", "staging/a%20", "_default/chat/1", "plain"] {
            server.http(&format!("PUT {name}"), "").await;
        }
        for list in ["ls staging", "ls"] {
            let names = String::from_utf8(server.succeed(list, b"").await).unwrap();
            for name in names.lines() {
                server.succeed(&format!("rm {}", name.trim()), b"").await;
            }
        }
        assert_eq!(server.succeed("ls --all", b"").await, b"chat/1\n");
    });
}

#[test]
fn a_time_after_which_data_is_lost_needs_a_unit() {
    for line in [
        "create a --ttl",
        "create a --idle-timeout",
        "create a --retention-age",
        "update a --retention-age",
    ] {
        let parse =
            |value| <super::CommandLine as clap::Parser>::try_parse_from(format!("stream {line} {value}").split(' '));
        assert!(parse("2d").is_ok(), "{line}");
        assert!(
            parse("2").is_err_and(|error| error.to_string().contains("2s for seconds")),
            "{line}"
        );
    }
}
