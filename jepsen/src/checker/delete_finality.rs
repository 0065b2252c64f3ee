//! A recreated stream never returns records of a deleted incarnation.
//!
//! If every attempt at a record had ended before a delete began, no read that began after the delete may return the record. Local reads
//! are left out, because their node may lag behind.

use rustc_hash::FxHashMap;

use crate::history::{Answer, Ending, Event, History};
use crate::record::Tag;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("delete-finality", check);

fn check(history: &History) -> Verdict {
    for part in history.by_stream() {
        let stream = part.stream;
        let deletes: Vec<&Event> = part
            .calls()
            .filter(|event| event.ending == Ending::Done(Answer::Deleted))
            .collect();
        if deletes.is_empty() {
            continue;
        }
        // When the last attempt at each record had ended.
        let mut settled: FxHashMap<Tag, (u64, u32)> = FxHashMap::default();
        for event in part.calls() {
            if let Some(tag) = event.tag() {
                let known = settled.entry(tag).or_insert((0, event.id));
                *known = (*known).max((event.settled_order(), event.id));
            }
        }
        for (event, _, seen) in part.reads().filter(|(_, read, _)| !read.local) {
            // Of the deletes before this read the last one is the strictest.
            let before = deletes.iter().filter(|delete| delete.precedes(event));
            let Some(delete) = before.max_by_key(|delete| delete.invoked.order) else {
                continue;
            };
            let is_deleted = |tag: &&Tag| settled.get(tag).is_some_and(|(end, _)| *end < delete.invoked.order);
            if let Some(tag) = seen.tags.iter().find(is_deleted) {
                let because =
                    format!("{stream}: read {event} returned record {tag}, which request {delete} had deleted");
                return PROPERTY.violated(because, [settled[tag].1, delete.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::new_log;

    #[test]
    fn a_recreated_stream_is_empty() {
        let mut run = new_log();
        run.stored(1).reads(&[1]).delete().create().stored(2);
        run.reads_locally(&[1]).reads(&[2]).satisfies(check);
        run.reads(&[1, 2]).violates(check);
    }

    #[test]
    fn an_append_of_unknown_outcome_may_be_stored_in_the_recreated_stream() {
        new_log().unknown(1).delete().create().reads(&[1]).satisfies(check);
    }
}
