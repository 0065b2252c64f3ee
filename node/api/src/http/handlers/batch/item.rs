//! One item: the steps that the request pipeline takes for a single write, and then the same handler.

use std::sync::{Arc, atomic::AtomicU64};

use bytes::Bytes;
use http::{Method, Request, Response, header, request::Parts};
use net::rt::Instant;
use node_model::stream::StreamName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    super::{context::Context, write},
    results::{Results, Spelling},
};
use crate::http::{
    audit::{Action, AuditRecord},
    authorization::{Credentials, RequestContext, authorize, avoid_forbidden},
    errors::ApiError,
    offsets,
    request::{ApiRequest, Write},
    response,
    response_body::ResponseBody,
    restored_tags,
    written::WriteResult,
};

const ENCODED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// What the items of one request share.
pub(super) struct Items {
    /// That of the request.
    cx: Context,
    /// That of the request, with only its credentials: nothing else in it may affect an item.
    head: Parts,
    started: Instant,
}

impl Items {
    pub(super) fn new(cx: &Context, request: &Parts) -> Self {
        let (mut head, ()) = Request::new(()).into_parts();
        (head.method, head.uri) = (Method::POST, request.uri.clone());
        if let Some(credentials) = request.headers.get(header::AUTHORIZATION) {
            head.headers.insert(header::AUTHORIZATION, credentials.clone());
        }
        Self {
            cx: item_context(cx),
            head,
            started: Instant::now(),
        }
    }

    /// Authorizes and executes an item.
    pub(super) async fn execute(&self, write: Box<Write>, body: Bytes) -> WriteResult {
        let (node, head) = (&self.cx.node, &self.head);
        let mut request = ApiRequest::Write(write);
        let mut context = RequestContext::default();
        if !node.access.is_open() {
            // Boxed to keep the future small on a node without access rules.
            context = Box::pin(self.authorize(&mut request)).await?;
        }
        let action = Action::of(head, &request, node.config.http.on_snapshot);
        let ApiRequest::Write(write) = request else {
            unreachable!("authorization does not change the kind of a request");
        };
        let mut cx = item_context(&self.cx);
        cx.audit = action.map(|action| {
            let account = context.grant.as_ref().map(|grant| &grant.account);
            Box::new(AuditRecord::new(action, path_of(&write.stream), account, cx.ip))
        });
        let executing = async {
            write.require_valid()?;
            let mut held = cx.body_budget().reserve();
            held.grow(body.len()).await?;
            if let Some(consumer) = context.consumer.as_ref().filter(|_| !body.is_empty()) {
                consumer.take_bytes(body.len() as u64);
            }
            write::execute(&cx, head, &context.quotas, write, body, &mut held).await
        };
        let result = executing.await;
        if let Some(record) = cx.audit.take() {
            record.finish(
                result
                    .as_ref()
                    .map_or_else(|error| error.status, |written| written.status),
            );
        }
        result
    }

    /// Each item is authorized when it starts, because it may have waited for its predecessors. Its body is complete by
    /// then, so it needs no second check.
    async fn authorize(&self, request: &mut ApiRequest) -> Result<RequestContext, ApiError> {
        let is_producer_append = matches!(request, ApiRequest::Write(write) if write.is_producer_append());
        let credentials = Credentials::of(&self.head);
        let authorized = authorize(&self.cx.node, &self.cx.clock, &self.head, credentials, request).await;
        match is_producer_append {
            true => authorized.map_err(avoid_forbidden),
            false => authorized,
        }
    }

    /// Counts the result of an item, and adds its line.
    pub(super) fn report(&self, results: &mut Results<'_>, index: usize, method: &Method, result: WriteResult) {
        let status = match result {
            Ok(written) => {
                let spelling = Spelling {
                    token: written.position.and_then(|position| position.token),
                    restore: self.cx.node.membership.last_restore(),
                };
                results.add_success(index, &written, spelling);
                written.status
            }
            Err(error) => {
                let response = self.failure(error);
                results.add_failure(index, &response);
                response.status()
            }
        };
        self.cx.counts.item_finished(method, status, self.started.elapsed());
    }

    /// Counts an error, and returns the response that a single request would get.
    fn failure(&self, mut error: ApiError) -> Response<ResponseBody> {
        self.cx.counts.rejected(error.status, error.code);
        offsets::qualify_error(&mut error);
        let mut response = response::error(error);
        if let Some(restore) = self.cx.node.membership.last_restore() {
            restored_tags::qualify(response.headers_mut(), restore);
        }
        response
    }
}

/// The context of an item that starts now.
fn item_context(request: &Context) -> Context {
    Context {
        shared: Arc::clone(&request.shared),
        client: request.client,
        from_operator: false,
        ip: request.ip,
        is_item: true,
        deadline_ns: AtomicU64::new(request.new_deadline_ns()),
        audit: None,
    }
}

/// The path of a single request to a stream.
fn path_of(stream: &StreamName) -> String {
    format!("/v1/stream/{}", utf8_percent_encode(&stream.path(), ENCODED_IN_PATH))
}
