//! Every rejection has a reason.
//!
//! The models judge the rejections that depend on the state of a stream. This property covers the others, which they ignore.

use crate::history::{Ending, Event, History, Op, Refusal, node_name};
use crate::verdict::Verdict;

/// The name of the property.
pub const NAME: &str = "no-needless-rejection";

/// Checks a history in which no acknowledged write was lost.
#[must_use]
pub fn check(history: &History) -> Verdict {
    let needless = history.events.iter().find_map(|event| match &event.ending {
        Ending::Refused(refusal) if !has_reason(event, refusal, history) => Some((event, refusal)),
        _ => None,
    });
    let Some((event, refusal)) = needless else {
        return Verdict::Holds;
    };
    let (stream, client, node) = (&event.stream, event.client, node_name(event.node));
    let because =
        format!("{stream}: request {event} from client {client} to {node} was rejected without a reason: {refusal}");
    Verdict::violated(NAME, because, [event.id])
}

fn has_reason(event: &Event, refusal: &Refusal, history: &History) -> bool {
    let earlier = || {
        let of_stream = history.events.iter().filter(|other| other.stream == event.stream);
        of_stream.take_while(|other| other.invoked.order < event.returned_order())
    };
    match (refusal, &event.op) {
        // The forkers have a history of their own.
        (Refusal::Buried, _) => false,
        (Refusal::Gone { .. }, Op::Read(_) | Op::Publish(_) | Op::Trim { .. }) => earlier().any(may_delete_data),
        (Refusal::Gone { .. }, _) => false,
        (Refusal::Other { code, .. }, Op::Publish(_)) if code == "stream_recreated" => earlier().any(|other| {
            matches!(other.op, Op::Delete) && other.returned_order() > event.invoked.order || is_unknown_deletion(other)
        }),
        (Refusal::Other { code, .. }, Op::Newest) if code == "replaced_meanwhile" => {
            earlier().any(|other| matches!(other.op, Op::Publish(_) | Op::Trim { .. } | Op::Delete))
        }
        // `snapshot-consistency` judges these.
        (Refusal::Other { status, code }, Op::Publish(_) | Op::Trim { .. }) => {
            *status == 400 || *status == 409 && code.contains("snapshot")
        }
        // An offset of an earlier incarnation may point into a message.
        (Refusal::Other { status: 400, .. }, Op::Read(_)) => !history.stream(&event.stream).lives_once,
        (Refusal::Other { .. }, _) => false,
        _ => true,
    }
}

fn is_unknown_deletion(event: &Event) -> bool {
    matches!((&event.op, &event.ending), (Op::Delete, Ending::Unknown(_)))
}

/// Whether a request may lead to the deletion of old records. A stream in a bucket may inherit a retention policy.
fn may_delete_data(event: &Event) -> bool {
    match &event.op {
        Op::Create(create) => create.keeps.is_some() || event.stream.contains('/'),
        op => matches!(op, Op::Publish(_) | Op::Trim { .. }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::new_log;

    #[test]
    fn a_read_of_a_stream_that_keeps_its_data_is_not_rejected() {
        let other = |status| Refusal::Other {
            status,
            code: "any".into(),
        };
        for (refusal, is_trimmed, is_valid) in [
            (Refusal::NotFound, false, true),
            (Refusal::Gone { earliest: None }, false, false),
            (Refusal::Gone { earliest: None }, true, true),
            (Refusal::Buried, false, false),
            (other(429), false, false),
            (other(400), false, false),
        ] {
            let mut run = new_log();
            run.stored(1);
            if is_trimmed {
                let _in_flight = run.begin(Op::Trim { offset: "1".into() });
            }
            run.read_ends(Ending::Refused(refusal)).satisfies_if(check, is_valid);
        }
    }
}
