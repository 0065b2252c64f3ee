//! The requests of a round, and the console of its commands.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use jepsen::transport::{Transport, TransportError};
use net::rng::RngStream;
use node_transfer::{Console, Notice};
use rand::RngExt;
use sim::cluster::Cluster;

use crate::actor::request;
use crate::execution::{Context, DEADLINE};
use crate::finding::{Excuse, Finding};
use crate::transport::SimTransport;

/// What all rounds share.
pub(super) struct Client {
    pub(super) context: Context,
    pub(super) cluster: Cluster,
    pub(super) transport: Arc<SimTransport>,
    pub(super) rng: RefCell<RngStream>,
    /// The number of the last append.
    pub(super) appends: Cell<u64>,
    /// The path of each request that may still be in flight, and could undo later ones.
    pub(super) in_doubt: RefCell<Vec<String>>,
    /// The URLs of the subscriptions that may exist.
    pub(super) subscriptions: RefCell<BTreeSet<String>>,
    /// The warnings and errors of the last command.
    pub(super) notices: RefCell<Vec<String>>,
}

impl Client {
    pub(super) fn new(context: Context, name: &str) -> Self {
        Self {
            cluster: context.cluster.clone(),
            transport: context.transport(),
            rng: RefCell::new(context.cluster.random_stream(name)),
            appends: Cell::default(),
            in_doubt: RefCell::default(),
            subscriptions: RefCell::default(),
            notices: RefCell::default(),
            context,
        }
    }

    pub(super) fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.draw(0..count) == 0
    }

    pub(super) fn one_of<T: Copy>(&self, all: &[T]) -> T {
        all[self.draw(0..all.len() as u64) as usize]
    }

    pub(super) async fn pause(&self, ms: Range<u64>) {
        self.cluster.sleep(Duration::from_millis(self.draw(ms))).await;
    }

    /// Records what may be a violation, and has lasted since `began_ns`.
    pub(super) fn report(&self, property: &'static str, because: String, began_ns: u64, excuse: Excuse) {
        self.transport.report(Finding {
            property,
            because,
            period: began_ns..self.transport.now_ns(),
            excuse,
        });
    }

    pub(super) async fn attempt(&self, request: Request<Bytes>) -> Result<Response<Bytes>, TransportError> {
        let nodes = 0..self.cluster.shape().nodes as usize;
        let running = Vec::from_iter(nodes.filter(|node| self.cluster.node(*node).is_some()));
        let node = if running.is_empty() { 0 } else { self.one_of(&running) };
        // Recorded in advance, because an interruption drops this future.
        let (method, path) = (request.method(), request.uri().path());
        let is_unconditional = match path.contains("/__ds/") {
            true => method == Method::DELETE,
            false => method == Method::PUT,
        };
        let put = is_unconditional.then(|| path.to_owned());
        self.in_doubt.borrow_mut().extend(put.clone());
        let response = self.transport.call(node, request, DEADLINE).await?;
        let mut in_doubt = self.in_doubt.borrow_mut();
        if let Some(at) = in_doubt.iter().position(|path| Some(path) == put.as_ref())
            && response.status() != 504
        {
            in_doubt.remove(at);
        }
        Ok(response)
    }

    /// Repeats an idempotent request, `METHOD TARGET`, until it has a definite outcome.
    pub(super) async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Response<Bytes> {
        let request = request(line, headers, body.to_owned());
        loop {
            match self.attempt(request.clone()).await {
                Ok(response) if !matches!(response.status().as_u16(), 408 | 429 | 500..) => return response,
                _ => self.pause(100..800).await,
            }
        }
    }
}

impl Console for Client {
    fn notice(&self, notice: Notice<'_>) {
        match notice {
            Notice::Warning(text) => self.notices.borrow_mut().push(text.to_owned()),
            Notice::Failed(error) | Notice::Retrying(error) => self.notices.borrow_mut().push(error.to_string()),
            _ => {}
        }
    }
}
