//! Idle timeouts, repeated creates and closes, and transient producers.

use std::num::{NonZeroU32, NonZeroU64};

use super::*;

impl Command {
    fn idle_for(mut self, seconds: u32) -> Self {
        self.options.lifecycle.idle_timeout_s = NonZeroU32::new(seconds);
        self
    }

    fn attempt_of(mut self, nonce: u64) -> Self {
        self.options.lifecycle.request = NonZeroU64::new(nonce).map(|nonce| RequestId { nonce, first_index: 0 });
        self
    }

    fn transient(mut self, id: &str, seq: u64) -> Self {
        self.options.lifecycle.is_transient = true;
        self.by(id, 0, seq)
    }

    fn resent_after(mut self, seconds: u32) -> Self {
        self.options.lifecycle.retry_age_s = Some(seconds);
        self
    }
}

#[test]
fn only_appends_and_keep_alives_restart_the_idle_timeout() {
    let mut state = TestStream::default();
    let close_idle = |now_ms| command(Op::CloseIdle).at(now_ms);
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").idle_for(5), "created 0"),
            (create("text/plain").idle_for(6), "refused: conflict"),
            (close_idle(5_999), "alive 0 since 1000"),
            (append("late").at(9_000), "appended 4"),
            (close_idle(13_999), "alive 4 since 1000"),
            (command(Op::KeepAlive).at(14_000), "alive 4 since 1000"),
            (create("text/plain").at(18_000), "exists 4"),
            (command(Op::RenewTtl(RenewTtl { incarnation: 1 })), "alive 4 since 1000"),
            (close_idle(18_999), "alive 4 since 1000"),
            (close_idle(19_000), "appended 4 closed"),
            (command(Op::KeepAlive), "refused: closed at 4"),
            (close(""), "already 4 closed"),
        ],
    );
    let row = state.row.unwrap();
    assert_eq!((row.close_reason(), row.due_ms()), (Some(CloseReason::Abandoned), None));
}

#[test]
fn another_attempt_gets_the_original_outcome_until_the_stream_expires() {
    let put = |nonce| {
        create("text/plain")
            .body("a")
            .with_lifetime(Lifetime::ExpiresAt { ms: 2_000 })
            .attempt_of(nonce)
    };
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (put(1), "created 1"),
            (put(2), "exists 1"),
            (close("b").attempt_of(3), "appended 2 closed"),
            (close("b").attempt_of(3), "appended 2 closed"),
            (close("b").attempt_of(4), "refused: closed at 2"),
            (put(1), "created 1"),
        ],
    );
    assert_eq!(short(&state.apply(&put(1).at(2_000))), "refused: deleted meanwhile");
    assert_eq!(state.row, None);
}

#[test]
fn a_duplicate_of_a_transient_producer_has_its_original_offset() {
    let mut state = TestStream::stream("text/plain");
    state.row.as_mut().unwrap().producers = PRODUCERS_MAX;
    for seq in 0..9 {
        state.apply(&append("a").transient("p", seq));
        state.apply(&append("b"));
    }
    check_outcomes(
        &mut state,
        &[
            (append("a").transient("p", 1), "duplicate 3 of 0/8"),
            (append("a").transient("p", 0), "duplicate 18 of 0/8"),
            (append("a").by("p", 0, 2), "duplicate 5 of 0/8"),
            (close(""), "appended 18 closed"),
            (append("a").transient("p", 8), "duplicate 17 of 0/8"),
            (append("a").transient("p", 9), "refused: closed at 18"),
        ],
    );
}

#[test]
fn a_retry_that_may_be_forgotten_is_rejected() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("a").by("ordinary", 0, 0));
    state.apply(&append("a").transient("idle", 0));
    for seq in 0..2 {
        // The next row fills the cohort.
        state.row.as_mut().unwrap().lifecycle.cohorts.rows = (seq + 1) * u64::from(PRODUCERS_MAX) - 1;
        assert_eq!(
            short(&state.apply(&append("a").transient("idle", 0))),
            "duplicate 2 of 0/0"
        );
        state.apply(&append("a").transient("active", seq).at((seq + 1) * 100_000));
    }
    check_outcomes(
        &mut state,
        &[
            (
                append("a").transient("active", 0).resent_after(100),
                "duplicate 3 of 0/1",
            ),
            (append("a").transient("ordinary", 0), "duplicate 4 of 0/0"),
            (
                append("a").transient("idle", 0).resent_after(199),
                "refused: evicted, 0 received",
            ),
            (append("a").transient("idle", 1), "refused: gap, 0 expected, 1 received"),
            (append("a").transient("new", 0).resent_after(60), "appended 5 as 0/0"),
        ],
    );
}

#[test]
fn commands_rows_and_blocks_keep_the_new_fields() {
    let mut put = create("text/plain")
        .body("a")
        .closed()
        .idle_for(5)
        .attempt_of(7)
        .transient("p", 0);
    put.options.lifecycle.close_reason = Some(CloseReason::Failed);
    let mut state = TestStream::default();
    for command in [put, command(Op::KeepAlive), command(Op::CloseIdle)] {
        state.apply(&command);
        let (meta, body) = command.encode();
        assert_eq!((meta[0], Command::decode(&meta, body)), (LOG_FORMAT_MIN, Ok(command)));
    }
    let (name, row) = (delete().stream, state.row.unwrap());
    let ((incarnation, id), producer_state) = state.producer_states.pop_first().unwrap();
    assert_eq!(StreamRow::decode(&row.encode()).as_ref(), Ok(&row));
    assert_eq!(ProducerState::decode(&producer_state.encode()), Ok(producer_state));
    for row in [
        ImageRow::Stream { name, row },
        ImageRow::Producer {
            incarnation,
            id,
            producer_state,
        },
        ImageRow::LastDeletion { slot: 1, at: 2 },
    ] {
        let rows = vec![ImageRow::Sealed { at: 1 }, row];
        let block = encode_rows(&rows);
        for version in [5, block[0]] {
            assert_eq!(decode_rows(&[&[version], &block[1..]].concat()).as_ref(), Ok(&rows));
        }
    }
}
