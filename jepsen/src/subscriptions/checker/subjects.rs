//! Groups events by what they concern.

use std::collections::BTreeMap;

use crate::subscriptions::history::Event;

/// The events of each stream and subscription. Their names are distinct.
pub(super) fn by_subject<'a>(events: impl IntoIterator<Item = &'a Event>) -> BTreeMap<&'a str, Vec<&'a Event>> {
    let mut subjects: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in events {
        subjects.entry(event.subject.as_str()).or_default().push(event);
    }
    subjects
}
