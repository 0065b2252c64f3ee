//! Evidence from reads, collected before the search: the position of each record, and the earliest time of a write without an answer.
//!
//! A record that was read is only tried at its position, and behind a content that was read on only the record that follows. A write
//! without an answer that is missing from a read of the whole stream took effect after that read, if at all; otherwise each such write
//! would double the number of states to visit.

use rustc_hash::FxHashMap;

use crate::history::StreamHistory;
use crate::model::{Call, Calls, StreamState};
use crate::record::{Content, Tag};

/// What reads show of the order of records.
#[derive(Debug, Default)]
pub(crate) struct ReadEvidence {
    before: FxHashMap<Tag, Content>,
    next: FxHashMap<Content, Tag>,
    lives_once: bool,
    /// The reads that returned the whole stream, in the order of their beginnings.
    wholes: Vec<WholeRead>,
}

/// A read that reached the tail, in a session that began at the start of the stream.
#[derive(Clone, Copy, Debug)]
struct WholeRead {
    invoked: u64,
    records: u64,
    closed: bool,
}

impl ReadEvidence {
    /// Collects the evidence of one stream.
    pub(crate) fn of(part: &StreamHistory<'_>) -> Self {
        let lives_once = part.lives_once;
        let mut known = Self {
            lives_once,
            ..Self::default()
        };
        for (event, read, seen) in part.reads() {
            // Local reads are not part of the search, so they must not steer it.
            let counts = !read.local && (lives_once || read.begins());
            let Some(mut content) = read.before.filter(|_| counts) else {
                continue;
            };
            for tag in &seen.tags {
                known.before.entry(*tag).or_insert(content);
                known.next.entry(content).or_insert(*tag);
                content = content.then(*tag);
            }
            let whole = seen
                .after
                .filter(|_| seen.up_to_date && !seen.inside_a_record && seen.garbage.is_none());
            known.wholes.extend(whole.map(|after| WholeRead {
                invoked: event.invoked.order,
                records: after.count,
                closed: seen.closed,
            }));
        }
        known.wholes.sort_by_key(|whole| whole.invoked);
        known
    }

    /// Sets for each write without an answer the earliest time at which it can have taken effect. This changes no verdict, because no
    /// valid order has it before that time.
    pub(crate) fn narrow(&self, calls: &mut Calls) {
        if !self.lives_once {
            return;
        }
        for call in calls.calls.iter_mut().filter(|call| call.unknown()) {
            let place = |tag: Tag| self.before.get(&tag).map(|before| before.count);
            let lies_at = call.appends().map(place);
            let not_yet = |whole: &&WholeRead| {
                let unread = lies_at.is_some_and(|at| at.is_none_or(|at| whole.records <= at));
                unread || (call.closes() && !whole.closed)
            };
            if let Some(last) = self.wholes.iter().rfind(not_yet) {
                call.invoked = call.invoked.max(last.invoked);
            }
        }
        calls.calls.sort_by_key(|call| call.invoked);
    }

    /// Whether the record may come next in this state.
    pub(crate) fn allows(&self, state: &StreamState, call: &Call) -> bool {
        let Some(tag) = call.appends() else { return true };
        match self.before.get(&tag) {
            Some(before) => *before == state.content,
            // The empty content is not one position if the stream may have been created several times.
            None if !self.lives_once && state.content == Content::default() => true,
            None => !self.next.contains_key(&state.content),
        }
    }

    /// Whether the record was read.
    pub(crate) fn was_read(&self, call: &Call) -> bool {
        call.appends().is_some_and(|tag| self.before.contains_key(&tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, closing, new_log, unknown};

    /// Asserts that after narrowing the only call of unknown outcome begins with this event.
    #[track_caller]
    fn assert_begins_with(event: usize, run: &HistoryBuilder) {
        let history = run.history();
        let part = history.by_stream().pop().expect("one stream");
        let mut calls = Calls::of(&part, true);
        ReadEvidence::of(&part).narrow(&mut calls);
        assert!(calls.calls.is_sorted_by_key(|call| call.invoked));
        let unknown = calls.calls.iter().filter(|call| call.unknown());
        let begins: Vec<u64> = unknown.map(|call| call.invoked).collect();
        assert_eq!(begins, [history.events[event].invoked.order]);
    }

    #[test]
    fn a_write_or_a_close_took_effect_after_the_last_whole_read_without_it() {
        assert_begins_with(4, new_log().unknown(1).reads(&[]).stored(2).reads(&[2]));
        assert_begins_with(2, new_log().unknown(1).reads(&[]).stored(2).reads(&[2, 1]));
        assert_begins_with(2, new_log().appends(closing(), unknown()).reads(&[]));
    }

    #[test]
    fn reads_of_a_recreated_stream_are_no_evidence() {
        assert_begins_with(1, new_log().unknown(1).reads(&[]).delete());
    }
}
