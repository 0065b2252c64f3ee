//! Traces: a collector gets each request with its steps, as a part of what the client does.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::mpsc,
    time::Duration,
};

use http::Request;
use http_body_util::Full;
use net::rt;

use super::Running;

/// Takes one request by OTLP, and returns its body.
fn take_one(listener: &TcpListener) -> Vec<u8> {
    let (stream, _) = listener.accept().expect("a connection");
    let (mut reader, mut length) = (BufReader::new(stream), 0);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).expect("a line");
        if line.trim().is_empty() {
            break;
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().expect("a length");
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("a body");
    let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    reader.get_mut().write_all(answer).expect("it reads");
    body
}

#[test]
fn a_collector_gets_the_steps_of_an_append() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let (taken, collected) = mpsc::channel();
    #[expect(clippy::disallowed_methods, reason = "the thread belongs to no node")]
    drop(std::thread::spawn(
        move || while taken.send(take_one(&listener)).is_ok() {},
    ));
    let folder = tempfile::tempdir().expect("a folder");
    let config = folder.path().join("node.toml");
    std::fs::write(&config, format!("version = 1\ntraces.endpoint = {endpoint:?}\n")).expect("written");
    let running = Running::start(
        &folder.path().join("data"),
        &["--config", config.to_str().expect("UTF-8")],
    );
    let request = Request::put(format!("http://{}/v1/stream/traced", running.server.authority))
        .header("content-type", "text/plain")
        .header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
        .body(Full::new(bytes::Bytes::from_static(b"one")))
        .expect("a request");
    let answer = rt::block_on(running.client.call(request, Duration::from_secs(30))).expect("a runtime");
    assert_eq!(answer.expect("an answer").status(), 201);
    // What is left is sent at the end.
    assert_eq!(running.terminate(), Some(0));
    let body = collected.recv_timeout(Duration::from_secs(90)).expect("a trace");
    let has = |part: &[u8]| body.windows(part.len()).any(|window| window == part);
    let trace_id = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes();
    for part in [&trace_id[..], b"/v1/stream/traced", b"replicate", b"sync the journal"] {
        assert!(has(part), "{} is missing", String::from_utf8_lossy(part));
    }
}
