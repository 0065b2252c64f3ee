//! Every request of a model client gets the documented response, for any combination of stream options.
//!
//! The single-client model in `src/single_client/` predicts the responses.

use std::collections::BTreeMap;

use crate::history::{Event, History};
use crate::single_client::{Moment, PREFIX, Span, Worlds};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("api-conformance", check);

fn check(history: &History) -> Verdict {
    let mut users: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in &history.events {
        let user = event
            .stream
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').next());
        users.entry(user.unwrap_or_default()).or_default().push(event);
    }
    for events in users.into_values() {
        let mut worlds = Worlds::new();
        for event in events {
            let Some(call) = event.of_sole_user() else { continue };
            let began_ns = event.invoked.ns;
            let moment = Moment {
                event: event.id,
                span: Span {
                    began_ns,
                    ended_ns: event.returned.map_or(began_ns, |returned| returned.ns),
                },
                clocks: history,
            };
            if let Err(why) = worlds.observe(&event.stream, call, &event.ending, &moment) {
                return PROPERTY.broken(format!("{}: request {event} ({call}): {why}", event.stream), [event.id]);
            }
        }
    }
    Verdict::Holds
}
