//! Requests without the right to them: now and then the same request is sent with another token, or with none, before the client's own.
//!
//! It must be refused without a look at what exists. If it had an effect all the same, the client's history would show that, too.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header::AUTHORIZATION};
use jepsen::client::batch;
use sim::cluster::{Exemption, access::OTHERS};

use super::SimTransport;
use crate::lock;

/// One of so many calls.
const EVERY: u32 = 13;

const DEADLINE: Duration = Duration::from_secs(1);

impl SimTransport {
    /// Sends the request first without the right, if it is the turn of this call.
    pub(super) async fn try_without_right(&self, request: &Request<Bytes>, call: u32) {
        if !call.is_multiple_of(EVERY) {
            return;
        }
        let mut request = request.clone();
        request.headers_mut().remove(AUTHORIZATION);
        let token = OTHERS[(call / EVERY) as usize % OTHERS.len()];
        if let Some(token) = token {
            request = super::with_token(request, token);
        }
        let asked = super::describe(&request);
        if let Ok(response) = self.exchange(request, Duration::ZERO, DEADLINE).await
            && let Some(response) = results(response).into_iter().find(|result| !self.is_denied(result))
        {
            let status = response.status().as_u16();
            lock(&self.granted).get_or_insert(format!("{asked} with the token {token:?} returned {status}"));
        }
    }

    fn is_denied(&self, response: &Response<Bytes>) -> bool {
        let (cluster, exemption) = (&self.cluster, Exemption::UnauthorizedRequestFailed);
        matches!(response.status().as_u16(), 401 | 403) || cluster.exempt_if(failed_early(response), exemption)
    }
}

/// The results of the items, if this is a response to `POST /v1/append`, which authorizes each. Otherwise the response itself.
fn results(response: Response<Bytes>) -> Vec<Response<Bytes>> {
    let lines = response.body().split_inclusive(|byte| *byte == b'\n');
    let items: Option<Vec<_>> = lines.map(|line| Some(batch::result(line)?.1)).collect();
    items
        .filter(|items| !items.is_empty())
        .unwrap_or_else(|| vec![response])
}

/// Whether a request may have failed before it was authorized.
fn failed_early(response: &Response<Bytes>) -> bool {
    let status = response.status();
    // These rejections follow from the state of a stream, which a client without permission must not learn.
    let of_stream = ["offset_beyond_tail", "producer_", "fork_sub_offset"];
    let code = super::format::error_code(response).unwrap_or_default();
    let is_invalid = status == StatusCode::BAD_REQUEST && !of_stream.iter().any(|it| code.starts_with(it));
    is_invalid || status.is_server_error() || status == StatusCode::METHOD_NOT_ALLOWED
}
