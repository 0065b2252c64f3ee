//! Every request of a model client gets the documented response, for any combination of stream options.
//!
//! The single-client model in `src/single_client/` predicts the responses.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::history::{Event, History};
use crate::single_client::{Moment, STABLE_NS, WORLDS_MAX, Worlds, owner};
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
    let recovery_ns = history.first_of_recovery().map(|first| first.invoked.ns);
    let mut verdict = Verdict::Holds;
    for events in users.into_values() {
        let mut worlds = Worlds::new();
        for event in events {
            let Some(call) = event.of_sole_user() else { continue };
            let mut moment = Moment::of(event, history);
            let from_ns = moment.span.began_ns.saturating_sub(STABLE_NS);
            moment.is_stable = context.is_stable(from_ns, moment.span.ended_ns, recovery_ns);
            match worlds.observe(&event.stream, call, &event.ending, &moment) {
                Ok(None) => {}
                Ok(Some(exemption)) => context.exempt(exemption),
                Err(why) => {
                    return PROPERTY.violated(format!("{}: request {event} ({call}): {why}", event.stream), [event.id]);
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
    use crate::checker::history_builder::{HistoryBuilder, unknown};
    use crate::exemption::Exemption;
    use crate::single_client::tests::{accepted, append, create_plain, numbered, read, shows, status};

    /// A read returns `body` after this many indeterminate appends.
    fn read_after(indeterminate: u8, body: &str) -> Verdict {
        let mut run = HistoryBuilder::new();
        run.own(create_plain(), status(201, 0));
        for letter in (b'a'..).take(indeterminate.into()) {
            run.own_ends(append(&char::from(letter).to_string()), unknown());
        }
        check(&run.own(read(), shows(body.len() as u64, body)).history())
    }

    #[test]
    fn hundreds_of_candidate_states_are_checked() {
        assert_eq!(read_after(5, "edcba"), Verdict::Holds);
        assert!(matches!(read_after(5, "edcbb"), Verdict::Violated { .. }));
    }

    #[test]
    fn a_new_append_may_be_reported_as_a_duplicate_only_after_a_fault_or_a_leader_change() {
        const S: u64 = 1_000_000_000;
        let mut run = HistoryBuilder::new();
        run.own(create_plain(), status(201, 0));
        run.pass(10_000).own(numbered(0), accepted(204, 1, 0));
        for (first_fault_s, leader_change_s, is_valid) in [(20, 0, false), (5, 0, true), (20, 10, true)] {
            let context = Context::default()
                .with_first_fault(first_fault_s * S)
                .with_leader_changes([leader_change_s * S]);
            assert_eq!(check_in(&run.history(), &context).passes(), is_valid);
            assert_eq!(context.exemptions().contains_key(&Exemption::RetriedAppend), is_valid);
        }
    }

    #[test]
    fn too_many_candidate_states_are_inconclusive() {
        assert!(matches!(read_after(12, "wrong"), Verdict::Unknown { .. }));
    }
}
