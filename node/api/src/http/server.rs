//! The request pipeline: checks, parses and authorizes a request, calls its handler, and adds the headers that all responses have.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use http::{HeaderValue, Method, Response, header, request::Parts};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use net::{clock::Clock, rng::RngSource, rt};
use node_controlplane::admin;
use node_controlplane::operations::Operations;
use node_dataplane::service::Service;
use node_membership::cluster::protection::RULES_MISSING;
use node_policy::budget::ClientId;
use node_policy::config::{AccessMode, ReadConsistency};
use node_subscriptions::Subscriptions;

use super::{
    admission::NotAdmitted,
    audit::{Action, AuditRecord},
    authorization::{
        AuthorizedBody, Credentials, Recheck, RequestContext, TokenSource, authorize, avoid_forbidden_for_producers,
        identify,
    },
    connection::Origin,
    console,
    cors::AllowedOrigins,
    date::Date,
    errors::{ApiError, ErrorCode},
    framing, gzip,
    handlers::{self, Context, Shared},
    headers::vary,
    local, offsets,
    request::{self, ApiRequest},
    response::{self, HttpResult},
    response_body::ResponseBody,
    restored_tags,
    routes::ClusterPath,
    usage::Consumer,
};
use crate::traces::{Recorder, RequestTrace, Traces};

/// What the response to a request depends on, whether the request succeeds or fails.
#[derive(Default)]
struct Caller {
    token_source: Option<TokenSource>,
    consumer: Option<Consumer>,
    vary: Option<HeaderValue>,
}

/// Answers the requests of one node.
#[derive(Clone)]
pub struct Http {
    cx: Arc<Shared>,
    clock: Arc<dyn Clock>,
    traces: Option<Arc<dyn Traces>>,
    origins: Arc<AllowedOrigins>,
    date: Arc<Date>,
}

impl Http {
    /// Serves `node` as its configuration says. The clock sets the `Date` of responses; together with the random numbers it
    /// makes the cursors of live reads.
    pub fn new(
        node: Arc<Service>,
        subscriptions: Arc<Subscriptions>,
        operations: Arc<Operations>,
        clock: Arc<dyn Clock>,
        rng: &RngSource,
        process: Arc<admin::ProcessSource>,
        traces: Option<Arc<dyn Traces>>,
    ) -> Self {
        Self {
            origins: AllowedOrigins::of(&node.config).into(),
            date: Date::new(clock.clone()).into(),
            cx: Arc::new(Shared::new(
                node,
                subscriptions,
                operations,
                process,
                clock.clone(),
                rng,
            )),
            clock,
            traces,
        }
    }

    /// The memory that requests hold.
    pub(crate) fn reservations(&self) -> [(&'static str, u64); 3] {
        let budget = &self.cx.bodies.budget;
        [
            ("bytes of request bodies", budget.held() as u64),
            ("bytes of slow request bodies", budget.held_by_slow() as u64),
            ("bytes of reads", self.cx.read_memory.held() as u64),
        ]
    }

    /// Answers one request. Errors are responses, too.
    pub async fn answer(&self, head: &mut Parts, body: impl Body<Data = Bytes> + Unpin) -> Response<ResponseBody> {
        let origin = Origin {
            address: ClientId::default(),
            ip: None,
            from_operator: false,
            on_authenticated: &|_| {},
        };
        self.answer_from(origin, head, body).await
    }

    /// The client of a request, unless only its address identifies it.
    pub(crate) async fn identify(&self, head: &Parts) -> Option<ClientId> {
        identify(&self.cx.node.access, &self.clock, head).await
    }

    /// As [`Http::answer`], for a request of a connection.
    pub(crate) async fn answer_from(
        &self,
        origin: Origin<'_>,
        head: &mut Parts,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Response<ResponseBody> {
        match &self.traces {
            None => self.answer_untraced(origin, head, body).await,
            // Boxed to keep the future small.
            Some(traces) => Box::pin(self.answer_traced(&**traces, origin, head, body)).await,
        }
    }

    async fn answer_traced(
        &self,
        traces: &dyn Traces,
        origin: Origin<'_>,
        head: &mut Parts,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Response<ResponseBody> {
        let parent = head.headers.get("traceparent").and_then(|parent| parent.to_str().ok());
        let parent = parent.map(str::to_owned);
        let (method, path) = (head.method.to_string(), head.uri.path().to_owned());
        let recorder = Recorder::new();
        head.extensions.insert(recorder.clone());
        let response = self.answer_untraced(origin, head, body).await;
        let (took, steps) = recorder.finish();
        let status = response.status().as_u16();
        traces.take(RequestTrace {
            parent,
            method,
            path,
            status,
            took,
            steps,
        });
        response
    }

    async fn answer_untraced(
        &self,
        origin: Origin<'_>,
        head: &mut Parts,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Response<ResponseBody> {
        let started = rt::Instant::now();
        let mut caller = Caller::default();
        let mut response = self
            .respond(origin, head, body, &mut caller)
            .await
            .unwrap_or_else(|error| self.failure(error));
        let method = &head.method;
        if method == Method::GET {
            response = gzip::compress(gzip::is_accepted(&head.headers), response);
        }
        let headers = response.headers_mut();
        if let Some(restore) = self.cx.node.membership.last_restore() {
            restored_tags::qualify(headers, restore);
        }
        if method == Method::GET && !self.cx.node.access.is_open() {
            console::isolate_documents(headers);
        }
        self.origins.add_headers(head.headers.get(header::ORIGIN), headers);
        if let Some(source) = caller.token_source {
            source.protect(headers);
        }
        if let Some(names) = caller.vary.filter(|_| method == Method::GET || method == Method::HEAD) {
            vary(headers, names);
        }
        headers.insert(header::DATE, self.date.now());
        self.cx
            .counts
            .answered(method, &head.uri, response.status(), started.elapsed());
        if method == Method::HEAD {
            *response.body_mut() = ResponseBody::from(Bytes::new());
        }
        match caller.consumer {
            None => response,
            Some(consumer) => response.map(|body| consumer.metered(body)),
        }
    }

    /// Counts an error, and returns its response.
    fn failure(&self, error: ApiError) -> Response<ResponseBody> {
        self.cx.counts.rejected(error.status, error.code);
        response::error(error)
    }

    /// The response to a request that the listener does not admit.
    pub(crate) fn reject(&self, head: &Parts, reason: NotAdmitted) -> Response<ResponseBody> {
        let mut response = self.failure(reason.error());
        if head.method == Method::HEAD {
            *response.body_mut() = ResponseBody::from(Bytes::new());
        }
        let headers = response.headers_mut();
        self.origins.add_headers(head.headers.get(header::ORIGIN), headers);
        headers.insert(header::DATE, self.date.now());
        response
    }

    /// Request bodies that take much longer from now on are refused: the node is shutting down.
    pub(crate) fn end_uploads(&self) {
        self.cx.bodies.budget.begin_shutdown();
    }

    /// Answers a request, and records who sent it.
    async fn respond(
        &self,
        origin: Origin<'_>,
        head: &mut Parts,
        body: impl Body<Data = Bytes> + Unpin,
        caller: &mut Caller,
    ) -> HttpResult {
        let knows_its_tags = self.resolve_tags(head);
        let head = &*head;
        let credentials = (!self.cx.node.access.is_open()).then(|| Credentials::of(head));
        if let Some(Ok(Some(credentials))) = &credentials {
            caller.token_source = Some(credentials.source);
        }
        let denied = |error| avoid_forbidden_for_producers(error, head);
        framing::check(head)?;
        // A preflight shows nothing, and its response does not allow a foreign origin.
        if self.cx.node.config.access.mode() == AccessMode::Local && head.method != Method::OPTIONS {
            local::check(head, |origin| self.origins.lists(origin)).map_err(denied)?;
        }
        self.origins.check(head).map_err(denied)?;
        let mut request = request::parse(head, &self.cx.node.config)?;
        if self.cx.node.membership.lacks_access_rules() && !is_for_monitoring(head, &request) {
            return Err(ErrorCode::AccessRulesMissing.with_message(RULES_MISSING));
        }
        if !knows_its_tags && !matches!(request, ApiRequest::Console(_) | ApiRequest::Admin(_)) {
            return Err(restored_tags::unknown());
        }
        if self.cx.node.config.http.read_consistency == ReadConsistency::Local {
            request.read_locally_by_default(&head.uri);
        }
        caller.vary = request.varies_on();
        let local = request.is_local();
        let mut context = RequestContext::default();
        if let Some(credentials) = credentials {
            // Boxed to keep the future small on a node without access rules.
            let authorized = Box::pin(authorize(&self.cx.node, &self.clock, head, credentials, &mut request)).await;
            context = authorized.map_err(denied)?;
            caller.consumer = context.consumer.take();
        }
        if let Some(client) = context.client {
            (origin.on_authenticated)(client);
        }
        let mut cx = Context {
            shared: self.cx.clone(),
            client: context.client.unwrap_or(origin.address),
            from_operator: origin.from_operator,
            ip: origin.ip,
            is_item: false,
            deadline_ns: AtomicU64::new(self.cx.new_deadline_ns()),
            audit: Action::of(head, &request, self.cx.node.config.http.on_snapshot).map(|action| {
                let account = context.grant.as_ref().map(|grant| &grant.account);
                Box::new(AuditRecord::new(action, head.uri.path().to_owned(), account, origin.ip))
            }),
        };
        let recheck = context.recheck.clone();
        let body = AuthorizedBody {
            body,
            recheck: recheck.as_deref(),
            node: &self.cx.node,
            clock: &self.clock,
            head,
        };
        let received = AtomicU64::new(0);
        let counted = body.inspect_frame(|frame: &Frame<Bytes>| {
            received.fetch_add(frame.data_ref().map_or(0, Bytes::len) as u64, Ordering::Relaxed);
        });
        let mut result = handlers::handle(&cx, head, &mut context, request, counted).await;
        if let Some(denial) = recheck.as_deref().and_then(Recheck::denial) {
            debug_assert!(result.is_err(), "no handler acts on a body that broke off");
            result = Err(denied(denial));
        }
        if let Some(record) = cx.audit.take() {
            record.finish(result.as_ref().map_or_else(|error| error.status, Response::status));
        }
        offsets::qualify(&mut result);
        if let (Some(consumer), received @ 1..) = (&caller.consumer, received.into_inner()) {
            consumer.take_bytes(received);
        }
        match result {
            Err(error) if error.code == "stream_not_found" => {
                Err(Box::pin(handlers::or_no_bucket(&cx, error, head, local)).await)
            }
            result => result,
        }
    }

    /// Turns the tags in the conditions of a request into plain ones. `false`: there are some, and this node does not know yet whether
    /// its cluster was restored.
    fn resolve_tags(&self, head: &mut Parts) -> bool {
        if !restored_tags::names_a_tag(&head.headers) {
            return true;
        }
        let membership = &self.cx.node.membership;
        let is_member = membership.is_member();
        if let Some(restore) = membership.last_restore() {
            restored_tags::resolve(&mut head.headers, restore);
        }
        is_member
    }
}

/// Whether a request only asks how the nodes are, as a rolling restart does, and learns no name of a stream.
fn is_for_monitoring(head: &Parts, request: &ApiRequest) -> bool {
    match request {
        ApiRequest::Admin(_) => true,
        ApiRequest::Cluster(ClusterPath::Nodes | ClusterPath::Operations | ClusterPath::Operation(_)) => {
            head.method.is_safe()
        }
        _ => head.method == Method::OPTIONS,
    }
}
