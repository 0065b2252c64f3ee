//! Requests and responses of one of these clients.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use jepsen::client::sse::{Block, Blocks};
use jepsen::transport::{Piece, Pieces, Transport};
use net::rng::RngStream;
use node::stream::LOG_FORMAT_HISTORY;
use rand::RngExt;
use serde_json::Value;
use sim::actor::Violation;
use sim::cluster::Cluster;

use super::observations::{Observations, Source};
use super::records::parse_offset;
use super::violation::{CheckError, CheckResult};
use crate::transport::SimTransport;

pub(super) const DEADLINE: Duration = Duration::from_secs(4);

/// The observations of all clients. The lock is none of the simulation: no task is suspended at it.
#[derive(Clone, Default)]
pub(super) struct SharedObservations(Arc<Mutex<Observations>>);

impl SharedObservations {
    pub(super) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request.
#[derive(Clone)]
pub(super) struct Call {
    /// What an invalid response violates.
    property: &'static str,
    method: &'static str,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl Call {
    pub(super) fn new(property: &'static str, method: &'static str, target: String) -> Self {
        Self {
            property,
            method,
            target,
            headers: Vec::new(),
            body: String::new(),
        }
    }

    /// A request for a stream, whose name may be followed by a query.
    pub(super) fn to(property: &'static str, method: &'static str, stream: &str) -> Self {
        Self::new(property, method, format!("/v1/stream/{stream}"))
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn header_if(self, name: &'static str, value: Option<impl Into<String>>) -> Self {
        match value {
            Some(value) => self.header(name, value),
            None => self,
        }
    }

    pub(super) fn body(self, content_type: &str, body: String) -> Self {
        Self { body, ..self }.header("content-type", content_type)
    }

    fn request(&self) -> Request<Bytes> {
        let mut request = Request::builder().method(self.method).uri(&self.target);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request.body(self.body.clone().into()).expect("a valid request")
    }
}

/// A response, with the circumstances of its request.
pub(super) struct Reply {
    /// Without a stream and a token.
    source: Source,
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) body: String,
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(super) fn violation(&self, reason: impl std::fmt::Display) -> Violation {
        Violation::new(self.source.property, format!("{}: {reason}", self.source.request))
    }

    pub(super) fn describe(&self) -> String {
        format!("{} {:.200}", self.status.as_u16(), self.body.trim_end())
    }

    pub(super) fn unexpected(&self) -> CheckError {
        self.violation(format!("unexpected {}", self.describe())).into()
    }

    /// Interrupts the check unless the request has succeeded. For requests whose failure other properties judge.
    pub(super) fn successful(self) -> CheckResult<Self> {
        match self.status.is_success() {
            true => Ok(self),
            false => Err(interrupted(&self.source, self.describe())),
        }
    }

    /// The `code` of an error response.
    pub(super) fn code(&self) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        body["error"]["code"].as_str().unwrap_or_default().to_owned()
    }

    /// Whether it says that there is no such stream. The response to `HEAD` has no code.
    pub(super) fn is_missing(&self) -> bool {
        self.status == StatusCode::NOT_FOUND || self.status == StatusCode::GONE && self.code() != "offset_trimmed"
    }

    pub(super) fn offset(&self, name: &str) -> Result<u64, Violation> {
        let offset = self.header(name).and_then(parse_offset);
        offset.ok_or_else(|| self.violation(format!("no valid {name} in {}", self.describe())))
    }

    /// What it says about this stream, which must have an incarnation token.
    pub(super) fn about(&self, stream: &str) -> Result<Source, Violation> {
        match self.header("Stream-Incarnation") {
            Some(token) => Ok(self.about_incarnation(stream, token)),
            None => Err(self.violation(format!("no Stream-Incarnation in {}", self.describe()))),
        }
    }

    pub(super) fn about_incarnation(&self, stream: &str, token: &str) -> Source {
        Source {
            stream: stream.to_owned(),
            token: token.to_owned(),
            ..self.source.clone()
        }
    }
}

/// An SSE response. Its head is dated at the latest piece.
pub(super) struct EventStream {
    pub(super) head: Reply,
    pieces: Box<dyn Pieces>,
    blocks: Blocks,
}

/// One client.
pub(super) struct Client {
    pub(super) cluster: Cluster,
    transport: Arc<SimTransport>,
    observations: SharedObservations,
    pub(super) rng: RngStream,
}

impl Client {
    pub(super) fn new(
        cluster: Cluster,
        transport: Arc<SimTransport>,
        observations: SharedObservations,
        rng: RngStream,
    ) -> Self {
        Self {
            cluster,
            transport,
            observations,
            rng,
        }
    }

    /// Another client, for a concurrent part of a check. Its name selects its random numbers.
    pub(super) fn companion(&self, name: &str) -> Self {
        let rng = self.cluster.random_stream(name);
        Self::new(
            self.cluster.clone(),
            self.transport.clone(),
            self.observations.clone(),
            rng,
        )
    }

    pub(super) fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock()
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.transport.now_ns()
    }

    /// How many restores and forced recoveries there were.
    pub(super) fn epoch(&self) -> usize {
        self.cluster.rollbacks().len()
    }

    /// Whether the cluster begins without commit times, and without incarnation tokens in its log and peer messages.
    pub(super) fn may_meet_old_nodes(&self) -> bool {
        let shape = self.cluster.shape();
        shape.begins_old || shape.config.raft.log_format_max() < LOG_FORMAT_HISTORY
    }

    pub(super) fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.random_range(0..all.len())].clone()
    }

    /// A node that runs, if there is one.
    pub(super) fn any_node(&mut self) -> usize {
        let nodes = 0..self.cluster.shape().nodes as usize;
        let running: Vec<usize> = nodes.filter(|at| self.cluster.node(*at).is_some()).collect();
        if running.is_empty() { 0 } else { self.one_of(&running) }
    }

    pub(super) async fn pause(&mut self, ms: Range<u64>) {
        let pause = Duration::from_millis(self.rng.random_range(ms));
        self.cluster.sleep(pause).await;
    }

    pub(super) async fn call_any(&mut self, call: Call) -> CheckResult<Reply> {
        let node = self.any_node();
        self.call(node, call).await
    }

    /// Sends a request. A timeout, an overload, a 5xx response and a rollback interrupt the check.
    pub(super) async fn call(&self, node: usize, call: Call) -> CheckResult<Reply> {
        let source = self.begin(node, &call);
        let response = self.transport.call(node, call.request(), DEADLINE).await;
        let (head, body) = response.map_err(|error| interrupted(&source, error))?.into_parts();
        self.accept(Reply {
            source,
            status: head.status,
            headers: head.headers,
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }

    /// The same for SSE. The head of any response but 200 has the whole body.
    pub(super) async fn open(&self, node: usize, call: Call) -> CheckResult<EventStream> {
        let source = self.begin(node, &call);
        let response = self.transport.open(node, call.request(), DEADLINE).await;
        let (head, mut pieces) = response.map_err(|error| interrupted(&source, error))?.into_parts();
        let mut body = String::new();
        if head.status != StatusCode::OK {
            loop {
                match pieces.next(DEADLINE).await {
                    Piece::Bytes(bytes) => body.push_str(&String::from_utf8_lossy(&bytes)),
                    Piece::End => break,
                    Piece::Late | Piece::Broken(_) => return Err(interrupted(&source, "truncated response")),
                }
            }
        }
        let head = self.accept(Reply {
            source,
            status: head.status,
            headers: head.headers,
            body,
        })?;
        let blocks = Blocks::default();
        Ok(EventStream { head, pieces, blocks })
    }

    /// The next block; `None` if there is none until this time, or the response has ended.
    pub(super) async fn next_block(&self, events: &mut EventStream, until_ns: u64) -> CheckResult<Option<Block>> {
        loop {
            if let Some(block) = events.blocks.pop() {
                return Ok(Some(block));
            }
            let left = Duration::from_nanos(until_ns.saturating_sub(self.now_ns()));
            if left.is_zero() {
                return Ok(None);
            }
            match events.pieces.next(left).await {
                Piece::Bytes(bytes) => events.blocks.push(&bytes),
                Piece::Late | Piece::End => return Ok(None),
                Piece::Broken(reason) => return Err(interrupted(&events.head.source, reason)),
            }
            self.date(&mut events.head.source)?;
        }
    }

    fn begin(&self, node: usize, call: &Call) -> Source {
        let Call { method, target, .. } = call;
        let now_ns = self.now_ns();
        Source {
            property: call.property,
            request: format!(
                "n{} at {} ms: {method} {target} {:?}",
                node + 1,
                now_ns / 1_000_000,
                call.headers
            ),
            stream: String::new(),
            token: String::new(),
            epoch: self.epoch(),
            sent_ns: if target.contains("consistency=local") {
                0
            } else {
                now_ns
            },
            received_ns: now_ns,
        }
    }

    /// Dates a response. If a rollback has come since its request, it may be from either side of that.
    fn date(&self, source: &mut Source) -> CheckResult {
        source.received_ns = self.now_ns();
        match self.epoch() == source.epoch {
            true => Ok(()),
            false => Err(interrupted(source, "the cluster was rolled back")),
        }
    }

    fn accept(&self, mut reply: Reply) -> CheckResult<Reply> {
        self.date(&mut reply.source)?;
        match reply.status.as_u16() {
            503 if reply.code() == "upgrade_unfinished" => {
                Err(CheckError::UpgradeUnfinished(reply.violation(reply.describe()).because))
            }
            408 | 429 | 500.. => Err(interrupted(&reply.source, reply.describe())),
            _ => Ok(reply),
        }
    }
}

fn interrupted(source: &Source, reason: impl std::fmt::Display) -> CheckError {
    CheckError::Interrupted(format!("{}: {reason}", source.request))
}
