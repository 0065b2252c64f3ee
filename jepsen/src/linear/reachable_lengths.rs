//! Lengths that a stream can reach through writes of unknown outcome.
//!
//! An answer that contains an offset fixes how long the stream was before the call. That length must be the sum of some of the writes
//! that can still take effect before it. If no choice of them gives this sum, the search has taken a wrong branch earlier, and needn't
//! try the orders of dozens of such writes to see it.

use crate::model::{Call, Calls, StreamState};

/// Larger differences are not checked: that would take longer than the search.
const DIFFERENCE_MAX: u64 = 1 << 22;

/// The sums that are possible, as a bit set.
#[derive(Debug, Default)]
pub(crate) struct ReachableLengths {
    sums: Vec<u64>,
}

impl ReachableLengths {
    /// Whether the stream can get from `state` to one in which `due` is valid, by some of the calls in `between`, each taken once.
    /// "No" is certain, "yes" is not. The second value is the number of memory words written, which is the cost.
    pub(crate) fn may_reach<'a>(
        &mut self,
        calls: &Calls,
        state: &StreamState,
        due: &Call,
        between: impl Iterator<Item = &'a Call> + Clone,
    ) -> (bool, usize) {
        let Some(tail) = calls.tail_before(due) else {
            return (true, 0);
        };
        let Some(begins) = calls.tails_begun_with(state, between.clone()) else {
            return (true, 0);
        };
        // The bit set begins at the shortest possible beginning: most of a long stream lies before it.
        let Some(least) = begins.clone().min().filter(|least| *least <= tail) else {
            return (false, 0);
        };
        let missing = tail - least;
        if missing > DIFFERENCE_MAX {
            return (true, 0);
        }
        self.sums.clear();
        self.sums.resize(missing as usize / 64 + 1, 0);
        for begin in begins.filter(|begin| *begin <= tail).map(|begin| begin - least) {
            self.sums[begin as usize / 64] |= 1 << (begin % 64);
        }
        let mut written = self.sums.len();
        for len in between
            .filter_map(Call::grows_by)
            .filter(|len| (1..=missing).contains(len))
        {
            self.add(len as usize);
            written += self.sums.len();
        }
        (self.sums[missing as usize / 64] >> (missing % 64) & 1 == 1, written)
    }

    /// Makes every sum possible that is greater by `len` than one that was. From the top down, so that `len` is added once.
    fn add(&mut self, len: usize) {
        let (words, bits) = (len / 64, len % 64);
        for at in (words..self.sums.len()).rev() {
            let mut moved = self.sums[at - words] << bits;
            if bits > 0 && at > words {
                moved |= self.sums[at - words - 1] >> (64 - bits);
            }
            self.sums[at] |= moved;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{append, head, new_log, unknown};
    use crate::history::{Append, Create, Op};
    use crate::model::Effect;

    /// An empty stream, appends of these lengths without an answer, and a HEAD that reports `bytes`.
    fn reaches(lens: &[u32], bytes: u64, deletes: bool) -> bool {
        let mut run = new_log();
        for len in lens {
            run.call(Op::Append(Append { len: *len, ..append(9) }), unknown());
        }
        if deletes {
            let create = Create {
                len: 1000,
                ..Create::default()
            };
            run.call(Op::Delete, unknown()).call(Op::Create(create), unknown());
        }
        let history = run.call(Op::Head, head(format!("{bytes:020}"), false)).history();
        let calls = Calls::of(&history.by_stream()[0], true);
        let [create, between @ .., due] = &calls.calls[..] else {
            panic!("there are at least two");
        };
        let Some(Effect::To(empty)) = calls.step(&StreamState::default(), create) else {
            panic!("it is created");
        };
        ReachableLengths::default()
            .may_reach(&calls, &empty, due, between.iter())
            .0
    }

    #[test]
    fn a_length_is_reached_by_some_of_the_writes_each_once() {
        for (lens, bytes, can) in [
            (&[3, 5, 70][..], 0, true),
            (&[3, 5, 70], 8, true),
            (&[3, 5, 70], 73, true),
            (&[3, 5, 70], 78, true),
            (&[3, 5, 70], 6, false),
            (&[3, 5, 70], 76, false),
            (&[64, 128], 192, true),
            (&[64, 128], 256, false),
        ] {
            assert_eq!(reaches(lens, bytes, false), can, "{bytes} of {lens:?}");
        }
    }

    #[test]
    fn a_stream_created_again_begins_with_the_body_of_the_create() {
        assert!(reaches(&[3], 1003, true));
        assert!(reaches(&[3], 3, true), "the delete may have had no effect");
        assert!(!reaches(&[3], 1004, true));
        assert!(!reaches(&[3], 1003, false));
    }
}
