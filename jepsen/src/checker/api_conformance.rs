//! Every request of a model client gets the documented response, for any combination of stream options.
//!
//! The single-client model in `src/single_client/` predicts the responses.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::history::{Event, History};
use crate::single_client::{Moment, WORLDS_MAX, Worlds, owner};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("api-conformance", check);

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let mut users: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in &history.events {
        users
            .entry(owner(&event.stream).unwrap_or_default())
            .or_default()
            .push(event);
    }
    let mut verdict = Verdict::Holds;
    for events in users.into_values() {
        let mut worlds = Worlds::new();
        for event in events {
            let Some(call) = event.of_sole_user() else { continue };
            let moment = Moment::of(event, history);
            match worlds.observe(&event.stream, call, &event.ending, &moment) {
                Ok(None) => {}
                Ok(Some(exemption)) => context.exempt(exemption),
                Err(why) => {
                    return PROPERTY.broken(format!("{}: request {event} ({call}): {why}", event.stream), [event.id]);
                }
            }
            if worlds.is_inconclusive() {
                let stream = &event.stream;
                verdict = Verdict::unknown(format!(
                    "{stream}: more than {WORLDS_MAX} candidate states at request {event}"
                ));
                break;
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::HistoryBuilder;
    use crate::history::Ending;
    use crate::single_client::tests::{append, create_plain, read, shows, status};

    /// A read returns `body` after this many indeterminate appends.
    fn read_after(indeterminate: u8, body: &str) -> Verdict {
        let mut run = HistoryBuilder::new();
        run.own(create_plain(), status(201, 0));
        for letter in (b'a'..).take(indeterminate.into()) {
            let request = run.begin_own(append(&char::from(letter).to_string()));
            run.end(request, Ending::Unknown("timeout".into()));
        }
        check(&run.own(read(), shows(body.len() as u64, body)).history())
    }

    #[test]
    fn hundreds_of_candidate_states_are_checked() {
        assert_eq!(read_after(5, "edcba"), Verdict::Holds);
        assert!(matches!(read_after(5, "edcbb"), Verdict::Broken { .. }));
    }

    #[test]
    fn too_many_candidate_states_are_inconclusive() {
        assert!(matches!(read_after(12, "wrong"), Verdict::Unknown { .. }));
    }
}
