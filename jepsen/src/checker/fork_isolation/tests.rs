//! Hand-written histories of streams `a`, `b`, … that are forked. A create or a fork turns to the new stream.

use super::*;
use crate::checker::history_builder::{
    HistoryBuilder, append, created, fork_of, offset, returned_with, stored_at, tag, unknown,
};
use crate::history::Fork;
use crate::record::Cut;

/// A cut record: the number of whole records before it, its own number, and its length.
type CutRecord = (usize, u32, usize);

impl HistoryBuilder {
    /// A fork at the tail, which then has so many records.
    fn fork(&mut self, stream: &str, of: &str, number: u32, count: u64) -> &mut Self {
        let ending = created(true, Some(offset(count)));
        self.on(stream).call(Op::Fork(fork_of(of, None, number)), ending)
    }

    /// A fork at this number of bytes.
    fn fork_at(&mut self, stream: &str, of: &str, number: u32, bytes: u64) -> &mut Self {
        let fork = Op::Fork(Fork {
            sub: bytes,
            ..fork_of(of, Some(0), number)
        });
        let next = format!("{:020}", bytes + u64::from(LEN_MIN));
        self.on(stream).call(fork, created(true, Some(next)))
    }

    fn reads_cut(&mut self, numbers: &[u32], cuts: &[CutRecord]) -> &mut Self {
        let cut = |&(at, number, len): &CutRecord| Cut {
            at,
            bytes: Format::Bytes.record(tag(number), LEN_MIN)[..len].to_vec(),
        };
        let cut_bytes: usize = cuts.iter().map(|(.., len)| len).sum();
        self.read_ends(returned_with(numbers, |it| {
            it.cuts = cuts.iter().map(cut).collect();
            it.next = format!("{:020}", numbers.len() * LEN_MIN as usize + cut_bytes);
        }))
    }
}

/// `a` holds 1.
fn source() -> HistoryBuilder {
    let mut run = HistoryBuilder::new();
    run.of_forks().create_as("a", 1);
    run
}

/// `a` holds 1 and 2, was forked as `b`, and goes on with 3; `b` begins with 10 and goes on with 11.
fn parted() -> HistoryBuilder {
    let mut run = source();
    run.stored(2).fork("b", "a", 10, 3).on("a").stored(3).on("b").stored(11);
    run
}

#[test]
fn inherited_and_own_records_are_valid_in_forks_of_forks_too() {
    let mut run = parted();
    run.on("a").reads(&[1, 2, 3]).on("b").reads(&[1, 2, 10, 11]);
    run.fork("c", "b", 20, 5).on("a").delete().on("b").delete();
    run.on("c").reads(&[1, 2, 10, 11, 20]);
    run.on("b").read_ends(Ending::Refused(Refusal::Buried)).satisfies(check);
}

#[test]
fn an_answer_with_a_wrong_offset_is_found() {
    for (next, is_valid) in [("128", true), ("96", false), ("160", false), ("4_abc", true)] {
        let ending = returned_with(&[1, 2, 10, 11], |it| it.next = next.into());
        parted().read_ends(ending).satisfies_if(check, is_valid);
    }
}

#[test]
fn a_fork_may_begin_in_what_was_inherited() {
    let (mut run, fork) = (parted(), Op::Fork(fork_of("b", Some(1), 20)));
    run.on("c").call(fork, created(true, Some(offset(2))));
    run.reads(&[1, 20]).satisfies(check).reads(&[1, 2, 20]).violates(check);
}

#[test]
fn later_records_of_the_source_are_found() {
    for leaks in [&[1, 2, 3, 10, 11][..], &[1, 2, 10, 11, 3], &[1, 3, 10, 11]] {
        parted().reads(leaks).violates(check);
    }
    parted().on("a").reads(&[1, 2, 11]).violates(check);
}

#[test]
fn records_that_are_missing_or_change_are_found() {
    for lacks in [&[1, 10, 11][..], &[10, 11], &[1, 2, 10]] {
        parted().reads(lacks).violates(check);
    }
    parted().reads(&[2, 1, 10, 11]).violates(check);
    parted().reads(&[1, 2, 11, 10]).violates(check);
}

#[test]
fn a_missing_fork_that_was_not_deleted_is_found() {
    for refused in [Refusal::NotFound, Refusal::Buried].map(Ending::Refused) {
        parted().on("a").delete().on("b").read_ends(refused).violates(check);
    }
}

#[test]
fn an_append_of_unknown_outcome_may_be_stored_or_not_but_does_not_change() {
    let mut run = source();
    run.unknown(2).fork("b", "a", 10, 3).reads(&[1, 2, 10]);
    run.on("a").reads(&[1, 2]).satisfies(check);
    run.stored(3).reads(&[1, 3]).violates(check);
}

/// `a` holds 1, then 2, 3 and 4 in one append, then 5.
fn several() -> HistoryBuilder {
    let mut run = source();
    run.stores(Append { more: 2, ..append(2) }).stored(5);
    run
}

/// The same, forked as `b` at this number of bytes. `b` begins with 10.
fn forked_at(bytes: usize) -> HistoryBuilder {
    let mut run = several();
    run.fork_at("b", "a", 10, bytes as u64);
    run
}

#[test]
fn an_append_of_several_records_is_atomic() {
    several().reads(&[1, 2, 3, 4, 5]).satisfies(check);
    for torn in [&[1, 2, 3, 5][..], &[1, 3, 4, 5], &[1, 2, 4, 3, 5], &[1, 5, 2, 3, 4]] {
        several().reads(torn).violates(check);
    }
    // It is the last append of what is there.
    let three = Append { more: 2, ..append(2) };
    source().appends(three, unknown()).reads(&[1, 2, 3]).violates(check);
}

#[test]
fn a_fork_may_begin_between_two_records_of_an_append() {
    forked_at(96).reads(&[1, 2, 3, 10]).satisfies(check);
    for other in [&[1, 2, 10][..], &[1, 2, 3, 4, 10], &[1, 2, 4, 10], &[1, 2, 5, 10]] {
        forked_at(96).reads(other).violates(check);
    }
}

#[test]
fn a_fork_may_begin_inside_a_record() {
    // In a first record, in an append, in its second record, in a later append; also so early that the tag is missing.
    for (whole, cut) in [(&[][..], 1), (&[1], 2), (&[1, 2], 3), (&[1, 2, 3, 4], 5)] {
        for len in [1, 4, 20, 31] {
            let (at, own) = (whole.len(), [whole, &[10, 11]].concat());
            let [beginning, foreign] = [cut, 11].map(|number| Format::Bytes.record(tag(number), LEN_MIN).slice(..len));
            for (numbers, cuts, is_valid) in [
                (&own, vec![(at, cut, len)], true),
                (&own, vec![], false),
                (&own, vec![(at, cut, len - 1)], false),
                (&own, vec![(at, 11, len)], beginning == foreign),
                (&[whole, &[cut, 10, 11]].concat(), vec![], false),
                (&own, vec![(at, cut, len), (at + 1, cut, len)], false),
                (&own, vec![(at + 1, cut, len)], false),
            ] {
                let mut run = forked_at(32 * at + len);
                run.stored(11).reads_cut(numbers, &cuts).satisfies_if(check, is_valid);
            }
        }
    }
}

#[test]
fn forks_of_forks_with_cut_records_are_checked_by_bytes() {
    for (at, numbers, cuts, is_valid) in [
        (32 + 5, &[1, 20][..], &[(1, 2, 5)][..], true),
        (52, &[1, 20], &[(1, 2, 20)], true),
        (52 + 7, &[1, 20], &[(1, 2, 20), (1, 10, 7)], true),
        (84 + 9, &[1, 10, 20], &[(1, 2, 20), (2, 11, 9)], true),
        // Records that the source has, but its fork never had.
        (53, &[1, 20], &[(1, 2, 21)], false),
        (59, &[1, 20], &[(1, 2, 27)], false),
        (64, &[1, 2, 20], &[], false),
    ] {
        let mut run = forked_at(32 + 20);
        run.stored(11).fork_at("c", "b", 20, at);
        run.reads_cut(numbers, cuts).satisfies_if(check, is_valid);
    }
    let mut run = forked_at(32 + 20);
    run.stored(11).fork("c", "b", 20, 0);
    run.reads_cut(&[1, 10, 11, 20], &[(1, 2, 20)]);
    run.on("a").delete().satisfies(check);
}

#[test]
fn a_recreated_stream_is_another_stream() {
    let mut run = parted();
    run.delete().fork("b", "a", 12, 4).reads(&[1, 2, 3, 12]);
    run.satisfies(check).reads(&[1, 2, 10, 11]).violates(check);
}

#[test]
fn an_append_of_unknown_outcome_may_be_stored_in_the_recreated_stream() {
    for (late, is_valid) in [(unknown(), true), (stored_at(0), false)] {
        let mut run = source();
        run.appends(append(2), late).delete().create_as("a", 3);
        run.reads(&[3, 2]).satisfies_if(check, is_valid);
    }
}

#[test]
fn a_fork_of_unknown_outcome_may_begin_in_a_source_that_was_created_later() {
    for (ending, is_valid) in [(unknown(), true), (created(true, Some(offset(2))), false)] {
        let (mut run, fork) = (HistoryBuilder::new(), Op::Fork(fork_of("a", None, 10)));
        run.of_forks().on("b").call(fork, ending).create_as("a", 1);
        run.on("b").reads(&[1, 10]).satisfies_if(check, is_valid);
    }
}
