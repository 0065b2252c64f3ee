//! Hand-written histories of streams with a retention policy of two seconds or of twenty records. Each call takes 1 ms.

use super::*;
use crate::checker::history_builder::{HistoryBuilder, append, gone, read_behind, returned_behind, unknown};

/// A stream that keeps twenty records of 32 bytes, and has got so many.
fn size(stored: u32) -> HistoryBuilder {
    let (mut run, age_s, bytes) = (HistoryBuilder::new(), None, Some(20 * u64::from(LEN_MIN)));
    run.create_with(|it| it.keeps = Some(Policy { age_s, bytes }));
    run.clock_error(100).stored_up_to(stored);
    run
}

/// A stream that keeps records for two seconds, and has got one. Its clocks are unknown.
fn age() -> HistoryBuilder {
    let (mut run, age_s, bytes) = (HistoryBuilder::new(), Some(2), None);
    run.create_with(|it| it.keeps = Some(Policy { age_s, bytes })).stored(1);
    run
}

impl HistoryBuilder {
    /// A read finds so many records deleted.
    fn has_deleted(&mut self, count: u64) -> &mut Self {
        self.call(read_behind(0, None), gone(count))
    }

    /// A read from behind `count` records, which returned these.
    fn reads_behind(&mut self, count: u64, numbers: impl IntoIterator<Item = u32>) -> &mut Self {
        let ending = returned_behind(count, &Vec::from_iter(numbers), false);
        self.call(read_behind(count, None), ending)
    }
}

#[test]
fn records_beyond_the_size_may_be_deleted() {
    let mut run = size(25);
    run.has_deleted(4).reads_behind(4, 5..=25);
    run.has_deleted(5).reads_behind(25, []).satisfies(check);
}

#[test]
fn a_record_that_is_deleted_too_early_is_found() {
    size(25).has_deleted(5).reads_behind(25, []).satisfies(check);
    size(25).has_deleted(6).reads_behind(25, []).violates(check);
    age().clock_error(100).pass(1_900).has_deleted(1).satisfies(check);
    age().clock_error(100).pass(1_500).has_deleted(1).violates(check);
}

#[test]
fn a_read_from_the_beginning_starts_at_the_earliest_offset() {
    for (begins, is_valid) in [(4, true), (5, true), (6, false)] {
        let (mut run, numbers) = (size(25), Vec::from_iter(begins + 1..=25));
        run.read_ends(returned_behind(begins.into(), &numbers, false));
        run.reads_behind(25, []).satisfies_if(check, is_valid);
    }
}

#[test]
fn with_unknown_clocks_no_record_is_too_young() {
    age().has_deleted(1).satisfies(check);
}

#[test]
fn an_earliest_offset_that_shrinks_is_found() {
    size(30).has_deleted(6).has_deleted(5).violates(check);
    size(25).has_deleted(5).reads_behind(4, 5..=25).violates(check);
}

#[test]
fn an_earliest_offset_inside_a_record_is_found() {
    let earliest = Some(format!("{:020}", 3 * 32 + 7));
    let refused = Ending::Refused(Refusal::Gone { earliest });
    size(30).call(read_behind(0, None), refused).violates(check);
}

#[test]
fn a_stream_that_keeps_too_much_is_found() {
    // Twenty records, an eighth of that, and one more.
    size(23).reads_behind(0, 1..=23).satisfies(check);
    size(24).reads_behind(0, 1..=24).violates(check);
}

#[test]
fn in_the_recovery_phase_old_records_are_deleted_in_time() {
    for (passes, is_valid) in [(4_000, true), (6_000, false)] {
        let mut run = age();
        // The first call of the recovery phase only marks the time.
        run.clock_error(100).begin_recovery().read_ends(unknown());
        run.pass(passes).satisfies(check);
        run.reads_behind(0, [1]).satisfies_if(check, is_valid);
    }
}

#[test]
fn records_that_change_their_positions_are_found() {
    size(3).reads_behind(1, [3, 2]).violates(check);
    // An acknowledged record is missing.
    size(3).reads_behind(1, [3]).violates(check);
    // A record with an unknown position lies between.
    let mut run = size(1);
    run.unknown_but_stored(append(2)).stored(3);
    run.reads_behind(1, [2, 3]).satisfies(check);
}

#[test]
fn a_tail_that_shrinks_is_found() {
    size(2).reads_behind(0, [1]).violates(check);
}
