//! A page of a bucket's listing contains every stream that existed throughout the call and none that didn't exist at any time of it: in
//! order, each once, no more than the limit, without a gap at its end. A count lies between the two.
//!
//! A server may ask its groups one after the other, so a stream that was created or deleted meanwhile may be listed or not.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::history::{Answer, BucketAnswer, BucketOp, Ending, Event, History, Op};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("listing-consistency", check);

/// The creates and deletes of each stream, by its path.
type Changes<'a> = BTreeMap<&'a str, Vec<&'a Event>>;

fn check(history: &History) -> Verdict {
    let mut changes = Changes::new();
    for event in &history.events {
        if matches!(event.op, Op::Create(_) | Op::Delete) {
            changes.entry(&event.stream).or_default().push(event);
        }
    }
    for event in &history.events {
        if let (Op::Bucket(op), Ending::Done(Answer::Bucket(answer))) = (&event.op, &event.ending)
            && let Some(wrong) = contradicts(op, answer, || presences(&changes, event))
        {
            let because = format!("{}: the response to request {event} {wrong}", event.stream);
            return PROPERTY.violated(because, [event.id]);
        }
    }
    Verdict::Holds
}

/// How a page or a count contradicts its request, or the creates and deletes.
fn contradicts<'a>(
    op: &BucketOp,
    answer: &BucketAnswer,
    presences: impl Fn() -> BTreeMap<&'a str, Presence>,
) -> Option<String> {
    if let (BucketOp::Count, BucketAnswer::Count(count)) = (op, answer) {
        return miscounted(&presences(), *count);
    }
    let (BucketOp::List { prefix, after, limit }, BucketAnswer::Listed { names, next, has_more }) = (op, answer) else {
        return None;
    };
    if next.as_ref() != names.last() {
        return Some("has a cursor that differs from its last entry".into());
    }
    if names.len() > *limit {
        return Some(format!("lists {} streams, but the limit is {limit}", names.len()));
    }
    if !names.is_sorted_by(|one, next| one < next) {
        return Some(format!("is unsorted or has duplicates: {names:?}"));
    }
    let matches = |name: &str| name.starts_with(prefix) && name > after.as_str();
    if let Some(name) = names.iter().find(|name| !matches(name)) {
        return Some(format!("lists {name}, which does not match `prefix` and `after`"));
    }
    // If there is another page, this one covers the streams up to its last name.
    let within = |name: &str| !has_more || names.last().is_some_and(|last| name <= last.as_str());
    let presences = presences();
    for (&name, presence) in &presences {
        let listed = names.iter().any(|listed| listed == name);
        match presence {
            Presence::Present if !listed && matches(name) && within(name) => {
                return Some(format!("omits {name}, which existed throughout the request"));
            }
            Presence::Absent if listed => return Some(format!("lists {name}, which did not exist")),
            _ => {}
        }
    }
    let unknown = names.iter().find(|name| !presences.contains_key(name.as_str()));
    unknown.map(|name| format!("lists {name}, which was never created"))
}

fn miscounted(presences: &BTreeMap<&str, Presence>, count: u64) -> Option<String> {
    let least = presences.values().filter(|one| **one == Presence::Present).count() as u64;
    let most = presences.values().filter(|one| **one != Presence::Absent).count() as u64;
    (!(least..=most).contains(&count))
        .then(|| format!("counts {count} streams, but between {least} and {most} existed"))
}

/// Whether a stream existed during a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Present,
    Absent,
    Unknown,
}

/// Whether each stream of the bucket existed during this call.
fn presences<'a>(changes: &Changes<'a>, event: &Event) -> BTreeMap<&'a str, Presence> {
    let within = format!("{}/", event.stream);
    let from = (Bound::Included(&*within), Bound::Unbounded);
    changes
        .range::<str, _>(from)
        .map_while(|(path, changes)| Some((path.strip_prefix(&*within)?, presence(changes, event))))
        .collect()
}

fn presence(changes: &[&Event], call: &Event) -> Presence {
    let is_relevant = |event: &&Event| !event.is_refused() && event.invoked.order < call.returned_order();
    let relevant = changes.iter().copied().filter(is_relevant);
    let (creates, deletes): (Vec<&Event>, Vec<&Event>) = relevant.partition(|event| event.create().is_some());
    // Done before the call, while every opposite change had settled before it began.
    let is_final = |change: &&Event, opposite: &[&Event]| {
        let is_after = |other: &&Event| other.settled_order() < change.invoked.order;
        change.is_done() && change.precedes(call) && opposite.iter().all(is_after)
    };
    if creates.iter().any(|create| is_final(create, &deletes)) {
        Presence::Present
    } else if creates.is_empty() || deletes.iter().any(|delete| is_final(delete, &creates)) {
        Presence::Absent
    } else {
        Presence::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::bucket_history_builder::{bucket_with, counted};
    use crate::checker::history_builder::{DELETED, HistoryBuilder, created, unknown};

    fn three() -> HistoryBuilder {
        bucket_with(&["a", "b", "c"])
    }

    fn list(prefix: &str, after: &str, limit: usize) -> BucketOp {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        BucketOp::List { prefix, after, limit }
    }

    fn listed(names: &[&str], has_more: bool) -> Ending {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let next = names.last().cloned();
        Ending::Done(Answer::Bucket(BucketAnswer::Listed { names, next, has_more }))
    }

    impl HistoryBuilder {
        fn lists(&mut self, names: &[&str]) -> &mut Self {
            let id = self.begin_bucket(list("", "", 10));
            self.end(id, listed(names, false))
        }
    }

    #[test]
    fn a_page_is_checked_by_the_streams_that_existed_throughout() {
        type Listing<'a> = (&'a str, &'a str, usize, &'a [&'a str], bool);
        let table: [(Listing<'_>, bool); 14] = [
            (("", "", 10, &["a", "b", "c"], false), true),
            (("", "", 2, &["a", "b"], true), true),
            (("", "b", 2, &["c"], false), true),
            (("b", "", 2, &["b"], false), true),
            (("x", "", 2, &[], false), true),
            // A stream is missing in the middle, at the border, at the end.
            (("", "", 10, &["a", "c"], false), false),
            (("", "", 2, &["a", "c"], true), false),
            (("", "", 2, &["a", "b"], false), false),
            // Another page is announced, but there is no cursor.
            (("", "a", 2, &[], false), false),
            // Too many, out of order, repeated, not matching, never created.
            (("", "", 2, &["a", "b", "c"], false), false),
            (("", "", 10, &["b", "a", "c"], false), false),
            (("", "", 10, &["a", "a", "b", "c"], false), false),
            (("", "a", 10, &["a", "b", "c"], false), false),
            (("", "", 10, &["a", "b", "c", "d"], false), false),
        ];
        for ((prefix, after, limit, names, more), is_valid) in table {
            let mut run = three();
            let id = run.begin_bucket(list(prefix, after, limit));
            run.end(id, listed(names, more)).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_deleted_stream_is_not_listed() {
        let mut run = three();
        run.delete_in("b", DELETED).lists(&["a", "c"]).look(counted(2));
        run.satisfies(check).lists(&["a", "b", "c"]).violates(check);
    }

    #[test]
    fn a_stream_that_changes_meanwhile_may_be_listed_or_not() {
        for names in [&["a", "b", "c"][..], &["a", "c"]] {
            let mut run = three();
            let id = run.begin_bucket(list("", "", 10));
            run.delete_in("b", DELETED);
            run.end(id, listed(names, false)).satisfies(check);
            three().delete_in("b", unknown()).lists(names).satisfies(check);
        }
    }

    /// A delete of unknown outcome took effect after the stream had been created again (`swarm` seed 2001506).
    #[test]
    fn a_change_of_unknown_outcome_may_take_effect_later() {
        for names in [&["a", "b", "c"][..], &["a", "c"]] {
            let (mut recreated, mut deleted) = (three(), three());
            recreated.delete_in("b", unknown());
            recreated.create_in("b", true, created(true, None));
            recreated.lists(names).satisfies(check);
            deleted.create_in("b", true, unknown()).delete_in("b", DELETED);
            deleted.lists(names).satisfies(check);
        }
    }

    #[test]
    fn a_count_lies_between_the_bounds() {
        for (count, is_valid) in [(1, false), (2, true), (3, true), (4, false)] {
            let mut run = three();
            run.delete_in("b", unknown()).look(counted(count));
            run.satisfies_if(check, is_valid);
        }
    }
}
