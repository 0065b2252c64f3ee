//! Appends to a log and reads of it are linearizable, checked in one pass.
//!
//! The longest read gives the order of the records, so no search is needed. Every read must return a prefix of it. And the sequence of
//! records, with each read right after the last record that it returned, must be consistent with real time: no call in it ended before an
//! earlier one began. An acknowledged record that no read returned comes after all others.
//!
//! Where [`linear`](crate::linear) applies, too, both must agree, which a property test ensures. This check is fast for histories of any
//! size, and its descriptions are simpler.

use rustc_hash::FxHashMap;

use super::sessions::sessions;
use crate::history::{Event, History, StreamHistory};
use crate::record::{Content, Tag};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("log-order", check);

fn check(history: &History) -> Verdict {
    let streams = history.by_stream();
    Verdict::first_failure(streams.iter().filter(|part| part.lives_once).map(check_log))
}

/// Checks one stream that was created once.
#[must_use]
pub fn check_log(part: &StreamHistory<'_>) -> Verdict {
    let stream = part.stream;
    let sessions = sessions(part);
    let whole = sessions.iter().filter(|session| !session.local);
    let order: Vec<Tag> = whole
        .max_by_key(|session| session.tags.len())
        .map(|session| session.tags.iter().map(|(tag, _)| *tag).collect())
        .unwrap_or_default();
    let mut contents = vec![Content::default()];
    for tag in &order {
        contents.push(contents[contents.len() - 1].then(*tag));
    }

    // Reads to the tail, by the number of records that they returned.
    let mut reads: Vec<Vec<&Event>> = vec![Vec::new(); order.len() + 1];
    for (event, read, seen) in part.reads() {
        let Some(content) = seen.after.filter(|_| !read.local && seen.up_to_date) else {
            continue;
        };
        if contents.get(content.count as usize) != Some(&content) {
            let because = format!("{stream}: read {event} is not a prefix of the longest read");
            return PROPERTY.violated(because, [event.id]);
        }
        reads[content.count as usize].push(event);
    }

    let mut sequence = Sequence { stream, latest: None };
    let mut unread = writers(part);
    for (place, reads) in reads.iter().enumerate() {
        if let Some(tag) = place.checked_sub(1).map(|before| order[before]) {
            let Some(writer) = unread.remove(&tag) else {
                let because = format!("{stream}: record {tag} was never written, or is stored twice");
                return PROPERTY.violated(because, reads.iter().map(|event| event.id).collect::<Vec<_>>());
            };
            if let Err(broken) = sequence.push(&[writer]) {
                return broken;
            }
        }
        if let Err(broken) = sequence.push(reads) {
            return broken;
        }
    }
    // Unread records can always be ordered among themselves.
    let mut unread: Vec<&Event> = unread.into_values().filter(|writer| !writer.uncertain()).collect();
    unread.sort_by_key(|writer| writer.id);
    sequence.push(&unread).err().unwrap_or(Verdict::Holds)
}

/// The call that stored each record: the one that was acknowledged, or else the first attempt.
fn writers<'a>(part: &StreamHistory<'a>) -> FxHashMap<Tag, &'a Event> {
    let mut writers = FxHashMap::default();
    for event in part.calls() {
        let Some(tag) = event.tag() else { continue };
        if event.stored() {
            writers.insert(tag, event);
        } else if event.uncertain() {
            writers.entry(tag).or_insert(event);
        }
    }
    writers
}

/// The sequence so far, represented by the call in it that began last.
struct Sequence<'a> {
    stream: &'a str,
    latest: Option<&'a Event>,
}

impl<'a> Sequence<'a> {
    /// Adds calls that may come in any order among themselves.
    fn push(&mut self, events: &[&'a Event]) -> Result<(), Verdict> {
        if let Some(latest) = self.latest
            && let Some(event) = events.iter().find(|event| event.settled_order() < latest.invoked.order)
        {
            let stream = self.stream;
            let because = format!(
                "{stream}: the log orders request {latest} before {event}, which completed before {latest} started"
            );
            return Err(PROPERTY.violated(because, [latest.id, event.id]));
        }
        let all = self.latest.into_iter().chain(events.iter().copied());
        self.latest = all.max_by_key(|event| event.invoked.order);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{appended, new_log, offset, returned, stored_at, tag, unknown};
    use crate::history::{Answer, Ending, Op, Stored};
    use crate::linear;
    use proptest::prelude::*;

    #[test]
    fn only_overlapping_appends_may_be_in_either_order() {
        for order in [[1, 2], [2, 1]] {
            let mut run = new_log();
            let (one, two) = (run.begin_append(1), run.begin_append(2));
            run.end(one, stored_at(1)).end(two, stored_at(2));
            run.reads(&order).satisfies(check);
        }
        new_log().stored(1).stored(2).reads(&[2, 1]).violates(check);
    }

    #[test]
    fn a_stale_read_is_found_even_if_no_other_returns_the_record() {
        new_log().stored_up_to(2).reads(&[1]).reads(&[1, 2]).violates(check);
        new_log().stored(1).reads(&[]).violates(check);
    }

    #[test]
    fn reads_that_shrink_or_disagree_are_found() {
        let mut run = new_log();
        let append = run.begin_append(1);
        run.reads(&[1]).reads(&[]).end(append, stored_at(1)).violates(check);
        let mut run = new_log();
        run.unknown(1).unknown(2).reads(&[1]).reads(&[2, 1]).violates(check);
    }

    /// A valid history of appends and reads: every call takes effect between its beginning and its end. `choices` determine for each step
    /// which call begins, takes effect or ends.
    fn valid_history(choices: &[(u8, u8)]) -> History {
        let mut run = new_log();
        let mut log: Vec<u32> = Vec::new();
        // Open calls: event, the number that it appends (0: a read), and the content when it took effect.
        let mut open: Vec<(u32, u32, Option<Vec<u32>>)> = Vec::new();
        let mut numbers = 0;
        for (what, which) in choices {
            let pick = *which as usize % open.len().max(1);
            match what % 4 {
                0 if open.len() < 5 => {
                    numbers += 1;
                    open.push((run.begin_append(numbers), numbers, None));
                }
                1 if open.len() < 5 => open.push((run.begin_read(), 0, None)),
                2 if pick < open.len() && open[pick].2.is_none() => {
                    log.extend(Some(open[pick].1).filter(|number| *number > 0));
                    open[pick].2 = Some(log.clone());
                }
                3 if pick < open.len() => {
                    let (event, number, saw) = open.swap_remove(pick);
                    let ending = match (number, saw) {
                        (_, None) => unknown(),
                        (0, Some(saw)) => returned(&saw),
                        (_, Some(_)) if which % 5 == 0 => unknown(),
                        (..) => appended(Stored::Now, None),
                    };
                    run.end(event, ending);
                }
                _ => {}
            }
        }
        run.reads(&log);
        run.history()
    }

    /// Falsifies one read or one ending.
    fn mutate(history: &mut History, kind: u8, which: usize, place: usize) {
        let count = history.events.len();
        let event = &mut history.events[which % count];
        if let (Op::Append(_), Ending::Unknown(_)) = (&event.op, &event.ending) {
            event.ending = appended(Stored::Now, None);
        }
        let Ending::Done(Answer::Read(seen)) = &mut event.ending else {
            return;
        };
        match kind % 4 {
            0 => drop(seen.tags.pop()),
            1 if !seen.tags.is_empty() => drop(seen.tags.remove(place % seen.tags.len())),
            2 if seen.tags.len() > 1 => {
                let last = seen.tags.len() - 1;
                seen.tags.swap(place % last, last);
            }
            _ => seen.tags.push(tag(1 + place as u32 % 8)),
        }
        seen.next = offset(seen.tags.len() as u64);
        seen.after = Some(seen.tags.iter().copied().collect());
    }

    fn both(history: &History) -> (Verdict, Verdict) {
        let slow = linear::check_stream(history, "log-0", linear::Budget::default());
        (check_log(&history.stream("log-0")), slow)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn valid_histories_hold_for_both_checkers(choices in prop::collection::vec(any::<(u8, u8)>(), 0..120)) {
            let history = valid_history(&choices);
            prop_assert_eq!(both(&history), (Verdict::Holds, Verdict::Holds));
        }

        #[test]
        fn on_falsified_histories_both_checkers_agree(
            choices in prop::collection::vec(any::<(u8, u8)>(), 0..80),
            damage in prop::collection::vec((any::<u8>(), any::<usize>(), any::<usize>()), 1..3),
        ) {
            let mut history = valid_history(&choices);
            for (kind, which, place) in damage {
                mutate(&mut history, kind, which, place);
            }
            let (quick, slow) = both(&history);
            prop_assert_eq!(quick.passes(), slow.passes(), "log: {:?}\nlinear: {:?}\n{}", quick, slow, history.to_json_lines());
        }
    }
}
