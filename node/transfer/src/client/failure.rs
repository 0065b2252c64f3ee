//! Errors of a command, with their exit codes.

use std::{fmt, io, time::Duration};

use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{headers::retry_after, hints};

/// The code of an error on an output whose reader has exited.
const CLOSED_PIPE: &str = "closed_pipe";

/// The code of an error response that has none.
const NO_CODE: &str = "answer";

/// Why a command did not succeed.
#[derive(Debug, Clone)]
pub struct Failure {
    outcome: Outcome,
    /// The server's stable error code, or one of this client.
    code: String,
    message: String,
    cause: Cause,
}

#[derive(Debug, Clone)]
enum Cause {
    /// Decided by this client.
    Local,
    /// The server has never responded to this command: probably the URL is wrong, so nothing is retried.
    NeverReached,
    ConnectionLost,
    Timeout,
    Response(Box<ErrorResponse>),
}

#[derive(Debug, Clone)]
struct ErrorResponse {
    status: u16,
    /// The object `error` of the body.
    fields: Value,
    retry_after: Option<Duration>,
    /// The header `Allow`.
    allowed_methods: Option<String>,
    /// The server lacks earlier appends of the same producer.
    is_gap: bool,
}

/// What is known of the request; its value is the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    /// It certainly had no effect.
    Refused = 1,
    /// The command line is wrong.
    Misused = 2,
    /// It may have had its effect.
    Unknown = 3,
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status() {
            Some(status) if !self.has_code() => write!(f, "{} ({status})", self.message),
            Some(status) => write!(f, "{} ({status} {})", self.message, self.code),
            None => f.write_str(&self.message),
        }
    }
}

impl Failure {
    fn new(outcome: Outcome, code: &str, message: impl Into<String>) -> Self {
        Self {
            outcome,
            code: code.to_owned(),
            message: message.into(),
            cause: Cause::Local,
        }
    }

    /// The command line is wrong.
    pub fn misused(message: impl Into<String>) -> Self {
        Self::new(Outcome::Misused, "usage", message)
    }

    /// A failure that certainly had no effect.
    pub fn refused(code: &str, message: impl Into<String>) -> Self {
        Self::new(Outcome::Refused, code, message)
    }

    /// The server lacks an extension of the protocol.
    pub fn unsupported(feature: &str) -> Self {
        let message = format!("this server does not support {feature}: it must run a newer version of Holdfast");
        Self::refused("unsupported", message)
    }

    /// A response that does not follow the protocol.
    pub fn invalid_response(message: &str) -> Self {
        Self::refused("odd_answer", message)
    }

    /// A request without a complete response. Its outcome is known only if it `had_no_effect`.
    pub fn no_response(had_no_effect: bool, message: impl fmt::Display) -> Self {
        let failure = match had_no_effect {
            true => Self::refused("unreachable", message.to_string()),
            false => Self::unknown(message),
        };
        Self {
            cause: Cause::ConnectionLost,
            ..failure
        }
    }

    /// The same, when the server was silent for too long.
    pub fn timeout(had_no_effect: bool, message: impl fmt::Display) -> Self {
        Self {
            cause: Cause::Timeout,
            ..Self::no_response(had_no_effect, message)
        }
    }

    /// A request that may have had its effect.
    pub fn unknown(message: impl fmt::Display) -> Self {
        Self::new(
            Outcome::Unknown,
            "no_answer",
            format!("the outcome is unknown: {message}"),
        )
    }

    /// An error of this process's own input or output.
    pub fn local(error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let code = match error.kind() {
            io::ErrorKind::BrokenPipe => CLOSED_PIPE,
            _ => "input_output",
        };
        Self::refused(code, error.to_string())
    }

    /// An error response.
    pub fn response(status: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        let parsed: Value = serde_json::from_slice(body).unwrap_or_default();
        let fields = match Vec::<String>::deserialize(&parsed["reasons"]) {
            // The body of `/readyz`.
            Ok(reasons) => json!({ "code": "not_ready", "message": format!("not ready: {}", reasons.join("; ")) }),
            Err(_) => parsed["error"].clone(),
        };
        let code = fields["code"].as_str().unwrap_or(NO_CODE).to_owned();
        let message = fields["message"]
            .as_str()
            .map_or_else(|| excerpt(status, body), str::to_owned);
        Self {
            outcome: if status == 504 {
                Outcome::Unknown
            } else {
                Outcome::Refused
            },
            message: hints::message(&code, message, &fields),
            code,
            cause: Cause::Response(Box::new(ErrorResponse {
                status,
                fields,
                retry_after: retry_after(headers),
                allowed_methods: headers
                    .get("allow")
                    .and_then(|methods| methods.to_str().ok())
                    .map(str::to_owned),
                is_gap: status == 409 && headers.contains_key("producer-expected-seq"),
            })),
        }
    }

    fn error_response(&self) -> Option<&ErrorResponse> {
        match &self.cause {
            Cause::Response(response) => Some(response),
            _ => None,
        }
    }

    /// The status of the response, if there was one.
    pub fn status(&self) -> Option<u16> {
        Some(self.error_response()?.status)
    }

    /// The server's stable error code, or one of this client.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// Whether the server sent an error code, as Holdfast does.
    pub fn has_code(&self) -> bool {
        self.code != NO_CODE
    }

    /// A field of the server's error; null if there is none.
    pub fn field(&self, name: &str) -> &Value {
        self.error_response()
            .map_or(&Value::Null, |response| &response.fields[name])
    }

    /// The delay that the server asks for.
    pub fn retry_after(&self) -> Option<Duration> {
        self.error_response()?.retry_after
    }

    /// The methods that the URL supports, separated by commas, if the response lists them.
    pub fn allowed_methods(&self) -> Option<&str> {
        self.error_response()?.allowed_methods.as_deref()
    }

    /// Explains the 404 of a route that the previous release lacks.
    pub fn of_new_route(self, feature: &str) -> Self {
        match self.is_not_found() {
            true => self.with_message(format!(
                "this node runs a version that does not support {feature}: upgrade it first"
            )),
            false => self,
        }
    }

    /// Explains the error of a server without buckets, which are not part of the protocol.
    pub fn of_buckets(mut self) -> Self {
        if matches!(self.status(), Some(404 | 405 | 501)) && !self.has_code() {
            self.code = "no_list".to_owned();
            self.message = "this server does not support buckets, which are an extension of the protocol".to_owned();
        }
        self
    }

    /// Omits the advice to create what is missing, for a command that changes or deletes it.
    pub fn of_existing(self) -> Self {
        match hints::missing(&self.code) {
            Some(what) => self.with_message(format!("{what} not found; nothing changed")),
            None => self,
        }
    }

    /// Names the options of a copy's source instead of those of its destination.
    pub fn of_source(mut self) -> Self {
        for (general, of_source) in hints::SOURCE_OPTIONS {
            self.message = self.message.replace(general, of_source);
        }
        self.about("source")
    }

    /// Replaces the message.
    pub fn with_message(mut self, message: impl Into<String>) -> Self {
        self.message = message.into();
        self
    }

    /// Adds a remedy to the message.
    pub fn with_hint(mut self, hint: &str) -> Self {
        self.message = format!("{}; {hint}", self.message);
        self
    }

    /// Names what the failure concerns.
    pub fn about(mut self, subject: &str) -> Self {
        self.message = format!("{subject}: {}", self.message);
        self
    }

    /// Says first what had succeeded before.
    pub fn after(mut self, done: &str) -> Self {
        self.message = format!("{done}, then: {}", self.message);
        self
    }

    /// Marks the failure of a retry: the rejection of one attempt says nothing about an earlier one.
    pub fn after_unknown_attempt(mut self) -> Self {
        if !self.is_unknown() {
            self.outcome = Outcome::Unknown;
            self.message = format!("the outcome is unknown, and the retry failed: {}", self.message);
        }
        self
    }

    /// Marks the failure of a request that cannot have an effect.
    pub fn without_effect(mut self) -> Self {
        self.outcome = Outcome::Refused;
        self
    }

    /// Marks a connection failure before the first response.
    pub fn never_reached(mut self) -> Self {
        self.cause = Cause::NeverReached;
        self.with_hint("check that the server is running and that --url or HOLDFAST_URL is correct")
    }

    /// Whether the status is 404.
    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// Whether the request itself was rejected, and would be again.
    pub fn is_client_error(&self) -> bool {
        matches!(self.status(), Some(400..500)) && !self.is_transient()
    }

    /// Whether the server lacks earlier appends of the same producer.
    pub fn is_gap(&self) -> bool {
        self.error_response().is_some_and(|response| response.is_gap)
    }

    /// Whether the request may have had its effect.
    pub fn is_unknown(&self) -> bool {
        self.outcome == Outcome::Unknown
    }

    /// Whether the server was silent for too long.
    pub fn is_timeout(&self) -> bool {
        matches!(self.cause, Cause::Timeout)
    }

    /// Whether there was no response, and no effect.
    pub fn is_unreachable(&self) -> bool {
        self.code == "unreachable"
    }

    /// Whether the server has not responded to any request of this command.
    pub fn is_never_reached(&self) -> bool {
        matches!(self.cause, Cause::NeverReached)
    }

    /// A rate limit, as opposed to a full quota, which waiting does not free.
    pub fn is_rate_limited(&self) -> bool {
        self.status() == Some(429) && (self.code == "rate_limited" || !self.has_code())
    }

    /// Whether the request had no effect and may succeed soon, so that any request can be repeated.
    pub fn is_unavailable(&self) -> bool {
        self.is_transient() && (self.is_unreachable() || self.is_rate_limited() || self.status() == Some(503))
    }

    /// Whether the reader of the output has exited.
    pub fn is_closed_pipe(&self) -> bool {
        self.code == CLOSED_PIPE
    }

    /// 1 if it was rejected, 2 for a usage error, 3 if the outcome is unknown.
    pub fn exit_code(&self) -> u8 {
        self.outcome as u8
    }

    /// Whether a retry of an idempotent request may succeed.
    pub fn is_transient(&self) -> bool {
        match &self.cause {
            Cause::Local | Cause::NeverReached => false,
            Cause::ConnectionLost | Cause::Timeout => true,
            Cause::Response(_) if self.code == "quota_exceeded" => false,
            Cause::Response(response) => matches!(response.status, 408 | 500 | 502..) || self.is_rate_limited(),
        }
    }

    /// Writes the failure as one line. If standard error is closed, the exit code remains.
    pub fn print(&self, json: bool, stderr: &mut impl io::Write) {
        let _ = match json {
            true => writeln!(stderr, "{}", self.to_json()),
            false => writeln!(stderr, "holdfast: {self}"),
        };
    }

    /// The output of `--json`.
    pub fn to_json(&self) -> Value {
        json!({ "ended": self.outcome, "status": self.status(), "code": self.code, "message": self.message })
    }
}

/// The beginning of an error body that is not JSON, on one line; without a body, the name of the status.
fn excerpt(status: u16, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let printable = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    match printable.take(200).collect::<String>() {
        excerpt if excerpt.is_empty() => {
            let reason = StatusCode::from_u16(status)
                .ok()
                .and_then(|status| status.canonical_reason());
            reason.unwrap_or("unexpected status").to_owned()
        }
        excerpt => excerpt,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_determines_exit_code_retry_and_message() {
        let none = HeaderMap::new();
        let body = br#"{"error":{"code":"stream_closed","message":"it is closed"}}"#;
        let table = [
            (
                Failure::response(409, &none, body),
                1,
                false,
                "it is closed (409 stream_closed)",
            ),
            (Failure::response(504, &none, b""), 3, true, "Gateway Timeout (504)"),
            (Failure::response(503, &none, b"busy"), 1, true, "busy (503)"),
            (Failure::response(501, &none, b"no"), 1, false, "no (501)"),
            (
                Failure::response(503, &none, br#"{"reasons":["a","b"]}"#),
                1,
                true,
                "not ready: a; b (503 not_ready)",
            ),
            (Failure::misused("what?"), 2, false, "what?"),
        ];
        for (failure, exit_code, is_transient, message) in table {
            assert_eq!(
                (failure.exit_code(), failure.is_transient()),
                (exit_code, is_transient),
                "{failure}"
            );
            assert_eq!(failure.to_string(), message);
        }
    }
}
