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

deprecated_names!(property);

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
                return PROPERTY.broken(because, []);
            }
            let both = newest.into_iter().chain(written.get(tag).copied());
            newest = both.max_by_key(|event| event.invoked.order);
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::checker::history_builder::{append, returned, stored_at, tag};
    use crate::client::BEGINNING;
    use crate::history::{Answer, Create, Ending, Fork, Read, Recorder};
    use crate::record::LEN_MIN;

    /// `a` begins with 1 and gets 2, is forked as `b`, which begins with 10, and gets 3. Then `b` is read.
    fn check_read(fork: Ending, read: &[u32]) -> Verdict {
        let recorder = Recorder::new(true).of_forks();
        let mut now_ns = 0;
        let mut call = |stream: &str, op: Op, ending: Ending| {
            now_ns += 1;
            let id = recorder.invoke(1, 0, &Arc::from(stream), op, now_ns);
            recorder.end(id, ending, now_ns);
        };
        let create = Create {
            tag: Some(tag(1)),
            len: LEN_MIN,
            ..Create::default()
        };
        call("a", Op::Create(create), done());
        call("a", Op::Append(append(2)), stored_at(0));
        let forked = Fork {
            source: "a".into(),
            offset: None,
            sub: 0,
            tag: tag(10),
            len: LEN_MIN,
        };
        call("b", Op::Fork(forked), fork);
        call("a", Op::Append(append(3)), stored_at(0));
        let reading = Read {
            from: BEGINNING.into(),
            session: 1,
            ..Read::default()
        };
        call("b", Op::Read(reading), returned(read));
        check(&recorder.history())
    }

    fn done() -> Ending {
        Ending::Done(Answer::Created {
            new: true,
            next: None,
            etag: None,
        })
    }

    #[test]
    fn the_source_as_it_was_or_less_is_valid() {
        for read in [&[1, 2, 10][..], &[10], &[2, 10], &[1, 10], &[]] {
            assert_eq!(check_read(done(), read), Verdict::Holds, "{read:?}");
        }
    }

    #[test]
    fn later_records_of_the_source_are_found() {
        for read in [&[1, 3, 10][..], &[3, 10], &[3, 2, 10]] {
            assert!(matches!(check_read(done(), read), Verdict::Broken { .. }), "{read:?}");
        }
    }

    #[test]
    fn a_fork_of_unknown_outcome_may_have_been_created_later() {
        let unknown = Ending::Unknown("deadline".into());
        assert_eq!(check_read(unknown, &[1, 2, 3, 10]), Verdict::Holds);
    }
}
