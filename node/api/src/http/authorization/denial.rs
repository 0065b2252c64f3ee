//! Responses to requests that are not authorized, with the challenges of RFC 6750, section 3.

use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use node_policy::access::{Denied, MissingPermission};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::super::{
    errors::{ApiError, ErrorCode},
    headers::PRODUCER_ID,
};

const CHALLENGE: &str = "Bearer realm=\"holdfast\"";

/// Characters that the `scope` of a challenge cannot contain, and the escape character.
const NOT_IN_SCOPE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'\\').add(b'%');

/// 401 for a missing or invalid token. 503 if its validity is unknown: a 401 would sign the user out.
pub(super) fn unauthenticated(denied: Denied) -> ApiError {
    let challenge = match denied {
        Denied::KeysUnavailable => return ErrorCode::KeysUnavailable.with_message(denied.to_string()),
        Denied::NoToken => HeaderValue::from_static(CHALLENGE),
        _ => HeaderValue::from_static("Bearer realm=\"holdfast\", error=\"invalid_token\""),
    };
    ErrorCode::Unauthorized
        .with_message(denied.to_string())
        .with_header(header::WWW_AUTHENTICATE, challenge)
}

/// 401 for a missing or invalid wake token.
pub(in crate::http) fn invalid_wake_token() -> ApiError {
    ErrorCode::TokenInvalid
        .with_message(
            "wake token is missing or invalid; send the token of the claim or webhook as Authorization: Bearer TOKEN",
        )
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE))
}

/// 403 that names the permission; 401 for an anonymous request, which a token may authorize.
pub(super) fn missing_permission(missing: &MissingPermission, has_token: bool) -> ApiError {
    if !has_token {
        return unauthenticated(Denied::NoToken);
    }
    let scope = utf8_percent_encode(&missing.permission, NOT_IN_SCOPE);
    let challenge = HeaderValue::try_from(format!("{CHALLENGE}, error=\"insufficient_scope\", scope=\"{scope}\""));
    let challenge = challenge.unwrap_or(HeaderValue::from_static(CHALLENGE));
    ErrorCode::Forbidden
        .with_message(missing.to_string())
        .with_field("permission", missing.permission.as_str())
        .with_header(header::WWW_AUTHENTICATE, challenge)
}

/// Turns a 403 for a producer append into a 401. The official clients take every 403 there for a stale epoch, and with `autoClaim`
/// retry with the next epoch indefinitely.
pub(in crate::http) fn avoid_forbidden_for_producers(error: ApiError, head: &Parts) -> ApiError {
    let is_producer_append = head.method == Method::POST && head.headers.contains_key(PRODUCER_ID);
    match is_producer_append {
        true => avoid_forbidden(error),
        false => error,
    }
}

/// The same for a write that is known to be a producer append.
pub(in crate::http) fn avoid_forbidden(error: ApiError) -> ApiError {
    if error.status != StatusCode::FORBIDDEN {
        return error;
    }
    let has_challenge = error.headers.iter().any(|(name, _)| name == header::WWW_AUTHENTICATE);
    let cause = error.code;
    let error = error.with_code(ErrorCode::InsufficientScope).with_field("cause", cause);
    match has_challenge {
        true => error,
        false => error.with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE)),
    }
}
