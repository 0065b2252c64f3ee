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

use crate::server::{TEXT, code, header, with_config};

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

#[test]
fn writes_that_need_the_new_log_format_are_rejected_until_it_is_negotiated() {
    with_config(
        |config| config.raft.log_format = 5,
        async |server| {
            let current = token(&server.call("PUT", "demo/log", &TEXT, b"").await);
            let (only_on, limit) = ((INCARNATION, &current[..]), ("stream-retention-bytes", "1"));
            let requests: [(&str, &str, &[_], &[u8]); 7] = [
                ("POST", "/demo/log", &[TEXT[0], only_on], b"a"),
                ("PUT", "/demo/log", &[TEXT[0], only_on], b""),
                ("DELETE", "/demo/log", &[only_on], b""),
                ("PATCH", "/demo/log", &[limit], b""),
                ("PATCH", "/demo", &[limit], b""),
                ("PUT", "/demo/ld", &[LD, JSON_MODE], b""),
                ("POST", "/demo/ld", &[LD, JSON_MODE, CREATE], b"1"),
            ];
            let calls = requests.map(|(method, path, headers, body)| server.call_at(method, path, headers, body));
            for response in futures_util::future::join_all(calls).await {
                assert_eq!(summary(&response), "503 upgrade_unfinished");
            }
            assert_eq!(server.read("demo/log").await, "");
            // These need no new command.
            assert_eq!(
                summary(&server.call("POST", "demo/ld", &[LD, CREATE], b"{").await),
                "204"
            );
            let json = [("content-type", "application/json"), JSON_MODE];
            assert_eq!(summary(&server.call("PUT", "demo/json", &json, b"").await), "201");
        },
    );
}
