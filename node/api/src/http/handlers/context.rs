//! The state that all handlers share.

use std::{
    net::IpAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderValue, header, request::Parts};
use http_body::Body;
use net::{
    clock::Clock,
    rng::{RngSource, RngStream},
    rt::{self, Mutex},
};
use node_controlplane::admin::ProcessSource;
use node_controlplane::operations::Operations;
use node_dataplane::service::{Service, waiters::READER_IDLE_AFTER};
use node_model::stream::{IncarnationToken, StreamName, StreamRow};
use node_policy::budget::{Budget, ClientId};
use node_policy::config::{CacheScope, WriteRouting};
use node_subscriptions::Subscriptions;

use crate::http::{
    audit::AuditRecord,
    body::{self, Bodies, Reservation, Share},
    counts::Counts,
    errors::ApiError,
    json,
    live::cursor::Cursors,
    query::cursor::StreamIdentity,
    refusal,
};

/// Followers that list a large prefix at once. If all did after a restart, each would exhaust its share of the memory
/// before it has finished.
const LARGE_FOLLOWERS: u64 = 4;

/// The shared state, and the client of one request.
pub(in crate::http) struct Context {
    pub(in crate::http) shared: Arc<Shared>,
    pub(in crate::http) client: ClientId,
    pub(in crate::http) from_operator: bool,
    /// The remote address, for the audit log.
    pub(in crate::http) ip: Option<IpAddr>,
    /// Whether the request is an item of `POST /v1/append`.
    pub(in crate::http) is_item: bool,
    pub(in crate::http) deadline_ns: AtomicU64,
    pub(in crate::http) audit: Option<Box<AuditRecord>>,
}

impl Deref for Context {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Context {
    /// Adds arguments from the request body to the audit log.
    pub(super) fn audit(&self, detail: impl ToString) {
        if let Some(record) = &self.audit {
            record.describe(detail.to_string());
        }
    }

    /// The deadline that all steps of the request share.
    pub(super) fn deadline(&self) -> rt::Instant {
        rt::Instant::from_nanos(self.deadline_ns.load(Ordering::Relaxed))
    }

    /// Gives the remaining steps a new deadline.
    pub(super) fn restart_deadline(&self) {
        self.deadline_ns.store(self.new_deadline_ns(), Ordering::Relaxed);
    }

    /// Postpones the deadline by the time that a read of the request body takes.
    pub(super) fn receive<T>(&self, read: impl Future<Output = T>) -> impl Future<Output = T> {
        let began_ns = rt::Instant::now().as_nanos();
        read.inspect(move |_| {
            let waited_ns = rt::Instant::now().as_nanos() - began_ns;
            self.deadline_ns.fetch_add(waited_ns, Ordering::Relaxed);
        })
    }

    /// Receives the whole request body. The reservation accounts for its memory.
    pub(super) fn collect(
        &self,
        body: impl Body<Data = Bytes>,
        limits: body::Limits,
    ) -> impl Future<Output = Result<(Bytes, Reservation), ApiError>> {
        self.receive(body::collect(body, limits, self.body_budget()))
    }

    /// The state of a stream, without its bytes.
    pub(super) async fn row(&self, stream: &StreamName, local: bool) -> Result<Arc<StreamRow>, ApiError> {
        let row = self.node.reader.current_row(stream, local, self.deadline()).await;
        row.map_err(refusal::read_failed)
    }

    pub(super) fn body_budget(&self) -> Share<'_> {
        self.bodies.budget.of(self.client)
    }

    /// How a write reaches a leader on another node. Browsers and most clients drop `Authorization` on a cross-origin redirect, so a
    /// request with that header is always forwarded. So is an item, since those of one request have different leaders.
    pub(super) fn routing(&self, head: &Parts) -> WriteRouting {
        match self.node.config.http.write_routing {
            WriteRouting::Redirect if !self.is_item && !head.headers.contains_key(header::AUTHORIZATION) => {
                WriteRouting::Redirect
            }
            _ => WriteRouting::Forward,
        }
    }
}

/// The node that handlers serve, and the limits and counters of its HTTP API.
pub(in crate::http) struct Shared {
    pub(in crate::http) node: Arc<Service>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(in crate::http) bodies: Bodies,
    /// `http.max_read_memory`
    pub(in crate::http) read_memory: Arc<Budget>,
    pub(super) follower_turns: Arc<Budget>,
    pub(in crate::http) counts: Counts,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) operations: Arc<Operations>,
    pub(super) process: Arc<ProcessSource>,
    pub(super) json_limits: json::Limits,
    /// `Cache-Control` of responses that remain valid.
    pub(super) cache_for_a_minute: HeaderValue,
    /// `Cache-Control` of responses that the next append or close invalidates.
    pub(super) cache_and_revalidate: HeaderValue,
    pub(super) cursors: Arc<Cursors>,
    /// Random numbers for the boundaries of multipart responses.
    pub(super) boundaries: Mutex<RngStream>,
}

impl Shared {
    /// The clock and the random numbers determine the cursors of live reads.
    pub(in crate::http) fn new(
        node: Arc<Service>,
        subscriptions: Arc<Subscriptions>,
        operations: Arc<Operations>,
        process: Arc<ProcessSource>,
        clock: Arc<dyn Clock>,
        rng: &RngSource,
    ) -> Self {
        let config = &node.config.http;
        let (cache_for_a_minute, cache_and_revalidate) = match config.cache {
            CacheScope::Public => ("public, max-age=60, stale-while-revalidate=300", "public, no-cache"),
            // With any `max-age`, a browser would show a deleted stream, or the data of its earlier incarnation.
            CacheScope::Private => ("private, no-cache", "private, no-cache"),
        };
        let bodies = Bodies::new(config, node.groups.count());
        let read_memory = Budget::new(config.max_read_memory, READER_IDLE_AFTER);
        Self {
            boundaries: Mutex::new(rng.stream("boundaries")),
            cache_for_a_minute: HeaderValue::from_static(cache_for_a_minute),
            cache_and_revalidate: HeaderValue::from_static(cache_and_revalidate),
            cursors: Arc::new(Cursors::new(clock.clone(), rng.stream("live"))),
            clock,
            counts: Counts::new(bodies.budget.clone(), read_memory.clone(), node.waiters.slots.clone()),
            json_limits: json::Limits::of(config),
            bodies,
            read_memory,
            follower_turns: Budget::new(LARGE_FOLLOWERS, READER_IDLE_AFTER),
            node,
            subscriptions,
            operations,
            process,
        }
    }

    /// The deadline of a request that begins now.
    pub(in crate::http) fn new_deadline_ns(&self) -> u64 {
        (rt::Instant::now() + self.node.config.http.request_deadline).as_nanos()
    }

    /// Whether a read is `local`, and this node knows that its replica may lack committed writes.
    pub(super) fn is_stale(&self, stream: &StreamName, local: bool) -> bool {
        local && self.node.leaders.is_stale(stream)
    }

    /// What cursors need to carry offsets, with `http.offset_in_cursors`.
    pub(super) fn cursor_identity(&self, stream: &StreamName, token: IncarnationToken) -> Option<StreamIdentity> {
        let has_offsets = self.node.config.http.offset_in_cursors;
        has_offsets.then(|| StreamIdentity::new(stream, token))
    }
}
