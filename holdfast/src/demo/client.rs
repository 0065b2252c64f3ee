//! The client of the demo's applications: it repeats a request at the next node until one responds.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::Full;
use net::{rt, serve};

const RETRY_PAUSE: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const JSON: (&str, &str) = ("content-type", "application/json");
pub(super) const TEXT: (&str, &str) = ("content-type", "text/plain");
/// Keeps the number of streams small, however long the demo runs.
pub(super) const TTL: (&str, &str) = ("stream-ttl", "600");

pub(super) struct Client {
    http: serve::Client,
    /// The first gets the next request.
    nodes: Vec<SocketAddr>,
}

impl Client {
    pub(super) fn new(nodes: &[SocketAddr]) -> Self {
        Self {
            http: serve::Client::default(),
            nodes: nodes.to_vec(),
        }
    }

    /// Sends a request that is safe to repeat to a path below `/v1/stream/`. `None` if it is rejected, which is no
    /// reason to stop: the user may close or delete any stream.
    pub(super) async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Option<Response<Bytes>> {
        loop {
            let url = format!("http://{}/v1/stream/{path}", self.nodes[0]);
            let mut request = Request::builder().method(method.clone()).uri(url);
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let request = request.body(Full::new(Bytes::from(body.to_owned()))).ok()?;
            match self.http.call(request, REQUEST_TIMEOUT).await {
                Ok(response) if response.status().is_success() => return Some(response),
                Ok(response) if response.status().is_client_error() => return None,
                Ok(_) | Err(_) => self.nodes.rotate_left(1),
            }
            rt::sleep(RETRY_PAUSE).await;
        }
    }

    /// Appends exactly once, as an idempotent producer.
    pub(super) async fn append(&mut self, stream: &str, seq: u64, headers: &[(&str, &str)], body: &str) {
        let seq = seq.to_string();
        let producer = [
            ("producer-id", "demo"),
            ("producer-epoch", "0"),
            ("producer-seq", seq.as_str()),
        ];
        self.send(Method::POST, stream, &[headers, &producer].concat(), body)
            .await;
    }
}
