//! Errors of a command, with their exit codes.

use std::{fmt, io};

use http::HeaderMap;
use serde::Serialize;
use serde_json::{Value, json};

/// Code of an error on an output whose reader has gone.
const CLOSED_PIPE: &str = "closed_pipe";

/// Why a command did not succeed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    outcome: Outcome,
    /// The server's stable error code, or one of this client.
    code: String,
    message: String,
    status: Option<u16>,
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

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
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
            status: None,
            is_gap: false,
        }
    }

    pub(super) fn misused(message: impl Into<String>) -> Self {
        Self::new(Outcome::Misused, "usage", message)
    }

    pub(super) fn refused(code: &str, message: impl Into<String>) -> Self {
        Self::new(Outcome::Refused, code, message)
    }

    /// A response that does not follow the protocol.
    pub(super) fn invalid_response(message: &str) -> Self {
        Self::refused("odd_answer", message)
    }

    /// A lost or missing connection: a retry may succeed.
    pub(super) fn unreachable(message: impl Into<String>) -> Self {
        Self::refused("unreachable", message)
    }

    /// A request without a response that may have had its effect.
    pub(super) fn unknown(message: impl fmt::Display) -> Self {
        Self::new(
            Outcome::Unknown,
            "no_answer",
            format!("the outcome is unknown: {message}"),
        )
    }

    /// An error of this process's own input or output.
    pub(super) fn local(error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let code = match error.kind() {
            io::ErrorKind::BrokenPipe => CLOSED_PIPE,
            _ => "input_output",
        };
        Self::refused(code, error.to_string())
    }

    /// A response that is no success.
    pub(super) fn response(status: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        let parsed: Option<Value> = serde_json::from_slice(body).ok();
        let field = |name: &str| Some(parsed.as_ref()?.get("error")?.get(name)?.as_str()?.to_owned());
        let plain = || {
            let text: String = String::from_utf8_lossy(body).trim().chars().take(200).collect();
            if text.is_empty() {
                "the server gave no reason".to_owned()
            } else {
                text
            }
        };
        Self {
            outcome: if status == 504 {
                Outcome::Unknown
            } else {
                Outcome::Refused
            },
            code: field("code").unwrap_or_else(|| "answer".to_owned()),
            message: field("message").unwrap_or_else(plain),
            status: Some(status),
            is_gap: status == 409 && headers.contains_key("producer-expected-seq"),
        }
    }

    /// Whether the same request may succeed soon.
    pub(super) fn is_passing(&self) -> bool {
        self.code == "unreachable" || self.status == Some(503)
    }

    pub(super) fn is_not_found(&self) -> bool {
        self.status == Some(404)
    }

    /// Explains the 404 of a route that earlier versions lack.
    pub(super) fn of_new_route(mut self, feature: &str) -> Self {
        if self.is_not_found() {
            self.message = format!("this node runs a version that does not support {feature}: upgrade it first");
        }
        self
    }

    /// Explains the 404 of a HEAD request, whose response has no body.
    pub(super) fn of_head(mut self) -> Self {
        if self.status == Some(404) {
            self.code = "stream_not_found".to_owned();
            self.message = "there is no such stream: create it first".to_owned();
        }
        self
    }

    /// Explains the error of a server without buckets, which the protocol does not have.
    pub(super) fn of_list(mut self) -> Self {
        if matches!(self.status, Some(404 | 405 | 501)) && self.code == "answer" {
            self.code = "no_list".to_owned();
            self.message = "this server lists no streams: not every server of the protocol has buckets".to_owned();
        }
        self
    }

    /// Says first what had succeeded before.
    pub(super) fn after(mut self, done: &str) -> Self {
        self.message = format!("{done}, then: {}", self.message);
        self
    }

    pub(super) fn is_gap(&self) -> bool {
        self.is_gap
    }

    /// Whether the reader of the output has gone.
    pub(super) fn is_closed_pipe(&self) -> bool {
        self.code == CLOSED_PIPE
    }

    pub(super) fn exit_code(&self) -> u8 {
        self.outcome as u8
    }

    /// Whether a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match (self.outcome, self.status) {
            (Outcome::Unknown, _) => true,
            (_, Some(status)) => status == 408 || status == 429 || status >= 500 && status != 501,
            (_, None) => self.code == "unreachable",
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "ended": self.outcome, "status": self.status, "code": self.code, "message": self.message })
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
            (
                Failure::response(504, &none, b""),
                3,
                true,
                "the server gave no reason (504 answer)",
            ),
            (Failure::response(503, &none, b"busy"), 1, true, "busy (503 answer)"),
            (Failure::response(501, &none, b"no"), 1, false, "no (501 answer)"),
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
