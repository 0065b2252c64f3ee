//! A fork inherits only records that were written before it was created.
//!
//! This also holds when all nodes lose data: the source may then return without its last records and get others in their place, but the
//! fork must not show these. Where no data is lost, [`fork_isolation`](super::fork_isolation) says more.

use std::collections::BTreeMap;

use crate::history::{Event, History, Op};
use crate::record::Tag;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("fork-prefix-integrity", check);

fn check(history: &History) -> Verdict {
    let (mut written, mut forked) = (BTreeMap::<Tag, &Event>::new(), BTreeMap::<Tag, &Event>::new());
    for event in &history.forks {
        match &event.op {
            Op::Create(create) => written.extend(create.tag.map(|tag| (tag, event))),
            Op::Append(append) => written.extend(append.tags().map(|tag| (tag, event))),
            Op::Fork(fork) => {
                written.insert(fork.tag, event);
                if event.is_done() {
                    forked.insert(fork.tag, event);
                }
            }
            _ => {}
        }
    }
    for event in &history.forks {
        let Some((_, seen)) = event.seen() else { continue };
        let mut newest: Option<&Event> = None;
        for tag in &seen.tags {
            if let (Some(fork), Some(newest)) = (forked.get(tag), newest)
                && fork.returned_order() < newest.invoked.order
            {
                let (stream, source) = (&event.stream, &newest.stream);
                let because = format!(
                    "{stream}: read {event} shows that the fork created by request {fork} (first record {tag}) \
                     inherited data from the later request {newest} to {source}"
                );
                return PROPERTY.violated(because, []);
            }
            let both = newest.into_iter().chain(written.get(tag).copied());
            newest = both.max_by_key(|event| event.invoked.order);
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, created, fork_of, unknown};
    use crate::history::Ending;

    /// `a` begins with 1 and gets 2, is forked as `b`, which begins with 10, and gets 3. The next call goes to `b`.
    fn forked(ending: Ending) -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.of_forks().create_as("a", 1).stored(2);
        run.on("b").call(Op::Fork(fork_of("a", None, 10)), ending);
        run.on("a").stored(3).on("b");
        run
    }

    #[test]
    fn a_fork_has_the_source_as_it_was_or_less_but_no_later_records() {
        for read in [&[1, 2, 10][..], &[10], &[2, 10], &[1, 10], &[]] {
            forked(created(true, None)).reads(read).satisfies(check);
        }
        for read in [&[1, 3, 10][..], &[3, 10], &[3, 2, 10]] {
            forked(created(true, None)).reads(read).violates(check);
        }
    }

    #[test]
    fn a_fork_of_unknown_outcome_may_have_been_created_later() {
        forked(unknown()).reads(&[1, 2, 3, 10]).satisfies(check);
    }
}
