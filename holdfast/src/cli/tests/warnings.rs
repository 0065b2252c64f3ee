//! Ordinary use causes no warning.

use std::pin::pin;

use clap::Parser;
use futures_util::future::{Either, select};

use super::{CommandLine, Output, TestServer, streams, until, variables, with_server};

/// Runs `holdfast stream LINE` as at a terminal, which shows both of its outputs.
async fn run_at_terminal(server: &TestServer, line: &str, screen: &Output) -> u8 {
    let mut io = streams(b"", screen, screen);
    io.is_interactive = true;
    let parsed = CommandLine::try_parse_from(["stream"].into_iter().chain(line.split(' '))).unwrap();
    parsed.stream.run(variables(&server.base(), None), io).await
}

#[test]
fn follow_warns_only_of_the_failures_that_it_has_read() {
    // How the streams are selected, and whether the one with data and the empty one are called incomplete.
    for (selection, expected) in [
        ("--prefix chat/", [false, false]),
        ("chat/old /chat/empty /v1/stream/chat/%6Cive", [false, false]),
        ("--prefix chat/ -n 1", [true, false]),
        ("--prefix chat/ --offset -1", [true, true]),
    ] {
        with_server(async |server| {
            for name in ["old", "empty", "live"] {
                server.succeed(&format!("create chat/{name} -t text"), b"").await;
            }
            server.succeed("append chat/old", b"old\n").await;
            for name in ["old", "empty"] {
                server.succeed(&format!("close chat/{name} --reason failed"), b"").await;
            }
            let (line, screen) = (format!("follow {selection}"), Output::default());
            let warns_of = |name: &str| screen.text().contains(&format!("chat/{name} is incomplete"));
            let write = pin!(async {
                until("new data", async || {
                    server.succeed("append chat/live", b"news\n").await;
                    screen.text().contains("chat/live news")
                })
                .await;
                server.succeed("close chat/live --reason failed", b"").await;
                until("the new failure", async || warns_of("live")).await;
            });
            if let Either::Left((code, _)) = select(pin!(run_at_terminal(server, &line, &screen)), write).await {
                panic!("{line} exited with {code}: {}", screen.text());
            }
            assert_eq!(["old", "empty"].map(warns_of), expected, "{line}: {}", screen.text());
        });
    }
}
