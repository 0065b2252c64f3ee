//! Hand-written valid and invalid histories of one stream.

use super::{Budget, Verdict, check_stream, linearizable as check};
use crate::checker::history_builder::{
    CONFLICT, DELETED, HistoryBuilder, MISSING, append, closing, created, new_log, offset, producing, read_behind,
    repeat, returned, stored_at, unknown,
};
use crate::history::{Answer, Append, Create, Ending, Op, Refusal, Stored};
use crate::record::Format;

/// Nineteen records may have been stored, and a HEAD showed so many. Trying all orders would take too long.
fn hard(count: u64, closed: bool) -> HistoryBuilder {
    let mut run = new_log();
    (1..20).fold(&mut run, HistoryBuilder::unknown).finds(count, closed);
    run
}

fn check_within(run: &HistoryBuilder, limit: impl FnOnce(&mut Budget)) -> Verdict {
    let mut budget = Budget::default();
    limit(&mut budget);
    check_stream(&run.history(), "log-0", budget)
}

#[test]
fn an_unknown_append_may_take_effect_long_after_but_once_and_not_before_it_is_sent() {
    let mut run = new_log();
    run.unknown(1).reads(&[]).stored(2).reads(&[2]);
    run.reads(&[2, 1]).satisfies(check);
    new_log().unknown(1).reads(&[1]).reads(&[1, 1]).violates(check);
    new_log().reads(&[1]).unknown(1).violates(check);
}

/// The delete is answered first, and so tried first. Then the append has no valid place, and no order of twenty writes of unknown
/// outcome makes up for it.
#[test]
fn a_wrong_branch_is_left_in_spite_of_many_unconfirmed_writes() {
    let mut run = new_log();
    for number in 100..120 {
        run.unknown(number).call(Op::Delete, unknown());
        run.call(Op::Create(Create::default()), unknown());
    }
    let (appending, deleting) = (run.stored_up_to(30).begin_append(31), run.begin(Op::Delete));
    run.end(deleting, DELETED).end(appending, stored_at(31));
    run.appends(append(32), MISSING).satisfies(check);
}

/// Thirty appends of different lengths got no answer. Six later ones were stored at offsets that leave room for exactly one each.
#[test]
fn an_answered_offset_shows_which_unconfirmed_write_lies_before_it() {
    let mut run = new_log();
    for number in 1..=30 {
        let len = append(number).len * number;
        run.appends(Append { len, ..append(number) }, unknown());
    }
    let mut tail = 0;
    for number in [29, 23, 17, 11, 5, 2] {
        tail += u64::from(number) + 1;
        run.appends(append(100 + number), stored_at(tail));
    }
    run.satisfies(check);
}

#[test]
fn a_length_that_no_choice_of_writes_gives_is_refuted_at_once() {
    let verdict = check_within(&hard(20, false), |it| it.steps = 1000);
    assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict:?}");
}

#[test]
fn a_head_returns_the_present_tail() {
    for count in 1..=3 {
        let mut run = new_log();
        run.stored_up_to(2).finds(count, false).satisfies_if(check, count == 2);
    }
}

#[test]
fn an_answered_offset_is_where_the_record_ends() {
    new_log().stored(1).appends(append(2), stored_at(3)).violates(check);
    // The write of unknown outcome lies between.
    let mut run = new_log();
    run.stored(1).unknown(9);
    run.appends(append(2), stored_at(3)).satisfies(check);
}

#[test]
fn opaque_offsets_are_learnt_and_must_grow() {
    for (token, is_valid) in [("b", true), ("c", true), ("a", false)] {
        let mut history = new_log().stored(1).stored(2).history();
        history.offsets_are_bytes = false;
        for (event, token) in history.events.iter_mut().zip(["Z", "a", token]) {
            if let Ending::Done(Answer::Created { next, .. } | Answer::Appended { next, .. }) = &mut event.ending {
                *next = Some(token.into());
            }
        }
        assert_eq!(check(&history).passes(), is_valid, "{token}");
    }
}

#[test]
fn not_found_is_valid_only_while_there_is_no_stream() {
    let mut run = HistoryBuilder::new();
    run.appends(append(1), MISSING).create().delete();
    run.appends(append(2), MISSING).satisfies(check);
    run.create().appends(append(3), MISSING).violates(check);
}

#[test]
fn a_create_finds_what_is_there() {
    let found = || created(false, Some(offset(0)));
    for (format, ending, is_valid) in [
        (Format::Bytes, found(), true),
        (Format::Bytes, CONFLICT, false),
        (Format::Text, CONFLICT, true),
        (Format::Text, found(), false),
    ] {
        let create = Op::Create(Create {
            content_type: format.content_type().into(),
            ..Create::default()
        });
        new_log().call(create, ending).satisfies_if(check, is_valid);
    }
}

#[test]
fn a_recreated_stream_has_nothing_of_the_old_one() {
    let mut run = new_log();
    run.stored(1).delete().create();
    run.reads(&[]).stored(2).reads(&[2]).satisfies(check);
    new_log().stored(1).delete().create().reads(&[1]).violates(check);
}

#[test]
fn a_producer_is_fenced_repeated_and_stopped_at_gaps() {
    let fenced = |epoch| Ending::Refused(Refusal::Fenced { epoch });
    let gap = |expected, received| Ending::Refused(Refusal::Gap { expected, received });
    for (append, ending, is_valid) in [
        (producing(2, 1, 1), stored_at(2), true),
        (producing(2, 2, 0), stored_at(2), true),
        (producing(2, 2, 1), stored_at(2), false),
        (producing(2, 1, 2), stored_at(2), false),
        (producing(2, 0, 5), stored_at(2), false),
        (producing(1, 1, 0), stored_at(2), false),
        (producing(1, 1, 0), repeat(0), true),
        (producing(1, 1, 0), repeat(1), false),
        (producing(2, 0, 5), fenced(1), true),
        (producing(2, 0, 5), fenced(2), false),
        (producing(2, 1, 1), fenced(1), false),
        (producing(2, 2, 1), Ending::Refused(Refusal::MustStartAtZero), true),
        (producing(2, 1, 1), Ending::Refused(Refusal::MustStartAtZero), false),
        (producing(2, 1, 3), gap(1, 3), true),
        (producing(2, 1, 1), gap(1, 1), false),
    ] {
        let mut run = new_log();
        run.produced(1, 1, 0).appends(append, ending);
        run.satisfies_if(check, is_valid);
    }
}

#[test]
fn a_repeat_needs_a_first_time() {
    new_log().appends(producing(1, 0, 0), repeat(0)).violates(check);
    let mut run = new_log();
    run.unknown_but_stored(producing(1, 0, 0));
    run.appends(producing(1, 0, 0), repeat(0)).satisfies(check);
}

#[test]
fn a_closed_stream_takes_no_append() {
    let mut run = new_log();
    run.stored(1).stores(closing()).stores(closing()).reads_closed(&[1]);
    run.refused(append(2), Refusal::Closed { next: Some(offset(1)) });
    run.finds(1, true).satisfies(check);
    new_log().stored(1).stores(closing()).finds(1, false).violates(check);
    new_log().stored(1).stores(closing()).stored(2).violates(check);
}

#[test]
fn only_the_append_that_closed_a_stream_may_be_repeated() {
    let last = Append {
        close: true,
        ..producing(2, 0, 1)
    };
    let mut run = new_log();
    run.produced(1, 0, 0).stores(last.clone());
    run.appends(last, repeat(1)).satisfies(check);
    run.appends(producing(1, 0, 0), repeat(1)).violates(check);
}

#[test]
fn a_stream_seq_grows() {
    let at = |number, seq: &str| Append {
        seq: Some(seq.into()),
        ..append(number)
    };
    let mut run = new_log();
    // Compared as bytes, 9 is above 10.
    run.stores(at(1, "10")).stored(2).stores(at(3, "9"));
    run.refused(at(4, "9"), Refusal::StreamSeq).satisfies(check);
    run.stores(at(5, "1")).violates(check);
    let mut run = new_log();
    run.stores(at(1, "1"));
    run.refused(at(2, "2"), Refusal::StreamSeq).violates(check);
}

#[test]
fn a_condition_is_met_or_refused() {
    let tagged = |count: u64, etag: &str| {
        let (stored, next, etag) = (Stored::Now, Some(offset(count)), Some(etag.into()));
        Ending::Done(Answer::Appended { stored, next, etag })
    };
    for (etag, ending, is_valid) in [
        ("\"two\"", stored_at(3), true),
        ("\"one\"", stored_at(3), false),
        ("\"one\"", Ending::Refused(Refusal::IfMatch), true),
        ("\"two\"", Ending::Refused(Refusal::IfMatch), false),
    ] {
        let (mut run, if_match) = (new_log(), Some(etag.into()));
        run.appends(append(1), tagged(1, "\"one\""));
        run.appends(append(2), tagged(2, "\"two\""));
        run.appends(Append { if_match, ..append(3) }, ending);
        run.satisfies_if(check, is_valid);
    }
}

#[test]
fn a_tail_that_shrinks_is_found_but_a_local_read_may_be_stale() {
    let refused = Ending::Refused(Refusal::BeyondTail);
    new_log().stored(1).call(read_behind(1, None), refused).violates(check);
    new_log().stored(1).reads_locally(&[]).satisfies(check);
}

#[test]
fn overlapping_calls_may_come_in_any_order() {
    let mut run = new_log();
    let (one, two, read) = (run.begin_append(1), run.begin_append(2), run.begin_read());
    run.end(read, returned(&[2])).end(one, stored_at(2));
    run.end(two, stored_at(1)).reads(&[2, 1]).satisfies(check);
}

#[test]
fn a_search_that_takes_too_many_steps_or_too_much_memory_is_undecided() {
    for (verdict, limit) in [
        (check_within(&hard(10, true), |it| it.steps = 1000), "step limit"),
        (check_within(&hard(10, true), |it| it.bytes = 200_000), "memory limit"),
    ] {
        let is_undecided = matches!(&verdict, Verdict::Unknown { because } if because.contains(limit));
        assert!(is_undecided, "{verdict:?}");
    }
}

#[test]
fn an_undecided_stream_does_not_hide_a_violation_on_another() {
    let verdict = check(&hard(10, true).on("log-3").create().stored(1).reads(&[]).history());
    let is_found = matches!(&verdict, Verdict::Violated { because, .. } if because.starts_with("log-3"));
    assert!(is_found, "{verdict:?}");
}
