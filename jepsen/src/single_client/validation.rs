//! Requests that are rejected with 400, whatever the state of the stream.

use super::expected::Expected;
use super::{Kind, has_json_suffix};
use crate::history::OwnCall;
use crate::history::extensions::{Limit, Malformed, Operation, SNAPSHOT};
use crate::history::{Action, Write};

/// The largest `tail`.
pub(crate) const TAIL_MAX: u64 = 100_000;

/// The response to an invalid request. If a request has several mistakes, they have one code, or a header precedes the body.
pub(super) fn rejection(call: &OwnCall) -> Option<Expected> {
    let code = error_code(call)?;
    // The response to HEAD has no body.
    Some(Expected::refused(
        400,
        if call.action == Action::Head { "" } else { code },
    ))
}

fn error_code(call: &OwnCall) -> Option<&'static str> {
    let options = &call.options;
    if let Some(malformed) = options.malformed {
        return Some(match malformed {
            Malformed::Tail | Malformed::Since | Malformed::Envelope => "bad_query",
            Malformed::Before => "bad_offset",
            Malformed::Incarnation | Malformed::Mode | Malformed::Create | Malformed::Start | Malformed::Idle => {
                "bad_header"
            }
            Malformed::Retention => "bad_retention",
        });
    }
    match (options.operation, &call.action) {
        (Some(Operation::SetRetention { age_s, bytes }), _) => {
            ((age_s, bytes) == (Limit::Keep, Limit::Keep)).then_some("bad_retention")
        }
        (None, Action::Read { from, live, .. }) if from == SNAPSHOT && live.is_some() => Some("bad_live"),
        (None, Action::Read { from, live, .. }) => {
            let is_misplaced = |before| live.is_some() || from.parse().is_ok_and(|offset: u64| before < offset);
            let is_out_of_range = |count| !(1..=TAIL_MAX).contains(&count);
            (options.before.is_some_and(is_misplaced) || options.tail.is_some_and(is_out_of_range))
                .then_some("bad_query")
        }
        (None, Action::Create(new)) => {
            let content_type = &new.write.content_type;
            let is_json = has_json_suffix(content_type) || Kind::of(content_type) == Kind::Json;
            let starts_fork = options.start.is_some() && new.source.is_some();
            (options.json_mode && !is_json || starts_fork || has_conflict(call, &new.write, true))
                .then_some("bad_header")
        }
        (None, Action::Append(write)) => {
            let (creates, has_body) = (options.create.is_some(), !write.sent.is_empty());
            let has_precondition = call.if_match.is_some() || options.incarnation.is_some();
            if creates && has_precondition || options.start.is_some() || has_conflict(call, write, creates) {
                return Some("bad_header");
            }
            match has_body {
                true => options.omits_type.then_some("missing_content_type"),
                false => (!write.close && !options.claim && !options.keep_alive).then_some("empty_body"),
            }
        }
        (None, Action::Delete) if options.discard => {
            (options.incarnation.is_none() || call.if_match.is_some()).then_some("bad_header")
        }
        _ => None,
    }
}

/// Whether a PUT or POST has a header without another that it requires, or with one that it excludes.
fn has_conflict(call: &OwnCall, write: &Write, may_create: bool) -> bool {
    let options = &call.options;
    let is_bare = !may_create && !write.close && write.sent.is_empty();
    let is_unconditional = write.producer.is_none() && write.seq.is_none() && call.if_match.is_none();
    let requirements = [
        (options.claim, is_bare && write.seq.is_some()),
        (options.keep_alive, is_bare && is_unconditional),
        (options.close_reason.is_some(), write.close),
        (options.idle_s.is_some(), may_create),
        (options.transient, write.producer.is_some()),
        (options.retry_age_s.is_some(), options.transient),
        (options.snapshot_lost, options.start.is_some()),
    ];
    requirements.contains(&(true, false))
}
