//! `POST /cluster/revoke-token`

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;
use node_controlplane::admin_api::{RevokeToken, TokenRevoked};
use node_dataplane::service::revocations::RevocationError;
use node_policy::access::Digest;

use super::context::Context;
use crate::http::{
    body,
    errors::{ApiError, ErrorCode},
    refusal,
};

const BODY_BYTES_MAX: u64 = 4096;

/// Errors do not repeat the request, which may hold the token itself by mistake.
pub(super) async fn revoke(
    cx: &Context,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<TokenRevoked, ApiError> {
    let limits = body::Limits {
        max_bytes: BODY_BYTES_MAX,
        remedy: "send the name of one token",
        ..cx.bodies.limits(&head.headers)
    };
    let (request, _held) = cx.collect(body, limits).await?;
    let RevokeToken { name } = serde_json::from_slice(&request)
        .map_err(|_| ErrorCode::BadOrder.with_message(r#"expected JSON such as {"name":"reader"}"#))?;
    if cx.node.access.is_open() {
        return Err(ErrorCode::AdminRequestRefused.with_message("this node has no access rules: set access.rules"));
    }
    let Some(token) = cx.node.access.rules().digest_of(&name).or_else(|| Digest::parse(&name)) else {
        return Err(ErrorCode::TokenNotFound.with_message(
            "the rule file of this node has no token with this name: use a node whose file has it, or its sha256",
        ));
    };
    cx.audit(&name);
    let revoked = Box::pin(cx.node.revocations.revoke(token, cx.deadline())).await;
    let pending = revoked.map_err(|error| {
        let code = match error {
            RevocationError::Read(error) => return refusal::read_failed(error),
            RevocationError::Write(error) => return refusal::write_failed(error, head),
            RevocationError::LastAdmin | RevocationError::Full | RevocationError::Corrupt(_) => {
                ErrorCode::AdminRequestRefused
            }
        };
        code.with_message(error.to_string())
    })?;
    Ok(TokenRevoked {
        sha256: token.to_string(),
        pending,
    })
}
