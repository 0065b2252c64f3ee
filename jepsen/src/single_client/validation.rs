//! Requests that are rejected with 400, whatever the state of the stream.

use super::expected::Expected;
use super::{Kind, has_json_suffix};
use crate::history::Action;
use crate::history::extensions::{Call, Limit, Malformed, Operation, SNAPSHOT};

/// The largest `tail`.
pub(crate) const TAIL_MAX: u64 = 100_000;

/// The response to an invalid request. Clients make at most one mistake in a request, so the order of the checks does not matter.
pub(super) fn rejection(call: &Call) -> Option<Expected> {
    let code = error_code(call)?;
    // The response to HEAD has no body.
    Some(Expected::refused(
        400,
        if call.action == Action::Head { "" } else { code },
    ))
}

fn error_code(call: &Call) -> Option<&'static str> {
    let options = &call.options;
    if let Some(malformed) = options.malformed {
        return Some(match malformed {
            Malformed::Tail | Malformed::Since | Malformed::Envelope | Malformed::Offsets => "bad_query",
            Malformed::Before => "bad_offset",
            Malformed::Incarnation | Malformed::Mode | Malformed::Create => "bad_header",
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
            (options.json_mode && !is_json).then_some("bad_header")
        }
        (None, Action::Append(_)) => {
            let has_precondition = call.if_match.is_some() || options.incarnation.is_some();
            (options.create.is_some() && has_precondition).then_some("bad_header")
        }
        _ => None,
    }
}
