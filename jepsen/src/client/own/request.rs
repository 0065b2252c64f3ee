//! The HTTP form of a model client's request.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{Method, Request, request::Builder};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::client::{BEGINNING, OptionalHeader, long_names, rfc3339, with_policy};
use crate::history::OwnCall;
use crate::history::extensions::{Limit, Malformed, Operation, Options};
use crate::history::{Action, Live, NewStream, Write};

/// `form` selects among equivalent spellings. `epoch_ms` is the start of the run in Unix milliseconds.
pub(super) fn build(stream: &str, call: &OwnCall, form: u32, epoch_ms: Option<u64>) -> http::Result<Request<Bytes>> {
    let options = &call.options;
    let (method, mut uri) = target(stream, call);
    let mut request = Request::builder()
        .method(method)
        .optional_header("If-Match", call.if_match.as_ref().map(|tag| condition(tag, form)))
        .optional_header(
            "If-None-Match",
            call.if_none_match.as_ref().map(|tag| condition(tag, form)),
        )
        .optional_header("Stream-Incarnation", options.incarnation)
        .optional_header("Stream-Mode", options.json_mode.then_some("json"))
        .optional_header("Stream-Claim", options.claim.then_some("true"))
        .optional_header("Stream-Keep-Alive", options.keep_alive.then_some("true"))
        .optional_header("Stream-Discard", options.discard.then_some("true"))
        .optional_header("Stream-Close-Reason", options.close_reason.as_ref())
        .optional_header("Stream-Idle-Timeout", options.idle_s)
        .optional_header("Stream-Start-Offset", options.start)
        .optional_header("Stream-Snapshot-Lost", options.snapshot_lost.then_some("true"))
        .optional_header("Producer-Transient", options.transient.then_some("true"))
        .optional_header("Producer-Retry-Age", options.retry_age_s)
        .optional_header("Content-Type", options.blob_type.as_ref());
    // Whether to use another spelling. The periods are coprime, so that spellings occur in all combinations.
    let every = |period| options.is_extended && form.is_multiple_of(period);
    let mut body = Bytes::new();
    match (options.operation, &call.action) {
        (Some(Operation::SetRetention { age_s, bytes }), _) => {
            request = request
                .optional_header("Stream-Retention-Age", limit(age_s))
                .optional_header("Stream-Retention-Bytes", limit(bytes));
        }
        (Some(_), _) | (_, Action::Delete | Action::Head | Action::Fetch { .. } | Action::Trim { .. }) => {}
        (_, Action::Create(new)) => {
            (request, body) = with_write(
                with_new_stream(request, new, options, epoch_ms),
                &new.write,
                options,
                every(5),
            );
        }
        (_, Action::Append(write)) => {
            if let Some(creation) = options.create {
                request = with_policy(request, creation.keeps)
                    .header("Stream-Create", "true")
                    .optional_header("Stream-TTL", creation.ttl_s);
            }
            (request, body) = with_write(request, write, options, every(5));
        }
        (_, Action::Publish { blob, .. }) => body = blob.clone().into(),
        (
            _,
            Action::Read {
                from,
                max_bytes,
                live,
                gzip,
            },
        ) => {
            let from = match from.parse() {
                Ok(at) if options.qualifier.is_some() || options.reconnects => offset(at, options),
                Ok(at) if every(3) => at.to_string(),
                _ => from.clone(),
            };
            let is_implied = from == BEGINNING && (options.tail.is_some() || options.since_ms.is_some());
            let parameter = if options.reconnects { BEGINNING } else { &from };
            add(
                &mut uri,
                "offset",
                (!is_implied || form.is_multiple_of(2)).then_some(parameter),
            );
            add(&mut uri, "max_bytes", *max_bytes);
            let live = live.map(|live| match live {
                Live::LongPoll => "long-poll",
                Live::Sse => "sse",
            });
            add(&mut uri, "live", live.or(every(5).then_some("false")));
            let ends_at_tail = live.is_none() && options.before.is_none() && options.malformed.is_none();
            add(&mut uri, "before", (ends_at_tail && every(7)).then_some("now"));
            add(&mut uri, "consistency", every(11).then_some("linearizable"));
            request = request
                .optional_header("Accept-Encoding", gzip.then_some("gzip"))
                .optional_header("Last-Event-ID", options.reconnects.then_some(&from));
        }
    }
    add(&mut uri, "tail", options.tail);
    add(&mut uri, "before", options.before.map(|at| offset(at, options)));
    add(&mut uri, "since", options.since_ms.map(rfc3339));
    add(&mut uri, "envelope", options.envelope.then_some("true"));
    match options.malformed.map(|what| malformed(what, form)) {
        Some((header, value)) if header.starts_with("Stream-") => request = request.header(header, value),
        Some((parameter, value)) => add(&mut uri, parameter, Some(value)),
        None => {}
    }
    request.uri(uri).body(body)
}

/// The method, and the path with the offset of a snapshot or trim.
fn target(stream: &str, call: &OwnCall) -> (Method, String) {
    let route = |name: &str, at: Option<u64>| {
        let (stream, at) = (encoded(stream), at.map(|at| offset(at, &call.options)));
        match (call.options.by_path, at) {
            (true, Some(at)) => format!("/v1/{name}/{stream}?offset={at}"),
            (true, None) => format!("/v1/{name}/{stream}"),
            (false, Some(at)) => format!("/_default/{stream}/{name}/{at}"),
            (false, None) => format!("/_default/{stream}/{name}"),
        }
    };
    let path = |stream| path(stream, &call.options);
    match (call.options.operation, &call.action) {
        (Some(Operation::SetRetention { .. }), _) => (Method::PATCH, path(stream)),
        (Some(Operation::Bootstrap), _) => (Method::GET, route("bootstrap", None)),
        (Some(Operation::DeleteSnapshot { at }), _) => (Method::DELETE, route("snapshot", Some(at))),
        (None, Action::Create(_)) => (Method::PUT, path(stream)),
        (None, Action::Append(_)) => (Method::POST, path(stream)),
        (None, Action::Delete) => (Method::DELETE, path(stream)),
        (None, Action::Head) => (Method::HEAD, path(stream)),
        (None, Action::Read { .. }) => (Method::GET, path(stream)),
        (None, Action::Publish { at, .. }) => (Method::PUT, route("snapshot", Some(*at))),
        (None, Action::Fetch { at }) => (Method::GET, route("snapshot", Some(*at))),
        (None, Action::Trim { at }) => (Method::PUT, route("retention", Some(*at))),
    }
}

/// Adds a query parameter, if it has a value.
fn add(uri: &mut String, name: &str, value: Option<impl ToString>) {
    if let Some(value) = value {
        let separator = if uri.contains('?') { "&" } else { "?" };
        uri.extend([separator, name, "=", &value.to_string()]);
    }
}

fn offset(at: u64, options: &Options) -> String {
    match options.qualifier {
        Some(token) => format!("{at:020}~{token}"),
        None => format!("{at:020}"),
    }
}

fn limit(limit: Limit<impl ToString>) -> Option<String> {
    match limit {
        Limit::Keep => None,
        Limit::Remove => Some("none".into()),
        Limit::Set(value) => Some(value.to_string()),
    }
}

/// The name of a parameter or header, and one of its malformed values.
fn malformed(what: Malformed, form: u32) -> (&'static str, &'static str) {
    let (name, values) = match what {
        Malformed::Tail => ("tail", ["-1", "1.5", "99999999999999999999"]),
        Malformed::Before => ("before", ["x", "0~", "0~12"]),
        Malformed::Since => ("since", ["1767225600", "2026-02-30T00:00:00Z", "2026-01-01T00:00:00"]),
        Malformed::Envelope => ("envelope", ["1", "yes", "tru"]),
        Malformed::Incarnation => ("Stream-Incarnation", ["x", "12", "9007199254740992"]),
        Malformed::Mode => ("Stream-Mode", ["text", "true", "json5"]),
        Malformed::Create => ("Stream-Create", ["1", "yes", "tru"]),
        Malformed::Retention => ("Stream-Retention-Bytes", ["-1", "1k", "nothing"]),
        Malformed::Start => ("Stream-Start-Offset", ["-1", "now", "4503599627370497"]),
        Malformed::Idle => ("Stream-Idle-Timeout", ["0", "1.5", "31536001"]),
    };
    (name, values[form as usize % values.len()])
}

/// A condition that matches what this entity tag does, in one of the forms of RFC 9110. The other tags are of no stream.
fn condition(tag: &str, form: u32) -> String {
    match form % 4 {
        // An offset stands alone.
        _ if tag.trim_matches('"').parse::<u64>().is_ok() => tag.to_owned(),
        0 if tag != "*" => format!("\"other\", {tag}"),
        1 if tag != "*" => format!("{tag}\t,W/\"a,b\" ,, \"\""),
        _ => tag.to_owned(),
    }
}

fn with_new_stream(request: Builder, new: &NewStream, options: &Options, epoch_ms: Option<u64>) -> Builder {
    let expires_at = new.expires_ms.zip(epoch_ms);
    let source = new.source.as_ref();
    with_policy(request, new.keeps)
        .optional_header("Stream-TTL", new.ttl_s)
        .optional_header(
            "Stream-Expires-At",
            expires_at.map(|(ms, epoch_ms)| rfc3339(epoch_ms + ms)),
        )
        .optional_header("Stream-Forked-From", source.map(|source| path(&source.stream, options)))
        .optional_header(
            "Stream-Fork-Offset",
            source.and_then(|source| source.offset).map(|at| offset(at, options)),
        )
        .optional_header(
            "Stream-Fork-Sub-Offset",
            source.filter(|source| source.sub > 0).map(|source| source.sub),
        )
}

fn encoded(stream: &str) -> String {
    utf8_percent_encode(&long_names::on_the_server(stream), NON_ALPHANUMERIC).to_string()
}

fn path(stream: &str, options: &Options) -> String {
    match options.in_bucket && long_names::may_have_snapshots(stream) {
        true => format!("/_default/{}", encoded(stream)),
        false => crate::client::path(&encoded(stream)),
    }
}

fn with_write(request: Builder, write: &Write, options: &Options, is_respelled: bool) -> (Builder, Bytes) {
    let closed = match (write.close, is_respelled) {
        (true, false) => Some("true"),
        (true, true) => Some("True"),
        // Any other value is ignored, except by a keep-alive, which excludes the header.
        (false, true) if !options.keep_alive => Some("1"),
        (false, _) => None,
    };
    let producer = write.producer.as_ref();
    let request = request
        .optional_header("Content-Type", (!options.omits_type).then_some(&write.content_type))
        .optional_header("Content-Encoding", write.gzip.then_some("gzip"))
        .optional_header("Stream-Closed", closed)
        .optional_header("Producer-Id", producer.map(|producer| &producer.id))
        .optional_header("Producer-Epoch", producer.map(|producer| producer.epoch))
        .optional_header("Producer-Seq", producer.map(|producer| producer.seq))
        .optional_header("Stream-Seq", write.seq.as_ref());
    let body = if write.gzip {
        in_gzip(&write.sent)
    } else {
        write.sent.clone()
    };
    (request, body.into())
}

fn in_gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.expect("memory takes all that is written")
}
