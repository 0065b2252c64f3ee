//! Redirects, failover, lost responses and connection failures, against scripted servers.

use std::{io, time::Duration};

use clap::Parser;
use net::rt;
use serde_json::json;

use super::{Finished, Output, cluster::CommandLine, run_with_token, streams, variables};
use crate::http_client::mock::{Identity, MockServer, response};

fn error(head: &str, code: &str) -> Vec<u8> {
    response(head, json!({ "error": { "code": code, "message": code } }).to_string())
}

/// The response to the HEAD request with which `append` begins.
fn metadata() -> Vec<u8> {
    response("200 OK", "")
}

async fn run(url: &str, line: &str, input: &[u8]) -> Finished {
    run_with_token(url, Some("secret"), line, input, Output::default()).await
}

/// Runs a test with a certificate for 127.0.0.1, and the flag that trusts it.
#[expect(clippy::disallowed_methods, reason = "the command reads a file of certificates")]
fn with_certificate(test: impl AsyncFnOnce(&Identity, &str)) {
    let identity = Identity::new("127.0.0.1");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &identity.pem).unwrap();
    let flag = format!("--ca {}", file.path().display());
    let finished = rt::block_on(async { rt::timeout(Duration::from_secs(60), test(&identity, &flag)).await });
    finished.unwrap().expect("the test ends");
}

#[test]
fn a_redirect_keeps_tls_and_takes_the_token_only_to_a_configured_node() {
    with_certificate(async |identity, ca| {
        for is_configured in [true, false] {
            let leader = MockServer::start(Some(identity), vec![response("200 OK", "")]).await;
            let head = format!("307 Redirect\nLocation: http://{}/v1/stream/a", leader.address);
            let follower = MockServer::start(Some(identity), vec![metadata(), error(&head, "not_leader")]).await;
            let mut url = format!("https://{}", follower.address);
            if is_configured {
                url += &format!(",https://{}", leader.address);
            }
            let finished = run(&url, &format!("append a {ca}"), b"data").await;
            assert_eq!(finished.code, 0, "{}", finished.err);
            let request = &leader.requests()[0];
            assert!(
                request.starts_with("post") && request.contains("content-length: 4"),
                "{request}"
            );
            assert_eq!(request.contains("bearer secret"), is_configured, "{request}");
        }
    });
}

#[test]
fn the_url_of_a_stream_gets_the_token_only_at_a_configured_node() {
    with_certificate(async |_, _| {
        for is_configured in [true, false] {
            let server =
                MockServer::start(None, vec![error("401 No\nWWW-Authenticate: Bearer", "unauthorized"); 3]).await;
            let own = format!("http://{}", server.address);
            let nodes = if is_configured {
                own.as_str()
            } else {
                "http://127.0.0.1:1"
            };
            let finished = run(nodes, &format!("read {own}/v1/stream/a"), b"").await;
            let requests = server.requests().concat();
            assert!(requests.contains("/v1/stream/a"), "{requests}");
            assert_eq!(requests.contains("bearer secret"), is_configured, "{requests}");
            assert_eq!(
                finished.err.contains("sent only to the nodes of"),
                !is_configured,
                "{}",
                finished.err
            );
        }
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the command reads a file with the token")]
fn a_source_that_gets_a_token_and_reports_no_rules_counts_as_protected() {
    super::with_server(async |server| {
        let proxy = MockServer::start(None, vec![response("404 Not Found", ""); 8]).await;
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "secret").unwrap();
        let line = format!(
            "copy a --from {} --from-token-file {}",
            proxy.address,
            token.path().display()
        );
        server.expect(&line, b"", 1, "--allow-unprotected").await;
    });
}

#[test]
fn an_order_goes_to_the_next_node_after_a_503_but_not_after_an_unknown_outcome() {
    with_certificate(async |_, _| {
        for (head, code, is_repeated) in [
            ("503 Unavailable", "no_leader", true),
            ("502 Bad Gateway", "other", false),
        ] {
            let first = MockServer::start(None, vec![error(head, code)]).await;
            let second = MockServer::start(None, vec![error("409 Conflict", "conflict")]).await;
            let io = streams(b"", &Output::default(), &Output::default());
            let variables = variables(&format!("http://{},http://{}", first.address, second.address), None);
            let command = CommandLine::parse_from(["holdfast", "replace", "1"]).cluster;
            assert_ne!(command.run_with(false, variables, io).await, 0);
            // After a conflict the command also asks for the open operation.
            let requests = second.requests();
            let orders = requests.iter().filter(|request| request.starts_with("post"));
            assert_eq!(orders.count(), usize::from(is_repeated), "{head}");
        }
    });
}

#[test]
fn a_wait_fails_over_with_tls_and_skips_untrusted_nodes() {
    with_certificate(async |identity, ca| {
        let report = |state, addresses: &[&str]| {
            let nodes: Vec<_> = (1..)
                .zip(addresses)
                .map(|(node, address)| json!({ "node": node, "address": address }))
                .collect();
            let operation = json!({ "do": "replace", "node": 2, "state": state });
            response(
                "200 OK",
                json!({ "writes_available": true, "nodes": nodes, "operations": { "1": operation } }).to_string(),
            )
        };
        let untrusted = MockServer::start(Some(&Identity::new("other.test")), vec![report("failed", &[])]).await;
        let second = MockServer::start(Some(identity), vec![report("done", &[])]).await;
        let responses = vec![
            report("running", &[&untrusted.address, &second.address]),
            error("503 Stopping", "shutting_down"),
        ];
        let first = MockServer::start(Some(identity), responses).await;
        let line = format!("holdfast operations --wait 1 {ca}");
        let err = Output::default();
        let io = streams(b"", &Output::default(), &err);
        let variables = variables(&format!("https://{}", first.address), Some("secret"));
        let command = CommandLine::parse_from(line.split_whitespace()).cluster;
        assert_eq!(command.run_with(false, variables, io).await, 0, "{}", err.text());
        let requests = second.requests();
        assert!(
            requests[0].starts_with("get /cluster/status") && requests[1].starts_with("get /cluster/nodes"),
            "{requests:?}"
        );
        assert!(untrusted.requests().is_empty());
    });
}

#[test]
fn the_responses_to_an_append_determine_its_retries_and_exit_code() {
    let lost = Vec::new;
    let table = [
        // responses, exit code, appends sent
        (vec![lost(), response("204 Duplicate", "")], 0, 2),
        (vec![error("429 Limit", "rate_limited"), response("200 OK", "")], 0, 2),
        (vec![error("429 Limit", "quota_exceeded")], 1, 1),
        (vec![lost(), error("401 Expired", "unauthorized")], 3, 2),
        (vec![response("301 Moved\nLocation: /elsewhere", "")], 1, 1),
        // A proxy's limit is found by halving.
        (vec![response("413 Too Large", ""), response("200 OK", "")], 0, 3),
        // The first part looks like a duplicate: the whole append may be stored.
        (
            vec![lost(), response("413 Too Large", ""), response("204 Duplicate", "")],
            3,
            3,
        ),
    ];
    let test = async {
        for (row, (responses, code, requests)) in table.into_iter().enumerate() {
            let server = MockServer::start(None, [vec![metadata()], responses].concat()).await;
            let finished = run(&format!("http://{}", server.address), "append a", &[0; 4096]).await;
            assert_eq!(
                (finished.code, server.requests().len() - 1),
                (code, requests),
                "row {row}: {}",
                finished.err
            );
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_duplicate_after_a_lost_response_counts_as_stored_unless_the_producer_is_ahead() {
    let test = async {
        for (highest, summary) in [(0, "appended 4 bytes"), (1, "appended nothing")] {
            let duplicate = response(&format!("204 Duplicate\nProducer-Seq: {highest}"), "");
            let server = MockServer::start(None, vec![metadata(), Vec::new(), duplicate]).await;
            let finished = run(&server.address, "append a --producer p --epoch 0", b"data").await;
            assert!(finished.code == 0 && finished.err.contains(summary), "{}", finished.err);
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn the_hint_for_401_names_the_missing_credential() {
    let test = async {
        for (head, hint) in [
            ("401 No\nWWW-Authenticate: Bearer", "HOLDFAST_TOKEN"),
            ("401 No", "--cert and --key"),
        ] {
            let server = MockServer::start(None, vec![error(head, "unauthorized")]).await;
            let url = format!("http://{}", server.address);
            let finished = run_with_token(&url, None, "info a", b"", Output::default()).await;
            assert!(finished.code == 1 && finished.err.contains(hint), "{}", finished.err);
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn a_server_that_was_never_reached_is_reported_without_a_retry() {
    let [address] = harness::ports::free_authorities::<1>();
    let test = async {
        for line in [
            "create a",
            "append a -t text",
            "append a",
            "read a",
            "tail a --offset -1",
            "ls",
            "bucket list",
        ] {
            let finished = run(&format!("http://{address}"), line, b"x").await;
            let expected = format!("holdfast: cannot connect to http://{address}: ");
            assert!(
                finished.code == 1 && finished.err.starts_with(&expected),
                "{line}: {}",
                finished.err
            );
            assert!(!finished.err.contains("retrying"), "{line}: {}", finished.err);
        }
    };
    rt::block_on(test).unwrap();
}

#[test]
fn an_unreachable_server_is_reported_before_any_input_arrives() {
    let [address] = harness::ports::free_authorities::<1>();
    let (stdin, _silent_writer) = io::pipe().unwrap();
    let err = Output::default();
    let mut io = streams(b"", &Output::default(), &err);
    io.stdin = Box::new(stdin);
    let variables = variables(&format!("http://{address}"), None);
    let command = super::CommandLine::parse_from(["stream", "append", "a", "-t", "text", "--lines"]).stream;
    let code = rt::block_on(async { rt::timeout(Duration::from_secs(60), command.run(variables, io)).await });
    assert_eq!(code.unwrap().expect("it does not wait for input"), 1);
    assert!(err.text().contains(&address), "{}", err.text());
}
