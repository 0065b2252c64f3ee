//! The clients' transport: HTTP over simulated sockets to the nodes of a cluster.

mod digest;
mod half_closed;
mod without_right;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body::{Body, Frame, SizeHint};
use jepsen::transport::{Fut, Piece, Pieces, Transport, TransportError};
use jepsen::workload::RunState;
use net::serve::{self, CallErrorKind, Client};
use sim::cluster::{Cluster, access::USER};
use sim::environment::EngineHandle;

/// How many redirects a call follows: leaders may change meanwhile.
const REDIRECTS_MAX: usize = 5;

/// One of so many calls has a connection of its own, whose sending side is closed after the request.
const HALF_CLOSED_EVERY: u32 = 41;

/// The connections of one client to all nodes.
pub struct SimTransport {
    world: EngineHandle,
    cluster: Cluster,
    http: Mutex<Client<RequestBody>>,
    calls: AtomicU32,
    /// The first request that was granted although its token has no right to it.
    granted: Mutex<Option<String>>,
    /// How many calls are left until this stop signal is given.
    calls_left: Option<(AtomicU32, RunState)>,
}

impl SimTransport {
    /// Without any connection yet.
    #[must_use]
    pub fn new(world: impl Into<EngineHandle>, cluster: &Cluster) -> Self {
        Self {
            world: world.into(),
            cluster: cluster.clone(),
            http: Mutex::default(),
            calls: AtomicU32::new(0),
            granted: Mutex::default(),
            calls_left: None,
        }
    }

    /// The same for a client that stops after so many calls.
    #[must_use]
    pub fn for_calls(self, calls: u32, state: &RunState) -> Self {
        Self {
            calls_left: Some((AtomicU32::new(calls), state.clone())),
            ..self
        }
    }

    /// Drops idle connections. One that was idle since before its node crashed breaks at its next use, however late; in the recovery
    /// phase that would be an unanswered call without a fault.
    pub fn reconnect(&self) {
        *self.http() = Client::default();
    }

    /// The first request that was granted without the right to it.
    #[must_use]
    pub fn granted(&self) -> Option<String> {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn granted_without_right(&self, request: String) {
        self.granted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(request);
    }

    fn addressed(&self, node: usize, mut request: Request<Bytes>) -> Result<Request<Bytes>, TransportError> {
        if let Some((left, state)) = &self.calls_left
            && left.fetch_sub(1, Ordering::Relaxed) <= 1
        {
            // A call may take several requests; it is finished all the same.
            left.store(1, Ordering::Relaxed);
            state.stop();
        }
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let uri: Result<Uri, _> = format!("http://{}{path}", self.cluster.authority(node)).parse();
        *request.uri_mut() = uri.map_err(|error| TransportError {
            sent: false,
            why: error.to_string(),
        })?;
        Ok(match self.adds_token(&request) {
            true => with_token(request, USER),
            false => request,
        })
    }

    /// One request to the node in its target, and the response.
    async fn exchange(
        &self,
        request: Request<Bytes>,
        pause: Duration,
        deadline: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        let response = self.send(request, pause, deadline).await?;
        digest::record_head(&self.world, response.status(), response.headers());
        digest::record_body(&self.world, response.body());
        Ok(response)
    }

    async fn send(
        &self,
        request: Request<Bytes>,
        pause: Duration,
        deadline: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        let is_half_closed = self.calls.fetch_add(1, Ordering::Relaxed) % HALF_CLOSED_EVERY == HALF_CLOSED_EVERY - 1;
        if pause.is_zero() && is_half_closed {
            let to = request.uri().authority().map_or(String::new(), ToString::to_string);
            return half_closed::call(to, request, deadline).await;
        }
        let http = self.http().clone();
        let request = request.map(|body| {
            if pause.is_zero() {
                RequestBody::whole(body)
            } else {
                RequestBody::in_two(body, self.world.sleep(pause))
            }
        });
        http.call(request, deadline).await.map_err(transport_error)
    }

    /// Whether a request is sent with the token of all clients: there are access rules, and it has no token of its own.
    fn adds_token(&self, request: &Request<Bytes>) -> bool {
        self.cluster.shape().config.access.has_rules() && !request.headers().contains_key(AUTHORIZATION)
    }

    fn http(&self) -> MutexGuard<'_, Client<RequestBody>> {
        self.http.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport for SimTransport {
    fn call(
        &self,
        node: usize,
        request: Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<Response<Bytes>, TransportError>> {
        self.call_slowly(node, request, Duration::ZERO, deadline)
    }

    fn call_slowly(
        &self,
        node: usize,
        request: Request<Bytes>,
        pause: Duration,
        deadline: Duration,
    ) -> Fut<'_, Result<Response<Bytes>, TransportError>> {
        Box::pin(async move {
            let until_ns = self.now_ns() + u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX);
            let adds_token = self.adds_token(&request);
            let mut request = self.addressed(node, request)?;
            if adds_token {
                self.try_without_right(&request, self.calls.load(Ordering::Relaxed))
                    .await;
            }
            for hop in 0..REDIRECTS_MAX {
                let left = Duration::from_nanos(until_ns.saturating_sub(self.now_ns()));
                let response = self.exchange(request.clone(), pause, left).await;
                let response = response.map_err(|error| TransportError {
                    // The node that redirected it may have made the stream's bucket.
                    sent: error.sent || hop > 0,
                    ..error
                })?;
                let location = response.headers().get(LOCATION).and_then(|uri| uri.to_str().ok());
                match location.and_then(|uri| uri.parse().ok()) {
                    Some(leader) if response.status() == StatusCode::TEMPORARY_REDIRECT => {
                        *request.uri_mut() = leader;
                    }
                    _ => return Ok(response),
                }
            }
            Err(TransportError {
                sent: true,
                why: "too many redirects".into(),
            })
        })
    }

    fn open(
        &self,
        node: usize,
        request: Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<Response<Box<dyn Pieces>>, TransportError>> {
        Box::pin(async move {
            let request = self.addressed(node, request)?;
            let http = self.http().clone();
            let answer = http.open(request.map(RequestBody::whole), deadline).await;
            let answer = answer.map_err(transport_error)?;
            digest::record_head(&self.world, answer.status(), answer.headers());
            let world = self.world.clone();
            Ok(answer.map(|pieces| -> Box<dyn Pieces> { Box::new(SimPieces { pieces, world }) }))
        })
    }

    /// The simulation's time: clients' clocks may be wrong, those of checkers may not.
    fn now_ns(&self) -> u64 {
        self.world.now_ns()
    }

    fn epoch_ms(&self) -> Option<u64> {
        Some(sim::clock::EPOCH_MS)
    }

    fn wall_clock_ms(&self) -> u64 {
        wall_clock_ms(&self.cluster).unwrap_or_else(|| self.now_ns() / 1_000_000)
    }

    fn sleep(&self, span: Duration) -> Fut<'_, ()> {
        self.world.sleep(span)
    }
}

/// The latest time on the wall clock of a running node, in milliseconds of the run.
pub(crate) fn wall_clock_ms(cluster: &Cluster) -> Option<u64> {
    let nodes = (0..cluster.shape().nodes as usize).filter_map(|at| cluster.node(at));
    let latest_ms = nodes.map(|node| node.groups().wall_clock_ms()).max()?;
    Some(latest_ms.saturating_sub(sim::clock::EPOCH_MS))
}

fn with_token(mut request: Request<Bytes>, token: &str) -> Request<Bytes> {
    let value = HeaderValue::try_from(format!("Bearer {token}"));
    request
        .headers_mut()
        .insert(AUTHORIZATION, value.expect("tokens are text"));
    request
}

fn transport_error(error: serve::CallError) -> TransportError {
    TransportError {
        sent: error.sent,
        why: error.to_string(),
    }
}

/// The body of a live answer, over a simulated socket.
struct SimPieces {
    pieces: serve::Pieces<RequestBody>,
    world: EngineHandle,
}

impl Pieces for SimPieces {
    fn next(&mut self, timeout: Duration) -> Fut<'_, Piece> {
        Box::pin(async move {
            match self.pieces.next(timeout).await {
                Ok(Some(bytes)) => {
                    digest::record_body(&self.world, &bytes);
                    Piece::Bytes(bytes)
                }
                Ok(None) => Piece::End,
                Err(CallErrorKind::Deadline) => Piece::Late,
                Err(error) => Piece::Broken(error.to_string()),
            }
        })
    }
}

/// The body of a request: whole, or in two pieces with a pause between them.
struct RequestBody {
    rest: Bytes,
    /// The length of the first piece, and the pause after it.
    first: Option<(usize, Pause)>,
}

type Pause = Pin<Box<dyn Future<Output = ()> + Send>>;

impl RequestBody {
    fn whole(rest: Bytes) -> Self {
        Self { rest, first: None }
    }

    fn in_two(rest: Bytes, pause: Pause) -> Self {
        let first = Some((rest.len() / 2, pause));
        Self { rest, first }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some((half, pause)) = &mut self.first {
            let half = std::mem::take(half);
            if half > 0 {
                return Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(half)))));
            }
            ready!(pause.as_mut().poll(cx));
            self.first = None;
        }
        let rest = std::mem::take(&mut self.rest);
        Poll::Ready(rest.has_remaining().then(|| Ok(Frame::data(rest))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
