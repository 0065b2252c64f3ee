//! Hand-written valid and invalid histories of one stream.

use super::*;
use crate::checker::history_builder::{HistoryBuilder, append, closing, offset, producing, returned, stored_at};
use crate::history::{Answer, Append, Create, Ending, Op, Refusal, Stored, Timestamp};
use crate::record::Format;

fn holds(run: &HistoryBuilder) -> bool {
    let verdict = linearizable(&run.history());
    assert!(!matches!(verdict, Verdict::Unknown { .. }), "{verdict:?}");
    verdict.passes()
}

fn head(count: u64, closed: bool) -> Ending {
    let content_type = Format::Bytes.content_type().into();
    Ending::Done(Answer::Head {
        next: offset(count),
        closed,
        content_type,
        etag: None,
    })
}

fn repeat(highest: u64) -> Ending {
    Ending::Done(Answer::Appended {
        stored: Stored::Before(highest),
        next: None,
        etag: None,
    })
}

#[test]
fn an_unknown_append_may_take_effect_long_after() {
    let mut run = HistoryBuilder::new();
    run.create().unknown(1).reads(&[]).stored(2).reads(&[2]).reads(&[2, 1]);
    assert!(holds(&run));
}

/// The delete is answered first, and so tried first. Then the append has no valid place, and no order of twenty writes of unknown
/// outcome makes up for it.
#[test]
fn a_wrong_branch_is_left_in_spite_of_many_unconfirmed_writes() {
    let mut run = HistoryBuilder::new();
    run.create();
    for number in 100..120 {
        run.unknown(number);
        run.call(Op::Delete, Ending::Unknown("no answer".into()));
        run.call(Op::Create(Create::default()), Ending::Unknown("no answer".into()));
    }
    for number in 1..=30 {
        run.stored(number);
    }
    let (appending, deleting) = (run.begin_append(31), run.begin(Op::Delete));
    run.end(deleting, Ending::Done(Answer::Deleted))
        .end(appending, stored_at(31));
    run.refused(append(32), Refusal::NotFound);
    assert_eq!(linearizable(&run.history()), Verdict::Holds);
}

/// Thirty appends of different lengths got no answer. Six later ones were stored at offsets that leave room for exactly one each.
#[test]
fn an_answered_offset_shows_which_unconfirmed_write_lies_before_it() {
    let mut run = HistoryBuilder::new();
    run.create();
    let long = |number: u32| Append {
        len: append(number).len * number,
        ..append(number)
    };
    for number in 1..=30 {
        run.call(Op::Append(long(number)), Ending::Unknown("no answer".into()));
    }
    let mut tail = 0;
    for number in [29, 23, 17, 11, 5, 2] {
        tail += u64::from(number) + 1;
        run.call(Op::Append(append(100 + number)), stored_at(tail));
    }
    assert_eq!(linearizable(&run.history()), Verdict::Holds);
}

/// Nineteen records may have been stored, and a HEAD showed twenty. Trying all orders would take too long.
#[test]
fn a_length_that_no_choice_of_writes_gives_is_refuted_at_once() {
    let mut run = HistoryBuilder::new();
    run.create();
    for number in 1..20 {
        run.unknown(number);
    }
    run.call(Op::Head, head(20, false));
    let few = Budget {
        steps: 1000,
        ..Budget::default()
    };
    let verdict = check_stream(&run.history(), "log-0", few);
    assert!(matches!(verdict, Verdict::Broken { .. }), "{verdict:?}");
}

#[test]
fn an_unknown_append_takes_effect_once() {
    let mut run = HistoryBuilder::new();
    run.create().unknown(1).reads(&[1]).reads(&[1, 1]);
    assert!(!holds(&run));
}

#[test]
fn no_append_takes_effect_before_it_is_sent() {
    let mut run = HistoryBuilder::new();
    run.create().reads(&[1]).unknown(1);
    assert!(!holds(&run));
}

#[test]
fn a_head_returns_the_present_tail() {
    for (count, is_valid) in [(1, false), (2, true), (3, false)] {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stored(2).call(Op::Head, head(count, false));
        assert_eq!(holds(&run), is_valid, "{count}");
    }
}

#[test]
fn an_answered_offset_is_where_the_record_ends() {
    let mut run = HistoryBuilder::new();
    run.create().stored(1).call(Op::Append(append(2)), stored_at(3));
    assert!(!holds(&run));
    let mut run = HistoryBuilder::new();
    run.create()
        .stored(1)
        .unknown(9)
        .call(Op::Append(append(2)), stored_at(3));
    assert!(holds(&run), "the write of unknown outcome lies between");
}

#[test]
fn opaque_offsets_are_learnt_and_must_grow() {
    for (token, is_valid) in [("b", true), ("c", true), ("a", false)] {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stored(2);
        let mut history = run.history();
        history.offsets_are_bytes = false;
        for (event, token) in history.events.iter_mut().zip(["Z", "a", token]) {
            match &mut event.ending {
                Ending::Done(Answer::Created { next, .. } | Answer::Appended { next, .. }) => {
                    *next = Some(token.into())
                }
                _ => unreachable!("both were done"),
            }
        }
        assert_eq!(linearizable(&history).passes(), is_valid, "{token}");
    }
}

#[test]
fn not_found_is_valid_only_while_there_is_no_stream() {
    let mut run = HistoryBuilder::new();
    run.refused(append(1), Refusal::NotFound)
        .create()
        .delete()
        .refused(append(2), Refusal::NotFound);
    assert!(holds(&run));
    run.create().refused(append(3), Refusal::NotFound);
    assert!(!holds(&run));
}

#[test]
fn a_create_finds_what_is_there() {
    let create = |content_type: &str| {
        Op::Create(Create {
            content_type: content_type.into(),
            ..Create::default()
        })
    };
    let found = || {
        Ending::Done(Answer::Created {
            new: false,
            next: Some(offset(0)),
            etag: None,
        })
    };
    let conflict = || Ending::Refused(Refusal::Conflict);
    for (content_type, ending, is_valid) in [
        (Format::Bytes.content_type(), found(), true),
        (Format::Bytes.content_type(), conflict(), false),
        ("text/plain", conflict(), true),
        ("text/plain", found(), false),
    ] {
        let mut run = HistoryBuilder::new();
        run.create().call(create(content_type), ending.clone());
        assert_eq!(holds(&run), is_valid, "{content_type} {ending:?}");
    }
}

#[test]
fn a_recreated_stream_has_nothing_of_the_old_one() {
    let mut run = HistoryBuilder::new();
    run.create()
        .stored(1)
        .delete()
        .create()
        .reads(&[])
        .stored(2)
        .reads(&[2]);
    assert!(holds(&run));
    let mut run = HistoryBuilder::new();
    run.create().stored(1).delete().create().reads(&[1]);
    assert!(!holds(&run));
}

#[test]
fn a_producer_is_fenced_repeated_and_stopped_at_gaps() {
    let refused = |append, refusal| (Op::Append(append), Ending::Refused(refusal));
    for ((op, ending), is_valid) in [
        ((Op::Append(producing(2, 1, 1)), stored_at(2)), true),
        ((Op::Append(producing(2, 2, 0)), stored_at(2)), true),
        ((Op::Append(producing(2, 2, 1)), stored_at(2)), false),
        ((Op::Append(producing(2, 1, 2)), stored_at(2)), false),
        ((Op::Append(producing(2, 0, 5)), stored_at(2)), false),
        ((Op::Append(producing(1, 1, 0)), stored_at(2)), false),
        ((Op::Append(producing(1, 1, 0)), repeat(0)), true),
        ((Op::Append(producing(1, 1, 0)), repeat(1)), false),
        (refused(producing(2, 0, 5), Refusal::Fenced { epoch: 1 }), true),
        (refused(producing(2, 0, 5), Refusal::Fenced { epoch: 2 }), false),
        (refused(producing(2, 1, 1), Refusal::Fenced { epoch: 1 }), false),
        (refused(producing(2, 2, 1), Refusal::MustStartAtZero), true),
        (refused(producing(2, 1, 1), Refusal::MustStartAtZero), false),
        (
            refused(
                producing(2, 1, 3),
                Refusal::Gap {
                    expected: 1,
                    received: 3,
                },
            ),
            true,
        ),
        (
            refused(
                producing(2, 1, 1),
                Refusal::Gap {
                    expected: 1,
                    received: 1,
                },
            ),
            false,
        ),
    ] {
        let mut run = HistoryBuilder::new();
        run.create().stores(producing(1, 1, 0)).call(op.clone(), ending.clone());
        assert_eq!(holds(&run), is_valid, "{op:?} {ending:?}");
    }
}

#[test]
fn a_repeat_needs_a_first_time() {
    let mut run = HistoryBuilder::new();
    run.create().call(Op::Append(producing(1, 0, 0)), repeat(0));
    assert!(!holds(&run));
    let mut run = HistoryBuilder::new();
    run.create()
        .unknown_but_stored(producing(1, 0, 0))
        .call(Op::Append(producing(1, 0, 0)), repeat(0));
    assert!(holds(&run));
}

#[test]
fn a_closed_stream_takes_no_append() {
    let mut run = HistoryBuilder::new();
    run.create()
        .stored(1)
        .stores(closing())
        .stores(closing())
        .reads_closed(&[1]);
    run.refused(append(2), Refusal::Closed { next: Some(offset(1)) })
        .call(Op::Head, head(1, true));
    assert!(holds(&run));
    for wrong in [(Op::Head, head(1, false)), (Op::Append(append(2)), stored_at(2))] {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stores(closing()).call(wrong.0, wrong.1);
        assert!(!holds(&run));
    }
}

#[test]
fn only_the_append_that_closed_a_stream_may_be_repeated() {
    let last = || Append {
        close: true,
        ..producing(2, 0, 1)
    };
    let mut run = HistoryBuilder::new();
    run.create()
        .stores(producing(1, 0, 0))
        .stores(last())
        .call(Op::Append(last()), repeat(1));
    assert!(holds(&run));
    run.call(Op::Append(producing(1, 0, 0)), repeat(1));
    assert!(!holds(&run));
}

#[test]
fn a_stream_seq_grows() {
    let at = |number, seq: &str| Append {
        seq: Some(seq.into()),
        ..append(number)
    };
    let mut run = HistoryBuilder::new();
    run.create()
        .stores(at(1, "10"))
        .stored(2)
        .stores(at(3, "9"))
        .refused(at(4, "9"), Refusal::StreamSeq);
    assert!(holds(&run), "compared as bytes, 9 is above 10");
    run.stores(at(5, "1"));
    assert!(!holds(&run));
    let mut run = HistoryBuilder::new();
    run.create().stores(at(1, "1")).refused(at(2, "2"), Refusal::StreamSeq);
    assert!(!holds(&run));
}

#[test]
fn a_condition_is_met_or_refused() {
    let tagged = |count: u64, etag: &str| {
        Ending::Done(Answer::Appended {
            stored: Stored::Now,
            next: Some(offset(count)),
            etag: Some(etag.into()),
        })
    };
    let on = |number, etag: &str| {
        Op::Append(Append {
            if_match: Some(etag.into()),
            ..append(number)
        })
    };
    let refused = || Ending::Refused(Refusal::IfMatch);
    for (op, ending, is_valid) in [
        (on(3, "\"two\""), stored_at(3), true),
        (on(3, "\"one\""), stored_at(3), false),
        (on(3, "\"one\""), refused(), true),
        (on(3, "\"two\""), refused(), false),
    ] {
        let mut run = HistoryBuilder::new();
        run.create().call(Op::Append(append(1)), tagged(1, "\"one\""));
        run.call(Op::Append(append(2)), tagged(2, "\"two\""))
            .call(op.clone(), ending.clone());
        assert_eq!(holds(&run), is_valid, "{op:?} {ending:?}");
    }
}

#[test]
fn a_tail_that_shrinks_is_found() {
    let mut run = HistoryBuilder::new();
    run.create().stored(1);
    let read = |from: String| {
        Op::Read(crate::history::Read {
            from,
            session: 99,
            ..Default::default()
        })
    };
    run.call(read(offset(1)), Ending::Refused(Refusal::BeyondTail));
    assert!(!holds(&run));
}

#[test]
fn a_local_read_may_be_stale() {
    let mut run = HistoryBuilder::new();
    run.create().stored(1).reads_locally(&[]);
    assert!(holds(&run));
}

#[test]
fn overlapping_calls_may_come_in_any_order() {
    let mut run = HistoryBuilder::new();
    run.create();
    let (one, two, read) = (run.begin_append(1), run.begin_append(2), run.begin_read());
    run.end(read, returned(&[2]))
        .end(one, stored_at(2))
        .end(two, stored_at(1))
        .reads(&[2, 1]);
    assert!(holds(&run));
}

#[test]
fn a_search_that_takes_too_many_steps_is_undecided() {
    let mut run = HistoryBuilder::new();
    run.create();
    for number in 1..20 {
        run.unknown(number);
    }
    run.call(Op::Head, head(10, true));
    let few = Budget {
        steps: 1000,
        ..Budget::default()
    };
    let verdict = check_stream(&run.history(), "log-0", few);
    assert!(
        matches!(&verdict, Verdict::Unknown { because } if because.contains("step limit")),
        "{verdict:?}"
    );
}

#[test]
fn a_search_that_takes_too_much_memory_is_undecided() {
    let mut run = HistoryBuilder::new();
    run.create();
    for number in 1..20 {
        run.unknown(number);
    }
    run.call(Op::Head, head(10, true));
    let small = Budget {
        bytes: 200_000,
        ..Budget::default()
    };
    let verdict = check_stream(&run.history(), "log-0", small);
    assert!(
        matches!(&verdict, Verdict::Unknown { because } if because.contains("memory limit")),
        "{verdict:?}"
    );
}

#[test]
fn an_undecided_stream_does_not_hide_a_violation_on_another() {
    let mut hard = HistoryBuilder::new();
    hard.create();
    for number in 1..20 {
        hard.unknown(number);
    }
    hard.call(Op::Head, head(10, true));
    let mut broken = HistoryBuilder::new();
    broken.create().stored(1).reads(&[]);
    let mut history = hard.history();
    let (after, many) = (history.events.len() as u64 * 2, history.events.len() as u32);
    for mut event in broken.history().events {
        event.id += many;
        event.stream = "log-3".into();
        event.invoked.order += after;
        event.returned = event.returned.map(|at| Timestamp {
            order: at.order + after,
            ..at
        });
        history.events.push(event);
    }
    let verdict = linearizable(&history);
    assert!(
        matches!(&verdict, Verdict::Broken { because, .. } if because.starts_with("log-3")),
        "{verdict:?}"
    );
}
