//! The append workload of the benchmarks, for the load generator of `holdfast bench`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::{Request, Response, StatusCode, request::Builder};
use http_body_util::Full;
use net::serve::{CallError, Client, ClientOptions};
use serde_json::{Value, json};

use crate::generator::{Measurements, closed_loop, run_clients};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A load. Creating the streams is not measured.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// Streams that get the appends in turn.
    pub(crate) streams: usize,
    /// Connections that append.
    pub(crate) connections: usize,
    /// Bytes of an append.
    pub(crate) body: usize,
    /// Duration.
    pub(crate) span: Duration,
    /// Retention of each stream in bytes, if any.
    pub(crate) keeps: Option<u64>,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            streams: 100,
            connections: 32,
            body: 1024,
            span: Duration::from_secs(10),
            keeps: None,
        }
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("no response: {0}")]
    NoResponse(#[from] CallError),
    #[error("status {0}")]
    Status(StatusCode),
}

/// The result.
pub(crate) struct Run(Measurements<RequestError>);

/// The name of a stream.
pub(crate) fn stream_name(at: usize) -> String {
    format!("bench-{at}")
}

/// The URL of a stream.
pub(crate) fn stream_url(authority: &str, at: usize) -> String {
    format!("http://{authority}/v1/stream/{}", stream_name(at))
}

/// A client with one connection.
pub(crate) fn connection() -> Client {
    Client::new(ClientOptions {
        idle_max: 1,
        ..ClientOptions::default()
    })
}

/// Sends a request that must succeed, and returns the size of its body.
pub(crate) async fn send(client: &Client, request: Builder, body: Bytes) -> Result<u64, RequestError> {
    let bytes = body.len() as u64;
    let request = request.body(Full::new(body)).expect("a valid request");
    match client.call(request, REQUEST_TIMEOUT).await?.status() {
        status if status.is_success() => Ok(bytes),
        status => Err(RequestError::Status(status)),
    }
}

/// The same with a JSON body.
pub(crate) async fn send_json(client: &Client, request: Builder, body: impl Into<Bytes>) -> Result<u64, RequestError> {
    send(client, request.header("content-type", "application/json"), body.into()).await
}

/// Sends a GET over a new connection.
pub(crate) async fn get(server: &Server, path: &str) -> Result<Response<Bytes>, CallError> {
    let request = Request::get(server.url() + path).body(Full::new(Bytes::new()));
    let client = connection();
    client.call(request.expect("a valid request"), REQUEST_TIMEOUT).await
}

/// The body of the response to a GET.
pub(crate) async fn get_json(server: &Server, path: &str) -> Value {
    let response = get(server, path).await.expect("a response");
    serde_json::from_slice(response.body()).expect("JSON")
}

impl Load {
    /// Appends for the duration of the load.
    pub(crate) async fn append(&self, authorities: &[String]) -> Run {
        let no_limit = Arc::new(AtomicU64::new(u64::MAX));
        self.append_up_to(authorities, &no_limit).await
    }

    /// Appends until something else has ended, however long that takes.
    pub(crate) async fn append_during(&self, authorities: &[String], other: impl Future<Output = ()>) -> Run {
        let span = Duration::MAX;
        let load = Self { span, ..*self };
        let limit = Arc::new(AtomicU64::new(u64::MAX));
        let end = async {
            other.await;
            limit.store(0, Ordering::Relaxed);
        };
        futures_util::future::join(load.append_up_to(authorities, &limit), end)
            .await
            .0
    }

    /// Sends `count` numbered requests with the body of this load, however long that takes. All must succeed.
    pub(crate) async fn each(&self, authorities: &[String], count: usize, request: impl NumberedRequest) {
        let span = Duration::MAX;
        let limit = Arc::new(AtomicU64::new(count as u64));
        let Run(measured) = Self { span, ..*self }.run(authorities, &limit, request).await;
        if let Some(error) = measured.first_failure {
            panic!("{} of {count} requests failed; first error: {error}", measured.failures);
        }
    }

    /// Creates the streams that get the appends, unless they exist.
    pub(crate) async fn create_streams(&self, authorities: &[String]) {
        let keeps = self.keeps;
        let put = move |authority: &str, at| match keeps {
            Some(bytes) => Request::put(stream_url(authority, at)).header("stream-retention-bytes", bytes),
            None => Request::put(stream_url(authority, at)),
        };
        Self { body: 0, ..*self }.each(authorities, self.streams, put).await;
    }

    async fn append_up_to(&self, authorities: &[String], limit: &Arc<AtomicU64>) -> Run {
        self.create_streams(authorities).await;
        let streams = self.streams;
        let post = move |authority: &str, at| Request::post(stream_url(authority, at % streams));
        self.run(authorities, limit, post).await
    }

    /// Sends requests until the duration is over, or their number reaches `limit`.
    async fn run(&self, authorities: &[String], limit: &Arc<AtomicU64>, request: impl NumberedRequest) -> Run {
        let body = Bytes::from(vec![b'x'; self.body]);
        let sent = Arc::new(AtomicU64::new(0));
        let span = self.span;
        let started = Instant::now();
        let client = |number: usize| {
            let authority = authorities[number % authorities.len()].clone();
            let (body, sent, limit, request) = (body.clone(), sent.clone(), limit.clone(), request.clone());
            async move {
                let client = connection();
                let next = || {
                    let at = sent.fetch_add(1, Ordering::Relaxed);
                    (at < limit.load(Ordering::Relaxed) && started.elapsed() < span).then(|| {
                        let request = request(&authority, at as usize);
                        send(
                            &client,
                            request.header("content-type", "application/octet-stream"),
                            body.clone(),
                        )
                    })
                };
                closed_loop(next).await
            }
        };
        Run(run_clients(self.connections, client).await.expect("no client panics"))
    }
}

/// Builds a request from the server's address and the request's number.
pub(crate) trait NumberedRequest: Fn(&str, usize) -> Builder + Clone + Send + Sync + 'static {}

impl<F: Fn(&str, usize) -> Builder + Clone + Send + Sync + 'static> NumberedRequest for F {}

impl Run {
    /// The number of acknowledged appends.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.0.count()
    }

    /// Acknowledged appends per second.
    pub(crate) fn per_second(&self) -> f64 {
        self.0.per_second(self.acknowledged())
    }

    /// The number of appends that were not acknowledged.
    pub(crate) fn failures(&self) -> u64 {
        self.0.failures
    }

    /// A summary for people.
    pub(crate) fn sentence(&self) -> String {
        let [p50, p99] = [50.0, 99.0].map(|percentile| self.0.latency_us(percentile) as f64 / 1e3);
        let failed = match self.0.failures {
            0 => String::new(),
            failures => format!(" · {failures} FAILED"),
        };
        format!(
            "{:.0} appends/s · p50 {p50:.2} ms · p99 {p99:.2} ms{failed}",
            self.per_second()
        )
    }

    /// The figures for tools.
    pub(crate) fn figures(&self, more: Option<Value>) -> Value {
        json!({
            "acknowledged": self.acknowledged(), "failed": self.0.failures, "per_second": self.per_second(),
            "p50_us": self.0.latency_us(50.0), "p99_us": self.0.latency_us(99.0), "more": more,
        })
    }
}
