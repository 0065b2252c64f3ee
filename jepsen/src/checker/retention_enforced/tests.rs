//! Hand-written histories of streams with a retention policy of two seconds or of twenty records. Each call takes 1 ms.

use super::*;
use crate::checker::history_builder::{HistoryBuilder, append, offset, seen, stored_at, tag};
use crate::history::Create;

fn keeping(policy: Policy) -> HistoryBuilder {
    let mut run = HistoryBuilder::new();
    run.clock_error(100);
    let create = Create {
        keeps: Some(policy),
        ..Create::default()
    };
    let answer = Answer::Created {
        new: true,
        next: Some(offset(0)),
        etag: None,
    };
    run.call(Op::Create(create), Ending::Done(answer));
    run
}

/// Twenty records of 32 bytes.
fn size() -> HistoryBuilder {
    keeping(Policy {
        age_s: None,
        bytes: Some(20 * u64::from(LEN_MIN)),
    })
}

fn age() -> HistoryBuilder {
    keeping(Policy {
        age_s: Some(2),
        bytes: None,
    })
}

fn stores(run: &mut HistoryBuilder, count: u32) {
    for number in 1..=count {
        run.stored(number);
    }
}

fn read(from: &str) -> Op {
    Op::Read(Read {
        from: from.into(),
        session: 900,
        ..Read::default()
    })
}

fn deleted(run: &mut HistoryBuilder, count: u64) -> &mut HistoryBuilder {
    let earliest = Some(offset(count));
    run.call(read(&offset(0)), Ending::Refused(Refusal::Gone { earliest }))
}

/// A read from behind `count` records, which returned these.
fn reads_behind<'a>(run: &'a mut HistoryBuilder, count: u64, numbers: &[u32]) -> &'a mut HistoryBuilder {
    let found = Seen {
        next: offset(count + numbers.len() as u64),
        after: None,
        ..seen(numbers)
    };
    run.call(read(&offset(count)), Ending::Done(Answer::Read(found)))
}

fn broken(run: &HistoryBuilder) -> bool {
    matches!(check(&run.history()), Verdict::Broken { .. })
}

#[test]
fn records_beyond_the_size_may_be_deleted() {
    let mut run = size();
    stores(&mut run, 25);
    deleted(&mut run, 4);
    reads_behind(&mut run, 4, &(5..=25).collect::<Vec<_>>());
    deleted(&mut run, 5);
    reads_behind(&mut run, 25, &[]);
    assert_eq!(check(&run.history()), Verdict::Holds);
}

#[test]
fn a_record_that_is_deleted_too_early_is_found() {
    for (went, is_invalid) in [(5, false), (6, true)] {
        let mut run = size();
        stores(&mut run, 25);
        deleted(&mut run, went);
        reads_behind(&mut run, 25, &[]);
        assert_eq!(broken(&run), is_invalid, "{went} of 25 went");
    }
    for (passes, is_invalid) in [(1_900, false), (1_500, true)] {
        let mut run = age();
        run.stored(1).pass(passes);
        deleted(&mut run, 1);
        assert_eq!(broken(&run), is_invalid, "after {passes} ms");
    }
}

#[test]
fn a_read_from_the_beginning_starts_at_the_earliest_offset() {
    for (begins, is_invalid) in [(4, false), (5, false), (6, true)] {
        let mut run = size();
        stores(&mut run, 25);
        let numbers: Vec<u32> = (begins + 1..=25).collect();
        let found = Seen {
            next: offset(25),
            after: None,
            ..seen(&numbers)
        };
        run.call(read(BEGINNING), Ending::Done(Answer::Read(found)));
        reads_behind(&mut run, 25, &[]);
        assert_eq!(broken(&run), is_invalid, "from {begins}");
    }
}

#[test]
fn with_unknown_clocks_no_record_is_too_young() {
    let mut run = HistoryBuilder::new();
    let create = Create {
        keeps: Some(Policy {
            age_s: Some(2),
            bytes: None,
        }),
        ..Create::default()
    };
    run.call(Op::Create(create), stored_at(0)).stored(1);
    deleted(&mut run, 1);
    assert_eq!(check(&run.history()), Verdict::Holds);
}

#[test]
fn an_earliest_offset_that_shrinks_is_found() {
    let mut run = size();
    stores(&mut run, 30);
    deleted(&mut run, 6);
    deleted(&mut run, 5);
    assert!(broken(&run));
    let mut run = size();
    stores(&mut run, 25);
    deleted(&mut run, 5);
    reads_behind(&mut run, 4, &(5..=25).collect::<Vec<_>>());
    assert!(broken(&run));
}

#[test]
fn an_earliest_offset_inside_a_record_is_found() {
    let mut run = size();
    stores(&mut run, 30);
    let earliest = Some(format!("{:020}", 3 * 32 + 7));
    run.call(read(&offset(0)), Ending::Refused(Refusal::Gone { earliest }));
    assert!(broken(&run));
}

#[test]
fn a_stream_that_keeps_too_much_is_found() {
    // Twenty records, an eighth of that, and one more.
    for (stored, is_invalid) in [(23, false), (24, true)] {
        let mut run = size();
        stores(&mut run, stored);
        reads_behind(&mut run, 0, &(1..=stored).collect::<Vec<_>>());
        assert_eq!(broken(&run), is_invalid, "{stored}");
    }
}

#[test]
fn in_the_recovery_phase_old_records_are_deleted_in_time() {
    for (passes, is_invalid) in [(4_000, false), (6_000, true)] {
        let mut run = age();
        run.stored(1).begin_recovery();
        deleted(&mut run, 0).pass(passes);
        let mut history = run.history();
        // The first call of the recovery phase only marks the time.
        history.events.last_mut().expect("a call").ending = Ending::Unknown("deadline".into());
        assert_eq!(check(&history), Verdict::Holds);
        reads_behind(&mut run, 0, &[1]);
        let mut history = run.history();
        history.events[2].ending = Ending::Unknown("deadline".into());
        let verdict = check(&history);
        assert_eq!(
            matches!(verdict, Verdict::Broken { .. }),
            is_invalid,
            "after {passes} ms"
        );
    }
}

#[test]
fn records_that_change_their_positions_are_found() {
    let mut run = size();
    run.stored(1).stored(2).stored(3);
    reads_behind(&mut run, 1, &[3, 2]);
    assert!(broken(&run));
    // An acknowledged record is missing.
    let mut run = size();
    run.stored(1).stored(2).stored(3);
    reads_behind(&mut run, 1, &[3]);
    assert!(broken(&run));
    // A record with an unknown position lies between.
    let mut run = size();
    run.stored(1).unknown_but_stored(append(2)).stored(3);
    reads_behind(&mut run, 1, &[2, 3]);
    assert_eq!(check(&run.history()), Verdict::Holds);
    assert_eq!(tag(2).number, 2);
}

#[test]
fn a_tail_that_shrinks_is_found() {
    let mut run = size();
    run.stored(1).stored(2);
    reads_behind(&mut run, 0, &[1]);
    assert!(broken(&run));
}
