//! The clients' transport: HTTP over simulated sockets to the nodes of a cluster.
//!
//! | file | contents |
//! |---|---|
//! | `variants`, `own_connection` | equivalent forms of a request |
//! | `batches` | writes as items of `POST /v1/append` |
//! | `aim` | cues for clients that aim at races |
//! | `format`, `framing`, `without_right` | checks of every response, and of authorization |
//! | `digest` | responses in the trace hash |

mod aim;
mod batches;
mod digest;
mod format;
mod framing;
mod own_connection;
mod variants;
mod without_right;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body::{Body, Frame, SizeHint};
use jepsen::checker::availability_during_faults;
use jepsen::transport::{Fut, Piece, Pieces, Transport, TransportError};
use jepsen::workload::{Cues, RunState};
use net::rng::RngStream;
use net::serve::{self, CallError, CallErrorKind, Client};
use rand::RngExt;
use sim::cluster::{Cluster, access::USER};
use sim::environment::EngineHandle;

pub(crate) use self::batches::{Batches, LINGER_MAX};
use self::format::RESPONSE_FORMAT;
pub(crate) use self::variants::compress;
use self::variants::{Framing, Variant};
use crate::finding::{Excuse, Finding, nanos};
use crate::needs::Needs;
use crate::{actor, lock};

/// How long a client waits for an answer: a little more than an election and a retry take.
pub(crate) const DEADLINE: Duration = Duration::from_secs(4);

/// How many redirects a call follows: leaders may change meanwhile.
const REDIRECTS_MAX: usize = 5;

/// One of so many calls has a connection of its own, whose sending side is closed after the request.
const HALF_CLOSED_EVERY: u32 = 41;

/// The codes of server errors that need no fault.
const WITHOUT_FAULT: [&str; 2] = ["bucket_busy", "fork_source_changed"];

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
    rng: Mutex<RngStream>,
    /// Whether requests get random options.
    varies: bool,
    cues: Option<Cues>,
    batches: Option<Batches>,
    /// Whether server errors are reported, because no history has them.
    reports_errors: bool,
    findings: Findings,
}

/// Shared with the bodies of live responses.
#[derive(Clone, Default)]
struct Findings(Arc<Mutex<Vec<Finding>>>);

impl Findings {
    fn report_format(&self, now_ns: u64, request: &Request<Bytes>, what: &str) {
        lock(&self.0).push(Finding {
            property: RESPONSE_FORMAT,
            because: format!("{} returned {what}", describe(request)),
            period: now_ns..now_ns,
            excuse: Excuse::Never,
        });
    }

    fn check_framing(&self, now_ns: u64, request: &Request<Bytes>, error: &hyper::Error) {
        if let Some(error) = framing::syntax_error(error) {
            self.report_format(now_ns, request, &format!("invalid HTTP: {error}"));
        }
    }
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
            rng: Mutex::new(cluster.random_stream("transport")),
            varies: false,
            cues: None,
            batches: None,
            reports_errors: false,
            findings: Findings::default(),
        }
    }

    /// The same with random numbers of its own, which varies the form of requests if asked to, gives these cues,
    /// and adds its writes to these batches.
    pub(crate) fn varied(self, number: usize, varies: bool, cues: Option<Cues>, batches: Option<Batches>) -> Self {
        let mut rng = self.cluster.random_stream(&format!("transport-{number}"));
        Self {
            // It selects the calls that are half-closed, or first sent without permission.
            calls: AtomicU32::new(rng.random_range(0..10_000)),
            rng: Mutex::new(rng),
            varies,
            cues,
            batches,
            ..self
        }
    }

    /// The same for a client whose requests are in no history: a server error that no fault explains is a violation.
    pub(crate) fn reporting_errors(mut self) -> Self {
        self.reports_errors = true;
        self
    }

    /// Records what may be a violation.
    pub(crate) fn report(&self, finding: Finding) {
        lock(&self.findings.0).push(finding);
    }

    /// Removes the findings so far.
    pub(crate) fn take_findings(&self) -> Vec<Finding> {
        std::mem::take(&mut lock(&self.findings.0))
    }

    /// The same for a client that stops after so many calls.
    #[must_use]
    pub fn for_calls(mut self, calls: u32, state: &RunState) -> Self {
        self.calls_left = Some((AtomicU32::new(calls), state.clone()));
        self
    }

    /// Drops idle connections. One that was idle since before its node crashed breaks at its next use, however late; in the recovery
    /// phase that would be an unanswered call without a fault.
    pub fn reconnect(&self) {
        *lock(&self.http) = Client::default();
    }

    /// The first request that was granted without the right to it.
    #[must_use]
    pub fn granted(&self) -> Option<String> {
        lock(&self.granted).clone()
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
        *request.uri_mut() = uri.map_err(unsent)?;
        Ok(match self.adds_token(&request) {
            true => with_token(request, USER),
            false => request,
        })
    }

    /// One request to the node in its target, and the response.
    async fn exchange(
        &self,
        mut request: Request<Bytes>,
        pause: Duration,
        deadline: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        let mut variant = match self.varies {
            true => Variant::apply(&mut request, &mut *lock(&self.rng)),
            false => Variant::default(),
        };
        if self.calls.fetch_add(1, Ordering::Relaxed) % HALF_CLOSED_EVERY == HALF_CLOSED_EVERY - 1 {
            variant.framing = Framing::HalfClosed;
        }
        let mut response = self.send(&request, variant.framing, pause, deadline).await?;
        digest::record_head(&self.world, response.status(), response.headers());
        digest::record_body(&self.world, response.body());
        self.check_format(&request, &response);
        if variant.undo(&mut response).is_err() {
            self.report_format(&request, response.status(), "a compressed body is valid gzip");
        }
        Ok(response)
    }

    fn check_format(&self, request: &Request<Bytes>, response: &Response<Bytes>) {
        if let Some(rule) = format::broken_rule(request, response, &self.cluster.shape().config) {
            self.report_format(request, response.status(), rule);
        }
    }

    fn report_format(&self, request: &Request<Bytes>, status: StatusCode, rule: &str) {
        let what = format!("{status}, and broke the rule that {rule}");
        self.findings.report_format(self.now_ns(), request, &what);
    }

    /// Checks why a request has no response, and converts the error.
    fn failure(&self, request: &Request<Bytes>, error: &CallError) -> TransportError {
        if let CallErrorKind::Connection(error) = &error.trouble {
            self.findings.check_framing(self.now_ns(), request, error);
        }
        TransportError {
            sent: error.sent,
            why: error.to_string(),
        }
    }

    async fn send(
        &self,
        request: &Request<Bytes>,
        framing: Framing,
        pause: Duration,
        deadline: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        if pause.is_zero() && matches!(framing, Framing::Http2 | Framing::HalfClosed) {
            let inspect = |error: &hyper::Error| self.findings.check_framing(self.now_ns(), request, error);
            return own_connection::call(request.clone(), framing == Framing::Http2, deadline, &inspect).await;
        }
        let http = lock(&self.http).clone();
        let framed = request.clone().map(|rest| RequestBody {
            first: (!pause.is_zero()).then(|| (rest.len() / 2, self.world.sleep(pause))),
            has_length: framing != Framing::Chunked,
            rest,
        });
        http.call(framed, deadline)
            .await
            .map_err(|error| self.failure(request, &error))
    }

    /// Reports a server error of a node, if this transport does that.
    fn check_status(&self, node: usize, request: &Request<Bytes>, response: &Response<Bytes>, began_ns: u64) {
        if !self.reports_errors || !response.status().is_server_error() || format::is_readiness_probe(request) {
            return;
        }
        let code = format::error_code(response).unwrap_or_default();
        // Only a request that needs the newest log format waits for an upgrade.
        let is_upgrade = self.cluster.shape().begins_old && code == "upgrade_unfinished";
        if !is_upgrade && !WITHOUT_FAULT.contains(&code.as_str()) {
            let (status, body) = (response.status(), String::from_utf8_lossy(response.body()));
            let what = format!("failed without a fault: {status} {}", body.trim_end());
            self.report_unavailable(node, request, began_ns, &what);
        }
    }

    /// Reports a request that has had no response for longer than `http.request_deadline` permits, if this transport does that.
    fn check_timeout(&self, node: usize, request: &Request<Bytes>, began_ns: u64) {
        let uri = request.uri();
        let has_deadline = !uri.path().starts_with("/cluster") && !uri.query().is_some_and(|it| it.contains("live="));
        let is_late = self.now_ns() - began_ns >= nanos(DEADLINE);
        let is_bound = has_deadline && self.cluster.shape().config.http.request_deadline < DEADLINE;
        if self.reports_errors && is_bound && is_late {
            self.report_unavailable(node, request, began_ns, "timed out without a fault");
        }
    }

    fn report_unavailable(&self, node: usize, request: &Request<Bytes>, began_ns: u64, what: &str) {
        self.report(Finding {
            property: availability_during_faults::NAME,
            because: format!("{} {what}", describe(request)),
            period: began_ns..self.now_ns(),
            excuse: Excuse::UnlessDue(Needs::node(node as u32 + 1)),
        });
    }

    /// Whether a request is sent with the token of all clients: there are access rules, and it has no token of its own.
    fn adds_token(&self, request: &Request<Bytes>) -> bool {
        self.cluster.shape().config.access.has_rules() && !request.headers().contains_key(AUTHORIZATION)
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
            let began_ns = self.now_ns();
            let mut until_ns = began_ns + nanos(deadline);
            let adds_token = self.adds_token(&request);
            let batches = self.batches.as_ref().filter(|_| pause.is_zero());
            let mut item = batches.and_then(|batches| batches.item(&request));
            let mut request = self.addressed(node, request)?;
            if adds_token {
                self.try_without_right(&request, self.calls.load(Ordering::Relaxed))
                    .await;
            }
            let write = self.begin_write(&request);
            for hop in 0..REDIRECTS_MAX {
                // `http.request_deadline` does not include the pause, so the client's deadline must not either.
                until_ns += nanos(pause);
                let left = Duration::from_nanos(until_ns.saturating_sub(self.now_ns()));
                let response = if let Some((batches, item)) = batches.zip(item.take())
                    && let Some(outcome) = batches.call(node, item, left).await
                {
                    outcome
                } else {
                    self.exchange(request.clone(), pause, left).await
                };
                if response.is_err() && pause.is_zero() {
                    self.check_timeout(node, &request, began_ns);
                }
                let response = response.map_err(|error| TransportError {
                    // The node that redirected it may have made the stream's bucket.
                    sent: error.sent || hop > 0,
                    ..error
                })?;
                match actor::header(response.headers(), "location").and_then(|uri| uri.parse().ok()) {
                    Some(leader) if response.status() == StatusCode::TEMPORARY_REDIRECT => {
                        *request.uri_mut() = leader;
                    }
                    _ => {
                        self.check_status(node, &request, &response, began_ns);
                        write
                            .filter(|_| response.status().is_success())
                            .inspect(|write| self.end_write(write));
                        return Ok(response);
                    }
                }
            }
            Err(sent("too many redirects"))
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
            let http = lock(&self.http).clone();
            let whole = |rest| RequestBody {
                rest,
                first: None,
                has_length: true,
            };
            let answer = http.open(request.clone().map(whole), deadline).await;
            let answer = answer.map_err(|error| self.failure(&request, &error))?;
            digest::record_head(&self.world, answer.status(), answer.headers());
            let (head, pieces) = answer.into_parts();
            if head.status.is_success() {
                self.check_format(&request, &Response::from_parts(head.clone(), Bytes::new()));
            }
            let pieces: Box<dyn Pieces> = Box::new(SimPieces {
                pieces,
                request,
                world: self.world.clone(),
                findings: self.findings.clone(),
            });
            Ok(Response::from_parts(head, pieces))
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
    let nodes = actor::running(cluster);
    let latest_ms = nodes.map(|(_, node)| node.groups().wall_clock_ms()).max()?;
    Some(latest_ms.saturating_sub(sim::clock::EPOCH_MS))
}

fn unsent(error: impl ToString) -> TransportError {
    let why = error.to_string();
    TransportError { sent: false, why }
}

fn sent(error: impl ToString) -> TransportError {
    let why = error.to_string();
    TransportError { sent: true, why }
}

fn describe(request: &Request<Bytes>) -> String {
    format!("{} {}", request.method(), request.uri())
}

fn with_token(mut request: Request<Bytes>, token: &str) -> Request<Bytes> {
    let value = HeaderValue::try_from(format!("Bearer {token}"));
    request
        .headers_mut()
        .insert(AUTHORIZATION, value.expect("tokens are text"));
    request
}

/// The body of a live answer, over a simulated socket.
struct SimPieces {
    pieces: serve::Pieces<RequestBody>,
    request: Request<Bytes>,
    world: EngineHandle,
    findings: Findings,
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
                Err(error) => {
                    if let CallErrorKind::Connection(error) = &error {
                        self.findings.check_framing(self.world.now_ns(), &self.request, error);
                    }
                    Piece::Broken(error.to_string())
                }
            }
        })
    }
}

/// The body of a request: whole, or in two pieces with a pause between them.
struct RequestBody {
    rest: Bytes,
    /// The length of the first piece, and the pause after it.
    first: Option<(usize, Pause)>,
    /// If not, it is sent in chunks.
    has_length: bool,
}

type Pause = Pin<Box<dyn Future<Output = ()> + Send>>;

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
        match self.has_length {
            true => SizeHint::with_exact(self.rest.len() as u64),
            false => SizeHint::default(),
        }
    }
}
