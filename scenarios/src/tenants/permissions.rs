//! `permissions-enforced`: a table of requests, and whether their tokens permit them.

use node::access::Right;
use node::config::OnSnapshot;
use rand::seq::SliceRandom;
use sim::cluster::access::{USER, close_requires};

use super::rules::{ANN, FORGED, UNSIGNED, WITH_SLASH};
use super::{CheckResult, Tenants, body_for, describe, request, violated};

type Headers = &'static [(&'static str, &'static str)];

const PRODUCER: Headers = &[("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];
const FORK_OWN: Headers = &[("stream-forked-from", "/v1/stream/users/ann/log")];
const FORK_PUBLIC: Headers = &[("stream-forked-from", "/v1/stream/public/news")];
const CREATE: Headers = &[("stream-create", "true")];
const CLOSED: Headers = &[("stream-closed", "true")];
const NO_LIMIT: Headers = &[("stream-retention-bytes", "none")];

const STREAMS: [&str; 5] = [
    "inbox/ann",
    "inbox/anna",
    "users/ann/log",
    "users/anna/log",
    "public/news",
];

/// Token, request, headers, and the status of the rejection; `None` for a request that must succeed.
const TABLE: &[(&str, &str, Headers, Option<u16>)] = &[
    // An exact name.
    (ANN, "HEAD /inbox/ann", &[], None),
    (ANN, "HEAD /inbox/anna", &[], Some(403)),
    (ANN, "GET /inbox/streams?prefix=ann", &[], Some(403)),
    // Invalid signatures.
    (FORGED, "HEAD /inbox/ann", &[], Some(401)),
    (UNSIGNED, "HEAD /inbox/ann", &[], Some(401)),
    // A template.
    (ANN, "GET /v1/stream/users/ann/log", &[], None),
    (ANN, "POST /v1/stream/users/ann/log", PRODUCER, None),
    (ANN, "GET /users/streams?prefix=ann/", &[], None),
    (ANN, "GET /users/streams?prefix=ann", &[], Some(403)),
    (ANN, "GET /v1/stream/users/anna/log", &[], Some(403)),
    (ANN, "POST /v1/stream/users/anna/log", &[], Some(403)),
    (ANN, "POST /v1/stream/users/anna/log", PRODUCER, Some(401)),
    (WITH_SLASH, "GET /v1/stream/users/ann/log/x", &[], Some(403)),
    // Anonymous permissions.
    (ANN, "GET /public/news", &[], None),
    (ANN, "POST /public/news", &[], Some(403)),
    // Forks.
    (ANN, "PUT /v1/stream/users/ann/draft", FORK_OWN, None),
    (ANN, "PUT /v1/stream/users/ann/news", FORK_PUBLIC, Some(403)),
    (USER, "PUT /v1/stream/users/anna/news", FORK_PUBLIC, None),
    // Trims.
    (USER, "PUT /inbox/ann/snapshot/1", &[], None),
    (ANN, "PUT /inbox/ann/retention/1", &[], Some(403)),
    (ANN, "PUT /v1/retention/users/ann/log?offset=1", &[], Some(403)),
    (ANN, "PATCH /v1/stream/users/ann/log", NO_LIMIT, Some(403)),
    // Creation by an append.
    (ANN, "POST /v1/stream/users/ann/new", CREATE, None),
    (ANN, "POST /v1/stream/users/anna/new", CREATE, Some(403)),
    // Several streams.
    (ANN, "GET /v1/follow?offset=now&prefix=users/ann", &[], Some(403)),
    (
        ANN,
        "GET /v1/follow?offset=now&stream=inbox/ann&stream=inbox/anna",
        &[],
        Some(403),
    ),
];

impl Tenants {
    pub(super) async fn check_permissions(&mut self) -> CheckResult {
        self.reset_rules()?;
        for stream in STREAMS {
            self.succeed(&format!("PUT /v1/stream/{stream}"), &[], "x").await?;
        }
        let trims = self.cluster.shape().config.http.on_snapshot == OnSnapshot::Trim;
        let publish = (ANN, "PUT /inbox/ann/snapshot/1", &[][..], trims.then_some(403));
        let needs_delete = close_requires(&self.cluster.shape().config) == Right::Delete;
        let forbidden = needs_delete.then_some(403);
        let close = (ANN, "PUT /v1/stream/users/ann/closed", CLOSED, forbidden);
        let mut table = [TABLE, &[publish, close]].concat();
        table.shuffle(&mut self.rng);
        for (token, line, headers, rejection) in table {
            let response = self.call(request(token, line, headers, body_for(line))).await?;
            let status = response.status();
            if rejection.map_or(!status.is_success(), |rejection| status != rejection) {
                let expected = rejection.map_or("success".to_owned(), |status| status.to_string());
                return violated(format!("{line}: expected {expected}, got {}", describe(&response)));
            }
        }
        Ok(())
    }
}
