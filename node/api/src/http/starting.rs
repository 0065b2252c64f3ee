//! Responses of a node that is still recovering its data.

use bytes::Bytes;
use http::{Method, Response, header, request::Parts};
use node_controlplane::admin;
use node_policy::config::Config;
use serde_json::json;

use super::{
    admission::RequestClass,
    cors::AllowedOrigins,
    errors::ErrorCode,
    response,
    response_body::ResponseBody,
    routes::{AdminEndpoint, Route, route},
};

const REASON: &str = "this node is starting and still recovering its data";

/// Creates the responses of a node that is starting.
pub(crate) struct StartingResponses {
    origins: AllowedOrigins,
}

impl StartingResponses {
    pub(crate) fn new(config: &Config) -> Self {
        let origins = AllowedOrigins::of(config);
        Self { origins }
    }

    /// The response to a probe: the node is alive, but not ready. `None` for other requests.
    pub(crate) fn probe(&self, head: &Parts) -> Option<Response<ResponseBody>> {
        if RequestClass::of(head) != RequestClass::Probe || !matches!(head.method, Method::GET | Method::HEAD) {
            return None;
        }
        let response = match route(head.uri.path()) {
            Ok(Route::Admin(AdminEndpoint::Health)) => response::report(true, &admin::health().body),
            _ => response::report(false, &json!({ "status": "not ready", "reasons": [REASON] })),
        };
        Some(self.finish(head, response))
    }

    /// The rejection of any other request.
    pub(crate) fn rejection(&self, head: &Parts) -> Response<ResponseBody> {
        let error =
            ErrorCode::NoLeader.with_message(format!("{REASON}; nothing was stored, retry later or use another node"));
        self.finish(head, response::error(error))
    }

    fn finish(&self, head: &Parts, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        if head.method == Method::HEAD {
            *response.body_mut() = ResponseBody::from(Bytes::new());
        }
        self.origins
            .add_headers(head.headers.get(header::ORIGIN), response.headers_mut());
        response
    }
}
