//! The program tests servers behind real sockets: it accepts a correct one, and finds that another loses acknowledged appends.

#![expect(
    clippy::disallowed_methods,
    reason = "it runs a program and a server on real sockets"
)]

use std::convert::Infallible;
use std::net::TcpListener;
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::simulation::{Bug, Server, events};
use bytes::{Bytes, BytesMut};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jepsen::transport::Piece;

/// Serves on a port of its own until the test ends, and returns the address.
fn serve(bug: Bug) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    std::thread::spawn(move || {
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let server = Arc::new(Mutex::new(Server::new(bug)));
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let server = Arc::clone(&server);
                let service = service_fn(move |request| answer(Arc::clone(&server), request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service),
                );
            }
        });
    });
    format!("http://{address}")
}

async fn answer(server: Arc<Mutex<Server>>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, body.collect().await.unwrap().to_bytes());
    let answer = server.lock().unwrap().answer(&request);
    if !request.uri().query().is_some_and(|query| query.contains("live=sse")) {
        return Ok(answer.map(Full::new));
    }
    let (head, mut events) = events::stream(answer).into_parts();
    let mut whole = BytesMut::new();
    while let Piece::Bytes(bytes) = events.next(Duration::ZERO).await {
        whole.extend_from_slice(&bytes);
    }
    Ok(Response::from_parts(head, Full::new(whole.freeze())))
}

fn test(arguments: &[&str]) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_jepsen"))
        .arg("test")
        .args(arguments)
        .output()
        .unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

#[test]
fn a_correct_server_passes() {
    let url = serve(Bug::Nothing);
    let (code, said) = test(&["--url", &url, "--minutes", "0.05"]);
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_server_that_loses_acknowledged_appends_fails() {
    let url = serve(Bug::LosesAppends);
    let (code, said) = test(&["--url", &url, "--minutes", "0.05"]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("violated append-durability"), "{said}");
    let (_, page) = said.split_once("  report  ").expect("a report page");
    let page = std::path::Path::new(page.lines().next().unwrap());
    assert!(std::fs::read_to_string(page).unwrap().contains("append-durability"));
    std::fs::remove_dir_all(page.parent().unwrap()).unwrap();
}

#[test]
fn a_test_that_cannot_run_says_why() {
    for (arguments, why) in [
        (&["--faults", "kill,fire"][..], "unknown fault `fire`"),
        (&["--program", "/missing"], "server binary /missing does not exist"),
        (&["--nodes", "3", "--edges", "3"], "--edges must be less than --nodes"),
        (&["--url", "localhost"], "http://HOST:PORT"),
        (&["--url", "http://127.0.0.1:1", "--nodes", "3"], "cannot be used with"),
    ] {
        let (code, said) = test(arguments);
        assert_eq!(code, Some(2), "{said}");
        assert!(said.contains(why), "{said}");
    }
}
