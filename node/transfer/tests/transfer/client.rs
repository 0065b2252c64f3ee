//! Connects transfers and tests to nodes in virtual time.

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use http::{Response, request::Builder};
use http_body_util::Full;
use net::serve::Client;
use net_testkit::TestClock;
use node_testkit::server::Server;
use node_transfer::{Console, Failure, Notice, Remote, Selection, Transfer, Transport};
use serde_json::Value;

/// The access token of all requests. A node without access rules ignores it.
pub(crate) const TOKEN: &str = "admin";

/// Collects warnings and failures, one per line.
#[derive(Default)]
pub(crate) struct Notices(pub(crate) RefCell<String>);

impl Console for Notices {
    fn notice(&self, notice: Notice<'_>) {
        let line = match notice {
            Notice::Warning(warning) => format!("{warning}\n"),
            Notice::Failed(failure) => format!("{failure}\n"),
            _ => return,
        };
        // Shown if the test fails.
        print!("{line}");
        self.0.borrow_mut().push_str(&line);
    }
}

/// A transfer of all streams and subscriptions.
pub(crate) fn everything() -> Transfer {
    Transfer {
        subscriptions: true,
        ..transfer("*")
    }
}

pub(crate) fn transfer(selection: &str) -> Transfer {
    observed(selection).0
}

/// A transfer, and what it says.
pub(crate) fn observed(selection: &str) -> (Transfer, Rc<Notices>) {
    let (selection, notices) = (Selection::parse(selection).unwrap(), Rc::new(Notices::default()));
    (Transfer::new(selection, Arc::new(TestClock), notices.clone()), notices)
}

struct TestTransport {
    url: String,
    client: Client,
}

#[async_trait(?Send)]
impl Transport for TestTransport {
    fn url(&self) -> &str {
        &self.url
    }

    async fn send(&self, request: Builder, body: Bytes, timeout: Duration) -> Result<Response<Bytes>, Failure> {
        let request = request
            .header("authorization", format!("Bearer {TOKEN}"))
            .body(Full::new(body))
            .unwrap();
        let response = self
            .client
            .call(request, timeout)
            .await
            .expect("the network has no faults");
        match response.status().as_u16() {
            200..300 => Ok(response),
            status => Err(Failure::response(status, response.headers(), response.body())),
        }
    }
}

pub(crate) fn transport(server: &Server) -> impl Transport + use<> {
    TestTransport {
        url: format!("http://{}", server.node.address()),
        client: Client::default(),
    }
}

pub(crate) fn remote(server: &Server) -> Remote {
    Remote::new(Box::new(transport(server)), Rc::new(Notices::default()))
}

/// Sends `METHOD PATH HEADER=VALUE…`, by default as JSON. A relative path names a stream.
pub(crate) async fn send_as(server: &Server, token: &str, line: &str, body: &str) -> Response<Bytes> {
    let words: Vec<&str> = line.split(' ').collect();
    let root = if words[1].starts_with('/') { "" } else { "/v1/stream/" };
    let authorization = format!("Bearer {token}");
    let mut headers: Vec<_> = words[2..].iter().map(|word| word.split_once('=').unwrap()).collect();
    headers.push(("authorization", &authorization));
    headers.extend((!line.contains("content-type")).then_some(("content-type", "application/json")));
    server
        .call_at(words[0], &format!("{root}{}", words[1]), &headers, body.as_bytes())
        .await
}

pub(crate) async fn send(server: &Server, line: &str, body: &str) -> Response<Bytes> {
    send_as(server, TOKEN, line, body).await
}

/// Sends a request that must succeed, and returns its body: as JSON if it is that, and otherwise as text.
pub(crate) async fn call(server: &Server, line: &str, body: &str) -> Value {
    let response = send(server, line, body).await;
    assert!(response.status().is_success(), "{line}: {response:?}");
    serde_json::from_slice(response.body()).unwrap_or_else(|_| String::from_utf8_lossy(response.body()).into())
}
