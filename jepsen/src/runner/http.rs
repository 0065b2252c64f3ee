//! A [`Transport`] over real sockets.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use jepsen::transport::{Fut, Piece, Pieces, Transport, TransportError};
use tokio::time::{sleep, timeout};

const STREAMS: &str = "/v1/stream/";

/// HTTP connections to the nodes of one server.
pub(crate) struct Http {
    client: Client<HttpConnector, Full<Bytes>>,
    /// `http://HOST:PORT` of each.
    nodes: Vec<String>,
    /// It is put before the names of streams, for a server that has other streams, too.
    pub(crate) prefix: String,
    begun: Instant,
    epoch_ms: u64,
}

impl Http {
    pub(crate) fn to(nodes: Vec<String>) -> Self {
        let epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            client: Client::builder(TokioExecutor::new()).build_http(),
            nodes,
            prefix: String::new(),
            begun: Instant::now(),
            epoch_ms: epoch.as_millis() as u64,
        }
    }

    async fn send(&self, node: usize, mut request: Request<Bytes>) -> Result<Response<Incoming>, TransportError> {
        let refused = |why: String| TransportError { sent: false, why };
        let prefixed = |path: &str| Some(format!("{STREAMS}{}{}", self.prefix, path.strip_prefix(STREAMS)?));
        if let Some(source) = request.headers_mut().get_mut("Stream-Forked-From")
            && let Some(Ok(renamed)) = source.to_str().ok().and_then(prefixed).map(HeaderValue::try_from)
        {
            *source = renamed;
        }
        let path = request.uri().to_string();
        let path = prefixed(&path).unwrap_or(path);
        let uri = format!("{}{path}", self.nodes[node].trim_end_matches('/'));
        *request.uri_mut() = uri.parse::<Uri>().map_err(|error| refused(error.to_string()))?;
        // Only a request without a connection has certainly not been sent.
        self.client
            .request(request.map(Full::new))
            .await
            .map_err(|error| TransportError {
                sent: !error.is_connect(),
                why: error.to_string(),
            })
    }
}

/// The error of a request that may have arrived.
fn lost(why: impl std::fmt::Display) -> TransportError {
    let why = why.to_string();
    TransportError { sent: true, why }
}

impl Transport for Http {
    fn call(
        &self,
        node: usize,
        request: Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<Response<Bytes>, TransportError>> {
        let whole = async move {
            let (head, body) = self.send(node, request).await?.into_parts();
            let body = body.collect().await.map_err(lost)?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        Box::pin(async move { timeout(deadline, whole).await.unwrap_or_else(|_| Err(lost("deadline"))) })
    }

    fn open(
        &self,
        node: usize,
        request: Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<Response<Box<dyn Pieces>>, TransportError>> {
        Box::pin(async move {
            let answer = timeout(deadline, self.send(node, request))
                .await
                .unwrap_or_else(|_| Err(lost("deadline")))?;
            Ok(answer.map(|body| Box::new(Body(body)) as Box<dyn Pieces>))
        })
    }

    fn now_ns(&self) -> u64 {
        self.begun.elapsed().as_nanos() as u64
    }

    fn epoch_ms(&self) -> Option<u64> {
        Some(self.epoch_ms)
    }

    fn sleep(&self, span: Duration) -> Fut<'_, ()> {
        Box::pin(sleep(span))
    }
}

/// The body of a streaming response.
struct Body(Incoming);

impl Pieces for Body {
    fn next(&mut self, patience: Duration) -> Fut<'_, Piece> {
        Box::pin(async move {
            match timeout(patience, self.0.frame()).await {
                Err(_) => Piece::Late,
                Ok(None) => Piece::End,
                Ok(Some(Err(error))) => Piece::Broken(error.to_string()),
                // Trailers are ignored.
                Ok(Some(Ok(frame))) => Piece::Bytes(frame.into_data().unwrap_or_default()),
            }
        })
    }
}
