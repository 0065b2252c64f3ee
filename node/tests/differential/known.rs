//! Accepted differences between Holdfast and the reference server, with their reasons. A part of
//! `docs/reference/other-servers.md` is generated from this table.

use std::fmt::Write;

use node::stream::same_content_type;

use crate::{
    answer::{Answer, Difference},
    step::{Step, TokenRef},
};

/// An accepted difference.
pub(crate) struct KnownDifference {
    /// The request.
    pub(crate) request: &'static str,
    pub(crate) ours: &'static str,
    pub(crate) theirs: &'static str,
    pub(crate) reason: &'static str,
    explains: fn(&Case<'_>) -> bool,
}

/// A difference and its context.
pub(crate) struct Case<'a> {
    pub(crate) step: &'a Step,
    pub(crate) difference: &'a Difference,
    pub(crate) ours: &'a Answer,
    pub(crate) theirs: &'a Answer,
}

impl Case<'_> {
    /// Whether the statuses are these.
    fn statuses(&self, ours: u16, theirs: u16) -> bool {
        self.difference.aspect == "status" && (self.ours.status, self.theirs.status) == (ours, theirs)
    }

    /// Whether only Holdfast sends this header.
    fn only_ours(&self, header: &str) -> bool {
        self.difference.aspect == header && self.theirs.header(header).is_none()
    }

    /// Whether Holdfast's error has this code.
    fn code(&self, code: &str) -> bool {
        String::from_utf8_lossy(&self.ours.body).contains(&format!("\"code\":\"{code}\""))
    }

    /// Whether both have the same media type.
    fn same_type(&self) -> bool {
        let types = [self.ours, self.theirs].map(|answer| answer.header("content-type"));
        matches!(types, [Some(ours), Some(theirs)] if same_content_type(ours, theirs))
    }

    fn sends(&self, header: &str, value: &str) -> bool {
        self.step.header(header) == Some(value)
    }
}

/// The index of the accepted difference that explains this one.
pub(crate) fn known(case: &Case<'_>) -> Option<usize> {
    KNOWN.iter().position(|known| (known.explains)(case))
}

pub(crate) const KNOWN: &[KnownDifference] = &[
    KnownDifference {
        request: "a read beyond the tail",
        ours: "400 `offset_beyond_tail`, with `Stream-Next-Offset`",
        theirs: "200 without a body, as at the tail",
        reason: "the server never returned this offset; treating it as the tail would hide data loss",
        explains: |case| {
            let answered = case.statuses(400, 200) || case.statuses(400, 304);
            answered && matches!(case.step.offset, Some(TokenRef::Literal(_)))
        },
    },
    KnownDifference {
        request: "a duplicate append of a producer",
        ours: "204 with `Stream-Next-Offset`",
        theirs: "204 without it",
        reason: "the protocol specifies it for every success, and clients require it",
        explains: |case| case.only_ours("stream-next-offset") && case.ours.status == 204,
    },
    KnownDifference {
        request: "a rejected write",
        ours: "`Stream-Next-Offset` (and `Stream-Closed`) on 409 if the stream exists, and on 400 for a fork beyond the tail of its source",
        theirs: "only on 409 for a closed stream",
        reason: "a client that lost a race can continue reading without another request",
        explains: |case| {
            let refused = case.ours.status == 409 || case.code("offset_beyond_tail");
            refused && (case.only_ours("stream-next-offset") || case.only_ours("stream-closed"))
        },
    },
    KnownDifference {
        request: "a close without a body that reuses the producer headers of an append",
        ours: "204 as a duplicate, without `Stream-Closed`: the stream is open",
        theirs: "204 with `Stream-Closed: true`, although its stream stays open, too",
        reason: "the response reflects the state of the stream",
        explains: |case| {
            case.difference.aspect == "stream-closed" && case.ours.status == 204 && case.step.body.is_empty()
        },
    },
    KnownDifference {
        request: "an append that violates the producer rules, and also the content type or the order of `Stream-Seq`",
        ours: "the content type is checked first, then a duplicate, then `Stream-Seq`, then the other producer rules",
        theirs: "the producer rules are checked first",
        reason: "the order of the protocol; nothing is stored either way",
        explains: |case| {
            case.step.header("producer-id").is_some()
                && case.ours.status == 409
                && (case.code("content_type_mismatch") || case.code("stream_seq_conflict"))
                && matches!(case.theirs.status, 204 | 400 | 403 | 409)
        },
    },
    KnownDifference {
        request: "a malformed request for a missing or an existing stream",
        ours: "400",
        theirs: "404, 410, or 409 for a fork",
        reason: "a request is validated before its stream is looked up",
        explains: |case| {
            let fork = case.step.fork.is_some() && case.code("bad_fork");
            case.statuses(400, 404) || case.statuses(400, 410) || fork && case.statuses(400, 409)
        },
    },
    KnownDifference {
        request: "a read with status 304",
        ours: "with the same `Stream-Next-Offset`, `Stream-Up-To-Date` and `Stream-Closed` as a 200",
        theirs: "only with the `ETag`",
        reason: "RFC 9110, 15.4.5: a cache needs them",
        explains: |case| case.ours.status == 304 && case.only_ours(case.difference.aspect),
    },
    KnownDifference {
        request: "PUT and GET of a stream that expires",
        ours: "`Stream-TTL` or `Stream-Expires-At` in the response",
        theirs: "on HEAD only",
        reason: "the client sees how its request was interpreted",
        explains: |case| case.only_ours("stream-ttl") || case.only_ours("stream-expires-at"),
    },
    KnownDifference {
        request: "invalid JSON that also violates the producer or `Stream-Seq` rules",
        ours: "400 `invalid_json`, or 409 `stream_closed`",
        theirs: "the response that these rules give: 204 (a duplicate), 400, 403 or 409",
        reason: "a retry with an invalid body is an error that should be noticed; nothing is stored either way",
        explains: |case| {
            let broken = serde_json::from_str::<serde_json::Value>(&case.step.body).is_err();
            let is_json_fault =
                case.code("invalid_json") || case.code("empty_body") || broken && case.code("stream_closed");
            let ruled = case.step.header("producer-id").is_some() || case.step.header("stream-seq").is_some();
            is_json_fault && ruled && matches!(case.theirs.status, 204 | 400 | 403 | 409)
        },
    },
    KnownDifference {
        request: "PUT of an existing stream with invalid JSON",
        ours: "400 `invalid_json`",
        theirs: "200 or 409, without checking the body",
        reason: "a request is validated before its stream is looked up",
        explains: |case| {
            case.step.method == "PUT" && case.code("invalid_json") && matches!(case.theirs.status, 200 | 409)
        },
    },
    KnownDifference {
        request: "a read with the `ETag` of a deleted stream whose name was reused",
        ours: "200: the new stream has different tags",
        theirs: "304: tags consist of path and offsets only",
        reason: "the client's cached data belongs to a different stream",
        explains: |case| case.statuses(200, 304) && case.step.unless_same,
    },
    KnownDifference {
        request: "PUT with `Content-Type: nonsense`",
        ours: "400 `bad_content_type`",
        theirs: "201, as `application/octet-stream`",
        reason: "an invalid type is rejected, not replaced",
        explains: |case| case.ours.status == 400 && case.sends("content-type", "nonsense"),
    },
    KnownDifference {
        request: "`Stream-Closed: TRUE`",
        ours: "closes the stream",
        theirs: "ignores the header",
        reason: "the value is case-insensitive, as in other servers",
        explains: |case| case.sends("stream-closed", "TRUE"),
    },
    KnownDifference {
        request: "an unknown mode, as in `live=later`",
        ours: "400 `bad_live`",
        theirs: "200: a catch-up read",
        reason: "a client that wants to wait must not get an immediate empty response",
        explains: |case| case.ours.status == 400 && case.step.live == Some("later"),
    },
    KnownDifference {
        request: "a long-poll from `-1` of an empty stream",
        ours: "waits; then 204, or at once if the stream is closed",
        theirs: "200 without a body, at once",
        reason: "the beginning of an empty stream is its tail, where clients would otherwise poll in a loop",
        explains: |case| {
            let empty = matches!(&case.theirs.body[..], b"" | b"[]");
            let waits = case.step.live == Some("long-poll") && empty;
            waits && (case.statuses(204, 200) || case.statuses(204, 304))
        },
    },
    KnownDifference {
        request: "a catch-up read",
        ours: "200 with `Stream-Cursor`",
        theirs: "without",
        reason: "[a cursor can replace the offset](#cursors)",
        explains: |case| case.only_ours("stream-cursor") && case.ours.status == 200 && case.step.live.is_none(),
    },
    KnownDifference {
        request: "a long-poll at the tail of a closed stream",
        ours: "204 with `Stream-Cursor`",
        theirs: "without",
        reason: "every long-poll response has a cursor",
        explains: |case| {
            case.only_ours("stream-cursor") && case.ours.status == 204 && case.ours.header("stream-closed").is_some()
        },
    },
    KnownDifference {
        request: "an SSE read",
        ours: "`Stream-Next-Offset` where the events begin",
        theirs: "in control events only",
        reason: "a client that asked for `now` learns the offset at once",
        explains: |case| case.only_ours("stream-next-offset") && case.step.live == Some("sse"),
    },
    KnownDifference {
        request: "a repeated PUT of a fork that inherited its content type or lifetime",
        ours: "200: the same request",
        theirs: "409: the missing headers stand for `application/octet-stream` and no expiry",
        reason: "a retry after a lost response must succeed",
        explains: |case| {
            let inherits = |headers: &[&str]| headers.iter().all(|header| case.step.header(header).is_none());
            let fork = case.step.fork.is_some() && case.statuses(200, 409);
            fork && (inherits(&["content-type"]) || inherits(&["stream-ttl", "stream-expires-at"]))
        },
    },
    KnownDifference {
        request: "PUT of a fork with its source's media type and another parameter (`; charset=utf-8`)",
        ours: "the type of the source",
        theirs: "the type as sent",
        reason: "the fork has the bytes of the source, and so their type",
        explains: |case| case.difference.aspect == "content-type" && case.step.fork.is_some() && case.same_type(),
    },
    KnownDifference {
        request: "closing a deleted stream that is retained for its forks",
        ours: "410",
        theirs: "204 (the hidden stream is closed), or the response that the producer rules give",
        reason: "a deleted stream is gone for every request",
        explains: |case| {
            let close = case.sends("stream-closed", "true") && case.step.body.is_empty();
            close && case.ours.status == 410 && matches!(case.theirs.status, 204 | 400 | 403 | 409)
        },
    },
    KnownDifference {
        request: "server-sent events of text with a line that begins with a space",
        ours: "every byte",
        theirs: "without the first space",
        reason: "clients remove one space after `data:`, so Holdfast adds one",
        explains: |case| {
            let bare = |answer: &Answer| String::from_utf8_lossy(&answer.body).replace(' ', "");
            let text = case.ours.header("stream-sse-data-encoding").is_none();
            let by_events = case.difference.aspect == "body" && case.step.live == Some("sse");
            by_events && text && case.theirs.body.len() < case.ours.body.len() && bare(case.ours) == bare(case.theirs)
        },
    },
];

/// The generated part of `docs/reference/other-servers.md`.
pub(crate) fn page() -> String {
    let mut page = String::from(HEAD);
    for known in KNOWN {
        let KnownDifference {
            request,
            ours,
            theirs,
            reason,
            ..
        } = known;
        let _ = writeln!(page, "| {request} | {ours} | {theirs} | {reason} |");
    }
    page.push_str(TAIL);
    page.push_str(&crate::subscriptions::section());
    page
}

const HEAD: &str = "\
## Differences from the reference server

Holdfast responds like the reference server of the Durable Streams Protocol (npm `@durable-streams/server` 0.3.7), except in these cases.

<!-- Generated by `ci/differential/run --page`. -->

| request | Holdfast | reference server | reason |
|---|---|---|---|
";

const TAIL: &str = "
These are implementation-specific:

- error bodies (Holdfast's are JSON with a stable code), and caching headers,
- the format of offsets, tags and cursors, which are opaque,
- whitespace and number literals in JSON: Holdfast preserves them, the reference server reformats them,
- how data is divided into events, and their ids,
- the headers of extensions, such as `Stream-Incarnation` and `Stream-Offset`.

The reference server always adds `headers.offset` to State Protocol events; Holdfast does so [with `http.state_offsets`](api-streams.md#state-protocol-offsets).

Holdfast percent-decodes the path of a stream, and the reference server does not. So `%2F` is a slash here, and the stream at `a%3Ab` is `a:b` in a subscription.

The reference server does not support `If-Match`.

A read with `cursor` but no position gets 400 `missing_offset`, [unless cursors carry offsets](#cursors). The reference server returns the whole stream.

Both servers are less strict than the protocol about the `Content-Type` of a repeated create and of an append: they ignore parameters.
`fetch` adds `charset=UTF-8` to every text, so a page could otherwise not append to a stream that was created as `text/plain`. Bytes are
stored as sent, so a parameter changes none of them.

### Paths and storage

`durable-streams-server` is a server of the protocol in Rust. [Ursula](#migrating-from-ursula) has its own section.

| other server | Holdfast |
|---|---|
| the reference server has a stream at every path, as in `PUT /my-stream` | that creates a bucket, unless [`http.streams_at_root`](api.md#stream-roots) is set. The server's own routes stay reserved |
| in the reference server, `/a` and `/v1/stream/a` are two streams | all roots serve the same streams |
| both keep data in memory by default | data is always on disk; [`serve --temporary`](configuration.md#temporary-data) deletes it at exit |
| both serve every client that reaches them | a node without access rules [serves only its own machine](access-rules.md#local-nodes), unless you set `HOLDFAST_ACCESS_REQUIRED=false` |
| `durable-streams-server` reads variables that start with `DS_` | they have no effect; the next rows name their replacements |
| `DS_STORAGE__MODE`, `DS_STORAGE__DATA_DIR` | `--temporary` for the mode `memory`; `server.data_dir`. The stored files are incompatible: [copy the streams](../operations/copy.md) |
| `DS_SERVER__PORT`, `DS_HTTP__STREAM_BASE_PATH`, `DS_HTTP__CORS_ORIGINS` | `server.listen`, `http.stream_roots`, `http.cors_origin` |
| `DS_SERVER__LONG_POLL_TIMEOUT_SECS`, `DS_SERVER__SSE_RECONNECT_INTERVAL_SECS` | `http.long_poll_timeout`, `http.sse_lifetime` |
| `DS_TLS__CERT_PATH`, `DS_TLS__KEY_PATH` | `tls.certificate`, `tls.key` |
| `DS_LIMITS__MAX_MEMORY_BYTES`, `DS_LIMITS__MAX_STREAM_BYTES` | no equivalent; see [quotas](../operations/security.md#limits) and [retention](../guides/retention.md) |
";
