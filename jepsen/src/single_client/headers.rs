//! The headers of a response that follow from the kind of its request and the state after it, and the absence of all others.

use super::contents::media_type;
use super::expected::Expected;
use super::stream::Stream;
use super::{Exchange, Mismatch, source};
use crate::client::BEGINNING;
use crate::history::extensions::{Operation, SNAPSHOT};
use crate::history::{Action, Live};
use crate::history::{OwnCall, OwnReply};

/// What a successful response is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Create,
    Append,
    Head,
    Patch,
    /// A catch-up read or a long-poll.
    Read,
    Events,
    Bootstrap,
    /// A read with `offset=snapshot` that has found one.
    Snapshot,
    Fetch,
    Publish,
    Trim,
}

impl Subject {
    fn of(call: &OwnCall, stream: &Stream) -> Option<Self> {
        Some(match (call.options.operation, &call.action) {
            (Some(Operation::SetRetention { .. }), _) => Self::Patch,
            (Some(Operation::Bootstrap), _) => Self::Bootstrap,
            (_, Action::Create(_)) => Self::Create,
            (_, Action::Append(_)) => Self::Append,
            (_, Action::Delete) => return None,
            (_, Action::Head) => Self::Head,
            _ if call.is_for_events() => Self::Events,
            (_, Action::Read { from, .. }) if from == SNAPSHOT && stream.snapshot.is_some() => Self::Snapshot,
            (_, Action::Read { .. }) => Self::Read,
            (_, Action::Fetch { .. }) => Self::Fetch,
            (_, Action::Publish { .. }) => Self::Publish,
            (_, Action::Trim { .. }) => Self::Trim,
        })
    }
}

/// `stream` is the stream after the request, if it exists.
pub(super) fn objection(stream: Option<&Stream>, expected: &Expected, exchange: Exchange<'_>) -> Option<Mismatch> {
    use Subject::{Append, Create, Events, Fetch, Head, Patch, Read, Snapshot};
    let (call, reply) = (exchange.call, exchange.reply?);
    let mut found = reply.details.others.clone()?;
    let subject = stream
        .filter(|_| reply.status < 400)
        .and_then(|it| Subject::of(call, it));
    let is = |subjects: &[Subject]| subject.is_some_and(|subject| subjects.contains(&subject));
    let is_transient = call.options.transient && matches!(call.action, Action::Append(_));
    if is_transient && reply.status >= 400 {
        // Only the rejections by the stream itself confirm it.
        found.remove("producer-transient");
    }
    let mut numbers = expected.numbers.clone();
    if let Some((epoch, seq)) = expected.producer {
        numbers.extend([("producer-epoch", Some(epoch)), ("producer-seq", Some(seq))]);
    }
    let mut texts = vec![("producer-transient", (is_transient && is(&[Append])).then_some("true"))];
    if let Some(stream) = stream {
        // The head of an event stream precedes its end.
        let shows_end = reply.closed && !(is(&[Events]) && reply.status == 200);
        let reason = stream.close_reason.as_deref().filter(|_| shows_end);
        texts.push(("stream-close-reason", reason));
        if is(&[Create, Head, Read, Snapshot]) {
            let expires_ms = stream.expires_ms.zip(reply.details.epoch_ms);
            numbers.push(("stream-ttl", stream.ttl_s.map(u64::from)));
            numbers.push(("stream-expires-at", expires_ms.map(|(ms, epoch_ms)| epoch_ms + ms)));
        }
        if is(&[Head, Patch]) {
            numbers.push(("stream-retention-age", stream.keeps.age_s.map(u64::from)));
            numbers.push(("stream-retention-bytes", stream.keeps.bytes));
        }
        if subject.is_some() && !is(&[Snapshot, Fetch]) {
            numbers.push(("stream-idle-timeout", stream.idle_s.map(u64::from)));
        }
    }
    let numbers = numbers
        .into_iter()
        .map(|(name, it)| (name, it.map(|it| it.to_string())));
    let texts = texts.into_iter().map(|(name, it)| (name, it.map(str::to_owned)));
    for (name, value) in numbers.chain(texts) {
        if found.remove(name) != value {
            return Some(Mismatch::Header(name.into(), value));
        }
    }
    if let Some(name) = found.into_keys().next() {
        return Some(Mismatch::Header(name, None));
    }
    // The rejection of a fork may describe its source.
    let stream = stream.filter(|_| subject.is_some() || source(call).is_none())?;
    wrong_header(stream, subject, call, reply).map(Mismatch::WrongHeader)
}

/// Checks the headers that have a field in [`OwnReply`]. `subject` is `None` for an error.
fn wrong_header(stream: &Stream, subject: Option<Subject>, call: &OwnCall, reply: &OwnReply) -> Option<&'static str> {
    use Subject::{Bootstrap, Create, Events, Fetch, Head, Publish, Read, Snapshot, Trim};
    let is = |subjects: &[Subject]| subject.is_some_and(|subject| subjects.contains(&subject));
    let (from, live) = match &call.action {
        Action::Read { from, live, .. } => (from.as_str(), *live),
        _ => ("", None),
    };
    let newest = stream.snapshot.as_ref().map(|(at, _)| *at);
    let content_type = reply.content_type.as_deref().unwrap_or_default();
    let has_right_type = match subject {
        // A duplicate repeats the spelling of its request.
        Some(Create) => media_type(content_type) == media_type(&stream.content_type),
        Some(Read) if reply.status == 200 => content_type == stream.content_type,
        Some(Snapshot | Fetch) => content_type == stream.snapshot_type,
        _ => true,
    };
    let has_right_end = match subject {
        Some(Publish | Trim) => (reply.next, reply.closed) == (Some(stream.tail), stream.closed),
        Some(Fetch) => {
            let is_tail = newest == Some(stream.tail);
            (reply.next, reply.up_to_date, reply.closed) == (newest, is_tail, is_tail && stream.closed)
        }
        _ => true,
    };
    let has_etag = !(is(&[Events, Snapshot]) || is(&[Read]) && (from == "now" || reply.status == 204));
    let is_volatile = is(&[Head, Bootstrap, Fetch]) || is(&[Read]) && ["now", SNAPSHOT].contains(&from);
    let rejects_for_snapshot = reply.code.contains("snapshot") && reply.code != "snapshot_beyond_tail";
    // A trimmed `before` is rejected first, and without the snapshot.
    let lacks_beginning = reply.code == "offset_trimmed"
        && from == BEGINNING
        && (call.options.before.is_none() || reply.snapshot.is_some());
    let names_snapshot = is(&[Head, Bootstrap, Snapshot, Fetch, Publish]) || rejects_for_snapshot || lacks_beginning;
    let names_earliest = is(&[Head, Snapshot]) || reply.code == "offset_trimmed" || reply.earliest.is_some();
    let needs_cursor = is(&[Read]) && live == Some(Live::LongPoll);
    let checks = [
        ("Content-Type", has_right_type),
        ("Stream-Next-Offset, Stream-Closed or Stream-Up-To-Date", has_right_end),
        ("ETag", subject.is_none() || reply.etag.is_some() == has_etag),
        ("Cache-Control", !is_volatile || reply.details.no_store),
        (
            "Stream-Snapshot-Offset",
            reply.snapshot == newest.filter(|_| names_snapshot),
        ),
        (
            "Stream-Earliest-Offset",
            !names_earliest || reply.earliest == Some(stream.earliest),
        ),
        ("Stream-Cursor", !needs_cursor || reply.details.has_cursor),
    ];
    checks.into_iter().find(|(_, holds)| !holds).map(|(name, _)| name)
}
