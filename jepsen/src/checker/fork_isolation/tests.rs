//! Hand-written histories of streams that are forked.

use std::sync::Arc;

use super::*;
use crate::checker::history_builder::{append, returned, seen, stored_at, tag};
use crate::client::BEGINNING;
use crate::history::{Create, Fork, Read, Recorder};
use crate::record::Cut;

/// Builder of histories of streams `a`, `b`, …
struct ForkHistoryBuilder {
    recorder: Recorder,
    now_ns: u64,
}

impl ForkHistoryBuilder {
    fn new() -> Self {
        let recorder = Recorder::new(true).of_forks();
        Self { recorder, now_ns: 0 }
    }

    fn begin(&mut self, stream: &str, op: Op) -> u32 {
        self.now_ns += 1;
        self.recorder.invoke(1, 0, &Arc::from(stream), op, self.now_ns)
    }

    fn call(&mut self, stream: &str, op: Op, ending: Ending) -> &mut Self {
        let id = self.begin(stream, op);
        self.recorder.end(id, ending, self.now_ns);
        self
    }

    fn create(&mut self, stream: &str, number: u32) -> &mut Self {
        let tag = Some(tag(number));
        let create = Create {
            tag,
            len: LEN_MIN,
            ..Create::default()
        };
        self.call(stream, Op::Create(create), created(1))
    }

    fn fork(&mut self, stream: &str, of: &str, number: u32, count: u64) -> &mut Self {
        self.call(stream, fork(of, number, None), created(count))
    }

    fn stores(&mut self, stream: &str, number: u32) -> &mut Self {
        self.call(stream, Op::Append(append(number)), stored_at(0))
    }

    /// `count` records in one append.
    fn stores_several(&mut self, stream: &str, number: u32, count: u32) -> &mut Self {
        let append = Append {
            more: count - 1,
            ..append(number)
        };
        self.call(stream, Op::Append(append), stored_at(0))
    }

    /// A fork at this number of bytes.
    fn forks_at(&mut self, stream: &str, of: &str, number: u32, bytes: u64) -> &mut Self {
        let Op::Fork(fork) = fork(of, number, Some(0)) else {
            unreachable!()
        };
        let fork = Op::Fork(Fork { sub: bytes, ..fork });
        let answer = Answer::Created {
            new: true,
            next: Some(format!("{:020}", bytes + u64::from(LEN_MIN))),
            etag: None,
        };
        self.call(stream, fork, Ending::Done(answer))
    }

    /// A read with cut records: each with the number of whole records before it, its own number, and its length.
    fn reads_cut(&mut self, stream: &str, numbers: &[u32], cuts: &[(usize, u32, usize)]) -> &mut Self {
        let mut read_so = seen(numbers);
        read_so.cuts = cuts
            .iter()
            .map(|(at, number, len)| Cut {
                at: *at,
                bytes: Format::of(stream).record(tag(*number), LEN_MIN)[..*len].to_vec(),
            })
            .collect();
        let cut: usize = cuts.iter().map(|(.., len)| len).sum();
        let whole = numbers.len() * LEN_MIN as usize;
        read_so.next = format!("{:020}", whole + cut);
        self.call(stream, read(), Ending::Done(Answer::Read(read_so)))
    }

    fn delete(&mut self, stream: &str) -> &mut Self {
        self.call(stream, Op::Delete, Ending::Done(Answer::Deleted))
    }

    fn reads(&mut self, stream: &str, numbers: &[u32]) -> &mut Self {
        self.call(stream, read(), returned(numbers))
    }

    fn verdict(&self) -> Verdict {
        check(&self.recorder.history())
    }

    fn is_broken(&self) -> bool {
        matches!(self.verdict(), Verdict::Broken { .. })
    }
}

fn created(count: u64) -> Ending {
    Ending::Done(Answer::Created {
        new: true,
        next: Some(format!("{:020}", count * u64::from(LEN_MIN))),
        etag: None,
    })
}

fn fork(of: &str, number: u32, offset: Option<u64>) -> Op {
    Op::Fork(Fork {
        source: of.into(),
        offset: offset.map(|offset| offset * u64::from(LEN_MIN)),
        sub: 0,
        tag: tag(number),
        len: LEN_MIN,
    })
}

fn read() -> Op {
    Op::Read(Read {
        from: BEGINNING.into(),
        session: 1,
        before: Some(Content::default()),
        ..Read::default()
    })
}

/// `a` holds 1 and 2, was forked as `b`, and goes on with 3; `b` begins with 10 and goes on with 11.
fn parted() -> ForkHistoryBuilder {
    let mut run = ForkHistoryBuilder::new();
    run.create("a", 1).stores("a", 2).fork("b", "a", 10, 3);
    run.stores("a", 3).stores("b", 11);
    run
}

#[test]
fn inherited_and_own_records_are_valid_in_forks_of_forks_too() {
    let mut run = parted();
    run.reads("a", &[1, 2, 3]).reads("b", &[1, 2, 10, 11]);
    run.fork("c", "b", 20, 5).delete("a").delete("b");
    run.reads("c", &[1, 2, 10, 11, 20]);
    run.call("b", read(), Ending::Refused(Refusal::Buried));
    assert_eq!(run.verdict(), Verdict::Holds);
}

#[test]
fn an_answer_with_a_wrong_offset_is_found() {
    for (next, is_valid) in [("128", true), ("96", false), ("160", false), ("4_abc", true)] {
        let mut run = parted();
        let read_so = Seen {
            next: next.into(),
            ..seen(&[1, 2, 10, 11])
        };
        run.call("b", read(), Ending::Done(Answer::Read(read_so)));
        assert_eq!(run.verdict() == Verdict::Holds, is_valid, "{next}");
    }
}

#[test]
fn a_fork_may_begin_in_what_was_inherited() {
    let mut run = parted();
    run.call("c", fork("b", 20, Some(1)), created(2)).reads("c", &[1, 20]);
    assert_eq!(run.verdict(), Verdict::Holds);
    run.reads("c", &[1, 2, 20]);
    assert!(run.is_broken());
}

#[test]
fn later_records_of_the_source_are_found() {
    for leaks in [&[1, 2, 3, 10, 11][..], &[1, 2, 10, 11, 3], &[1, 3, 10, 11]] {
        let mut run = parted();
        assert!(run.reads("b", leaks).is_broken(), "{leaks:?}");
    }
    let mut run = parted();
    assert!(run.reads("a", &[1, 2, 11]).is_broken());
}

#[test]
fn records_that_are_missing_or_change_are_found() {
    for lacks in [
        &[1, 10, 11][..],
        &[10, 11],
        &[2, 1, 10, 11],
        &[1, 2, 10],
        &[1, 2, 11, 10],
    ] {
        let mut run = parted();
        assert!(run.reads("b", lacks).is_broken(), "{lacks:?}");
    }
}

#[test]
fn a_missing_fork_that_was_not_deleted_is_found() {
    for why in [Refusal::NotFound, Refusal::Buried] {
        let mut run = parted();
        run.delete("a").call("b", read(), Ending::Refused(why));
        assert!(run.is_broken());
    }
}

#[test]
fn an_append_of_unknown_outcome_may_be_stored_or_not_but_does_not_change() {
    let mut run = ForkHistoryBuilder::new();
    run.create("a", 1);
    run.call("a", Op::Append(append(2)), Ending::Unknown("deadline".into()));
    run.fork("b", "a", 10, 3).reads("b", &[1, 2, 10]).reads("a", &[1, 2]);
    assert_eq!(run.verdict(), Verdict::Holds);
    run.stores("a", 3).reads("a", &[1, 3]);
    assert!(run.is_broken());
}

/// `a` holds 1, then 2, 3 and 4 in one append, then 5.
fn several() -> ForkHistoryBuilder {
    let mut run = ForkHistoryBuilder::new();
    run.create("a", 1).stores_several("a", 2, 3).stores("a", 5);
    run
}

#[test]
fn an_append_of_several_records_is_atomic() {
    assert_eq!(several().reads("a", &[1, 2, 3, 4, 5]).verdict(), Verdict::Holds);
    for torn in [&[1, 2, 3, 5][..], &[1, 3, 4, 5], &[1, 2, 4, 3, 5], &[1, 5, 2, 3, 4]] {
        assert!(several().reads("a", torn).is_broken(), "{torn:?}");
    }
    let mut run = ForkHistoryBuilder::new();
    let three = Append { more: 2, ..append(2) };
    run.create("a", 1);
    run.call("a", Op::Append(three), Ending::Unknown("deadline".into()));
    assert!(
        run.reads("a", &[1, 2, 3]).is_broken(),
        "the last append of what is there"
    );
}

#[test]
fn a_fork_may_begin_between_two_records_of_an_append() {
    let mut run = several();
    run.forks_at("b", "a", 10, 96).reads("b", &[1, 2, 3, 10]);
    assert_eq!(run.verdict(), Verdict::Holds);
    for other in [&[1, 2, 10][..], &[1, 2, 3, 4, 10], &[1, 2, 4, 10], &[1, 2, 5, 10]] {
        let mut run = several();
        assert!(
            run.forks_at("b", "a", 10, 96).reads("b", other).is_broken(),
            "{other:?}"
        );
    }
}

#[test]
fn a_fork_may_begin_inside_a_record() {
    // In a first record, in an append, in its second record, in a later append; also so early that the tag is missing.
    for (whole, cut, number) in [(&[][..], 1, 1), (&[1], 2, 2), (&[1, 2], 3, 3), (&[1, 2, 3, 4], 5, 5)] {
        for len in [1, 4, 20, 31] {
            let at = whole.len();
            let forked = || {
                let mut run = several();
                run.forks_at("b", "a", 10, (32 * at + len) as u64);
                run.stores("b", 11);
                run
            };
            let own = [whole, &[10, 11]].concat();
            let good = forked().reads_cut("b", &own, &[(at, cut, len)]).verdict();
            assert_eq!(good, Verdict::Holds, "{len} bytes of {number}");
            for (other, cuts) in [
                (own.clone(), vec![]),
                (own.clone(), vec![(at, cut, len - 1)]),
                (own.clone(), vec![(at, 11, len)]),
                ([whole, &[cut, 10, 11]].concat(), vec![]),
                (own.clone(), vec![(at, cut, len), (at + 1, cut, len)]),
                (own.clone(), vec![(at + 1, cut, len)]),
            ] {
                let is_other =
                    Format::Bytes.record(tag(11), LEN_MIN)[..len] != Format::Bytes.record(tag(cut), LEN_MIN)[..len];
                if cuts.iter().all(|(_, number, _)| *number != 11 || is_other) {
                    assert!(forked().reads_cut("b", &other, &cuts).is_broken(), "{other:?} {cuts:?}");
                }
            }
        }
    }
}

#[test]
fn forks_of_forks_with_cut_records_are_checked_by_bytes() {
    let cut = || {
        let mut run = several();
        run.forks_at("b", "a", 10, 32 + 20).stores("b", 11);
        run
    };
    let holds = |run: &ForkHistoryBuilder| assert_eq!(run.verdict(), Verdict::Holds);
    holds(
        cut()
            .forks_at("c", "b", 20, 32 + 5)
            .reads_cut("c", &[1, 20], &[(1, 2, 5)]),
    );
    holds(cut().forks_at("c", "b", 20, 52).reads_cut("c", &[1, 20], &[(1, 2, 20)]));
    holds(
        cut()
            .forks_at("c", "b", 20, 52 + 7)
            .reads_cut("c", &[1, 20], &[(1, 2, 20), (1, 10, 7)]),
    );
    holds(
        cut()
            .forks_at("c", "b", 20, 84 + 9)
            .reads_cut("c", &[1, 10, 20], &[(1, 2, 20), (2, 11, 9)]),
    );
    holds(
        cut()
            .fork("c", "b", 20, 0)
            .reads_cut("c", &[1, 10, 11, 20], &[(1, 2, 20)])
            .delete("a"),
    );
    // Records that the source has, but its fork never had.
    let leaks = [
        (&[1, 20][..], &[(1, 2, 21)][..], 53),
        (&[1, 20], &[(1, 2, 27)], 59),
        (&[1, 2, 20], &[], 64),
    ];
    for (numbers, cuts, at) in leaks {
        let mut run = cut();
        assert!(
            run.forks_at("c", "b", 20, at).reads_cut("c", numbers, cuts).is_broken(),
            "{at}"
        );
    }
}

#[test]
fn a_recreated_stream_is_another_stream() {
    let mut run = parted();
    run.delete("b").fork("b", "a", 12, 4).reads("b", &[1, 2, 3, 12]);
    assert_eq!(run.verdict(), Verdict::Holds);
    run.reads("b", &[1, 2, 10, 11]);
    assert!(run.is_broken());
}

#[test]
fn an_append_of_unknown_outcome_may_be_stored_in_the_recreated_stream() {
    for (late, is_valid) in [(Ending::Unknown("deadline".into()), true), (stored_at(0), false)] {
        let mut run = ForkHistoryBuilder::new();
        run.create("a", 1).call("a", Op::Append(append(2)), late);
        run.delete("a").create("a", 3).reads("a", &[3, 2]);
        assert_eq!(run.verdict() == Verdict::Holds, is_valid, "{is_valid}");
    }
}

#[test]
fn a_fork_of_unknown_outcome_may_begin_in_a_source_that_was_created_later() {
    for (ending, is_valid) in [(Ending::Unknown("no answer".into()), true), (created(2), false)] {
        let mut run = ForkHistoryBuilder::new();
        run.call("b", fork("a", 10, None), ending);
        run.create("a", 1).reads("b", &[1, 10]);
        assert_eq!(run.is_broken(), !is_valid);
    }
}
