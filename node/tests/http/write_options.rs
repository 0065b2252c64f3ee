//! Options of writes: `Stream-Incarnation`, `Stream-Mode`, `Stream-Create`, idle timeouts and close reasons;
//! claims and discards; and `PATCH` of the retention.

mod attempts;
mod creation;
mod incarnation;
mod json_mode;
mod lifecycle;
mod retention;

use bytes::Bytes;
use http::Response;

use crate::server::{code, header};

const INCARNATION: &str = "stream-incarnation";

/// A well-formed token that no stream of these tests has.
const FOREIGN: &str = "4503599627370496";

const LD: (&str, &str) = ("content-type", "application/ld+json");
const JSON_MODE: (&str, &str) = ("stream-mode", "json");
const CREATE: (&str, &str) = ("stream-create", "true");

/// The status, followed by the code of an error.
fn summary(response: &Response<Bytes>) -> String {
    match response.status().as_u16() {
        status @ ..400 => status.to_string(),
        status => format!("{status} {}", code(response)),
    }
}

fn token(response: &Response<Bytes>) -> String {
    let token = header(response.headers(), INCARNATION);
    assert_eq!(token.len(), 16, "{response:?}");
    token.to_owned()
}
