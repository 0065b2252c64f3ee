//! Requests and responses of one of these clients.

use std::cell::{RefCell, RefMut};
use std::fmt::Display;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, response::Parts};
use jepsen::client::sse::{Block, Blocks};
use jepsen::transport::{Piece, Pieces, Transport};
use net::rng::RngStream;
use rand::RngExt;
use serde_json::Value;
use sim::actor::Violation;
use sim::cluster::Cluster;

use super::observations::{Observations, Source};
use super::records::parse_offset;
use super::violation::{CheckError, CheckResult};
use crate::actor;
use crate::execution::Context;
use crate::finding::nanos;
use crate::transport::{DEADLINE, SimTransport};

/// A request.
#[derive(Clone)]
pub(super) struct Call {
    /// What an invalid response violates.
    property: &'static str,
    /// The method and the target.
    line: String,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl Call {
    pub(super) fn new(property: &'static str, method: &str, target: String) -> Self {
        Self {
            property,
            line: format!("{method} {target}"),
            headers: Vec::new(),
            body: String::new(),
        }
    }

    /// A request for a stream, whose name may be followed by a query.
    pub(super) fn to(property: &'static str, method: &str, stream: &str) -> Self {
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

    /// A write of a producer in its first epoch.
    pub(super) fn producer(self, id: impl Into<String>, seq: impl ToString) -> Self {
        let call = self.header("Producer-Id", id).header("Producer-Epoch", "0");
        call.header("Producer-Seq", seq.to_string())
    }

    pub(super) fn body(self, content_type: &str, body: String) -> Self {
        Self { body, ..self }.header("content-type", content_type)
    }

    fn request(&self) -> Request<Bytes> {
        let headers = Vec::from_iter(self.headers.iter().map(|(name, value)| (*name, value.as_str())));
        actor::request(&self.line, &headers, self.body.clone())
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
        actor::header(&self.headers, name)
    }

    pub(super) fn violation(&self, reason: impl Display) -> Violation {
        Violation::new(self.source.property, format!("{}: {reason}", self.source.request))
    }

    pub(super) fn describe(&self) -> String {
        format!("{} {:.200}", self.status.as_u16(), self.body.trim_end())
    }

    pub(super) fn unexpected(&self) -> CheckError {
        self.violation(format!("unexpected {}", self.describe())).into()
    }

    pub(super) fn fail<T>(&self, reason: impl Display) -> CheckResult<T> {
        Err(self.violation(reason).into())
    }

    /// A violation unless the response is as expected.
    pub(super) fn require(&self, is_expected: bool) -> CheckResult {
        if is_expected { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Ends the check without a result.
    pub(super) fn interrupt<T>(&self, reason: impl Display) -> CheckResult<T> {
        Err(interrupted(&self.source, reason))
    }

    /// Null if the body is no JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// The `code` of an error response.
    pub(super) fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap_or_default().to_owned()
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
        self.source.about(stream, token)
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
    /// Those of all clients.
    observations: Rc<RefCell<Observations>>,
    pub(super) rng: RngStream,
}

impl Client {
    /// The first client. All others are its companions.
    pub(super) fn new(context: &Context) -> Self {
        Self {
            cluster: context.cluster.clone(),
            transport: context.transport(),
            observations: Rc::default(),
            rng: context.cluster.random_stream("extended reads: observer"),
        }
    }

    /// Another client, which runs concurrently. Its name selects its random numbers.
    pub(super) fn companion(&self, name: &str) -> Self {
        Self {
            cluster: self.cluster.clone(),
            transport: self.transport.clone(),
            observations: self.observations.clone(),
            rng: self.cluster.random_stream(name),
        }
    }

    pub(super) fn observations(&self) -> RefMut<'_, Observations> {
        self.observations.borrow_mut()
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.transport.now_ns()
    }

    /// How many restores and forced recoveries there were.
    pub(super) fn epoch(&self) -> usize {
        self.cluster.rollbacks().len()
    }

    /// Interrupts the check if there was a rollback since this epoch: the streams may have lost what it has seen.
    pub(super) fn stay_in(&self, epoch: usize) -> CheckResult {
        let rolled_back = || CheckError::Interrupted("the cluster was rolled back".into());
        (self.epoch() == epoch).then_some(()).ok_or_else(rolled_back)
    }

    /// The time at which a request that is sent now times out.
    pub(super) fn deadline_ns(&self) -> u64 {
        self.now_ns() + nanos(DEADLINE)
    }

    pub(super) fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.random_range(0..all.len())].clone()
    }

    /// A node that runs, if there is one.
    pub(super) fn any_node(&mut self) -> usize {
        let running = Vec::from_iter(actor::running(&self.cluster).map(|(at, _)| at));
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
        self.accept(source, head, String::from_utf8_lossy(&body).into_owned())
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
        let head = self.accept(source, head, body)?;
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

    /// Opens an SSE response, which must succeed. Returns its head, and the first block that `parse` accepts.
    pub(super) async fn first_block<T>(
        &self,
        node: usize,
        call: Call,
        parse: impl Fn(Block) -> Option<T>,
    ) -> CheckResult<(Reply, T)> {
        let mut events = self.open(node, call).await?;
        events.head.require(events.head.status == StatusCode::OK)?;
        let until_ns = self.deadline_ns();
        while let Some(block) = self.next_block(&mut events, until_ns).await? {
            if let Some(parsed) = parse(block) {
                return Ok((events.head, parsed));
            }
        }
        events.head.interrupt("no event arrived")
    }

    fn begin(&self, node: usize, call: &Call) -> Source {
        let Call { line, headers, .. } = call;
        let (now_ns, is_local) = (self.now_ns(), line.contains("consistency=local"));
        Source {
            property: call.property,
            request: format!("n{} at {} ms: {line} {headers:?}", node + 1, now_ns / 1_000_000),
            epoch: self.epoch(),
            sent_ns: if is_local { 0 } else { now_ns },
            received_ns: now_ns,
            ..Source::default()
        }
    }

    /// Dates a response. If a rollback has come since its request, it may be from either side of that.
    fn date(&self, source: &mut Source) -> CheckResult {
        source.received_ns = self.now_ns();
        self.stay_in(source.epoch)
    }

    fn accept(&self, mut source: Source, head: Parts, body: String) -> CheckResult<Reply> {
        self.date(&mut source)?;
        let reply = Reply {
            source,
            status: head.status,
            headers: head.headers,
            body,
        };
        match reply.status.as_u16() {
            408 | 429 | 500.. => reply.interrupt(reply.describe()),
            _ => Ok(reply),
        }
    }
}

fn interrupted(source: &Source, reason: impl Display) -> CheckError {
    CheckError::Interrupted(format!("{}: {reason}", source.request))
}
