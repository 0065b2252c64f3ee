//! Responses of a node that is still recovering its data.

use bytes::Bytes;
use http::{Method, Response, request::Parts};
use serde_json::json;

use super::{
    admission::RequestClass,
    errors::ErrorCode,
    response,
    response_body::ResponseBody,
    routes::{AdminEndpoint, Route, route},
};
use crate::admin;

const REASON: &str = "this node is starting and still recovering its data";

/// The response to a probe: the node is alive, but not ready. `None` for other requests.
pub(crate) fn probe_while_starting(head: &Parts) -> Option<Response<ResponseBody>> {
    if RequestClass::of(head) != RequestClass::Probe || !matches!(head.method, Method::GET | Method::HEAD) {
        return None;
    }
    let response = match route(head.uri.path()) {
        Ok(Route::Admin(AdminEndpoint::Health)) => response::report(true, &admin::health().body),
        _ => response::report(false, &json!({ "status": "not ready", "reasons": [REASON] })),
    };
    Some(for_method(&head.method, response))
}

/// The rejection of any other request.
pub(crate) fn rejection_while_starting(head: &Parts) -> Response<ResponseBody> {
    let error =
        ErrorCode::NoLeader.with_message(format!("{REASON}; nothing was stored, retry later or use another node"));
    for_method(&head.method, response::error(error))
}

fn for_method(method: &Method, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    if method == Method::HEAD {
        *response.body_mut() = ResponseBody::from(Bytes::new());
    }
    response
}
