//! Appending (protocol, 5.2), and idempotent producers (5.2.1).

use super::*;

#[test]
fn an_append_is_stored_at_the_tail() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("hello"), "appended 5"),
            (append(" "), "appended 6"),
            (append("world"), "appended 11"),
        ],
    );
    assert_eq!(state.text(), "hello world");
}

/// "Servers MUST reject POST requests with an empty body."
#[test]
fn an_append_needs_a_body_or_a_close() {
    check_outcomes(&mut TestStream::stream("text/plain"), &[(append(""), "refused: empty")]);
}

/// "Servers MUST return 409 Conflict when the content type is valid but does not match the stream's configured type."
#[test]
fn the_body_must_have_the_content_type_of_the_stream() {
    check_outcomes(
        &mut TestStream::stream("text/plain; charset=utf-8"),
        &[
            (
                append("a").of_type("text/html; charset=utf-8"),
                "refused: not text/plain; charset=utf-8",
            ),
            (append("a").of_type("TEXT/PLAIN;charset=UTF-8"), "appended 1"),
            // `fetch` adds a charset to text.
            (append("a").of_type("text/plain"), "appended 2"),
            (
                append("a").of_type("application/json"),
                "refused: not text/plain; charset=utf-8",
            ),
        ],
    );
}

/// "If provided and less than or equal to the last appended sequence (as determined by lexicographic comparison), the
/// server MUST return 409 Conflict." Scoped per stream.
#[test]
fn stream_seq_must_grow_compared_byte_by_byte() {
    check_outcomes(
        &mut TestStream::stream("text/plain"),
        &[
            (append("a").seq("09"), "appended 1"),
            (append("a").seq("10"), "appended 2"),
            (append("a").seq("10"), "refused: seq not above 10"),
            (append("a").seq("1"), "refused: seq not above 10"),
            (append("a").seq("2"), "appended 3"),
            // They are not compared as numbers.
            (append("a").seq("10"), "refused: seq not above 2"),
            // Capital letters sort before small ones.
            (append("a").seq("a"), "appended 4"),
            (append("a").seq("B"), "refused: seq not above a"),
            // An append without one is accepted, and does not change the last one.
            (append("a"), "appended 5"),
            (append("a").seq("a"), "refused: seq not above a"),
            (append("a").seq("ä"), "appended 6"),
        ],
    );
}

/// The pseudo-code of 5.2.1, row by row.
#[test]
fn a_producers_append_is_stored_once() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            // An unknown producer starts at 0, in any epoch. A later append has overtaken the first one.
            (append("x").by("p", 0, 1), "refused: gap, 0 expected, 1 received"),
            (append("x").by("p", 3, 2), "refused: gap, 0 expected, 2 received"),
            (append("a").by("p", 3, 0), "appended 1 as 3/0"),
            // if epoch < state.epoch: 403, whatever the seq.
            (append("x").by("p", 2, 9), "refused: fenced by 3"),
            (append("x").by("p", 0, 0), "refused: fenced by 3"),
            // if seq <= state.lastSeq: 204, and the body is not looked at.
            (append("a").by("p", 3, 0), "duplicate 1 of 3/0"),
            (append("other").by("p", 3, 0), "duplicate 1 of 3/0"),
            // if seq == state.lastSeq + 1: accept.
            (append("b").by("p", 3, 1), "appended 2 as 3/1"),
            (append("c").by("p", 3, 2), "appended 3 as 3/2"),
            // A duplicate answers the highest seq accepted, not the one sent.
            (append("a").by("p", 3, 0), "duplicate 3 of 3/2"),
            // if seq > state.lastSeq + 1: 409 with both numbers.
            (append("x").by("p", 3, 4), "refused: gap, 3 expected, 4 received"),
            // if epoch > state.epoch: seq must be 0.
            (append("x").by("p", 4, 3), "refused: 3 is no start"),
            (append("d").by("p", 4, 0), "appended 4 as 4/0"),
            (append("x").by("p", 3, 3), "refused: fenced by 4"),
            // Other producers, and appends without a producer, are independent.
            (append("e").by("q", 0, 0), "appended 5 as 0/0"),
            (append("f"), "appended 6"),
            (append("d").by("p", 4, 0), "duplicate 6 of 4/0"),
        ],
    );
    assert_eq!(state.text(), "abcdef");
    assert_eq!(state.row.expect("there").producers, 2);
}

#[test]
fn the_state_of_a_producer_has_the_offset_and_time_of_its_last_append() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("abc").by("p", 1, 0).at(5_000));
    let producer_state = state.producer_states.values().next().expect("there");
    assert_eq!(
        *producer_state,
        ProducerState {
            epoch: 1,
            seq: 0,
            next: Offset(3),
            used_ms: 5_000,
            closed: false,
            transient: None,
        }
    );
}

/// Content type, Stream-Seq, producer, If-Match.
#[test]
fn the_first_reason_for_a_refusal_is_answered() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("a").by("p", 1, 0).seq("m"));
    let wrong_type = |command: Command| command.of_type("text/html");
    let all_wrong = || append("x").by("p", 0, 5).seq("a").if_match("\"0:0:0\"");
    check_outcomes(
        &mut state,
        &[
            (wrong_type(all_wrong()), "refused: not text/plain"),
            (all_wrong(), "refused: seq not above m"),
            (all_wrong().seq("n"), "refused: fenced by 1"),
            (
                all_wrong().seq("n").by("p", 1, 5),
                "refused: gap, 1 expected, 5 received",
            ),
            (all_wrong().seq("n").by("p", 1, 1), "refused: if-match"),
            // A duplicate has the Stream-Seq already stored and the earlier tag, which are no reasons to refuse it.
            (
                append("a").by("p", 1, 0).seq("m").if_match("\"1:0:0\""),
                "duplicate 1 of 1/0",
            ),
            // With another content type, it is no duplicate.
            (wrong_type(append("a").by("p", 1, 0)), "refused: not text/plain"),
        ],
    );
    state.apply(&close(""));
    check_outcomes(&mut state, &[(wrong_type(all_wrong()), "refused: closed at 1")]);
}

#[test]
fn the_number_of_producers_of_a_stream_is_bounded() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("a").by("known", 0, 0));
    state.row.as_mut().expect("there").producers = PRODUCERS_MAX - 1;
    check_outcomes(
        &mut state,
        &[
            (append("b").by("last", 0, 0), "appended 2 as 0/0"),
            (append("x").by("one more", 0, 0), "refused: too many producers"),
            // Known producers go on, also with a new epoch, and so do appends without a producer.
            (append("c").by("known", 0, 1), "appended 3 as 0/1"),
            (append("d").by("known", 1, 0), "appended 4 as 1/0"),
            (append("a").by("last", 0, 0), "duplicate 4 of 0/0"),
            (append("e"), "appended 5"),
        ],
    );
    assert_eq!(state.row.expect("there").producers, PRODUCERS_MAX);
}

/// The evicted producer may retry an append that is stored already. So a producer that continues after an eviction gets
/// another refusal than a gap, which it would wait for to close.
#[test]
fn a_full_stream_evicts_the_producer_that_has_been_idle_longest() {
    let evict = |idle_ms| command(Op::EvictProducer(EvictProducer { idle_ms }));
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("a").by("b", 0, 0).at(2_000), "appended 1 as 0/0"),
            (append("b").by("a", 0, 0).at(2_000), "appended 2 as 0/0"),
            (append("c").by("old", 0, 0).at(2_001), "appended 3 as 0/0"),
            (append("d").by("b", 0, 1).at(2_002), "appended 4 as 0/1"),
            (evict(0).at(9_000), "alive 4 since 1000"),
        ],
    );
    assert_eq!(state.producer_states.len(), 3, "there was room");
    state.row.as_mut().expect("there").producers = PRODUCERS_MAX;
    check_outcomes(
        &mut state,
        &[
            (append("x").by("new", 0, 1), "refused: gap, 0 expected, 1 received"),
            (append("x").by("new", 0, 0), "refused: too many producers"),
            (evict(7_001), "refused: too many producers"),
            (evict(7_000), "alive 4 since 1000"),
            (evict(0), "alive 4 since 1000"),
            (append("e").by("new", 0, 0), "appended 5 as 0/0"),
            (append("x").by("newer", 0, 0), "refused: too many producers"),
            // `a` was evicted: `b`, idle since the same time, has written again.
            (append("x").by("a", 0, 1), "refused: evicted, 1 received"),
            (append("x").by("newer", 0, 1), "refused: evicted, 1 received"),
            (append("c").by("old", 0, 0), "duplicate 5 of 0/0"),
            (append("f").by("b", 0, 2), "appended 6 as 0/2"),
            (evict(0), "alive 6 since 1000"),
            (append("x").by("old", 0, 1), "refused: evicted, 1 received"),
        ],
    );
    assert_eq!(state.text(), "abcdef");
}

#[test]
fn fields_that_are_too_long_are_refused() {
    let long = |bytes: usize| "x".repeat(bytes + 1);
    check_outcomes(
        &mut TestStream::stream("text/plain"),
        &[
            (
                append("a").of_type(&long(CONTENT_TYPE_BYTES_MAX)),
                "refused: too long: ContentType",
            ),
            (create(&long(CONTENT_TYPE_BYTES_MAX)), "refused: too long: ContentType"),
            (
                append("a").seq(&long(STREAM_SEQ_BYTES_MAX)),
                "refused: too long: StreamSeq",
            ),
            (
                append("a").by(&long(PRODUCER_ID_BYTES_MAX), 0, 0),
                "refused: too long: ProducerId",
            ),
            (append("a").by("", 0, 0), "refused: too long: ProducerId"),
            (
                append("a").by("p", PRODUCER_NUMBER_MAX + 1, 0),
                "refused: too long: ProducerNumber",
            ),
            (
                append("a").by("p", 0, PRODUCER_NUMBER_MAX + 1),
                "refused: too long: ProducerNumber",
            ),
            (
                append("a").by("p", PRODUCER_NUMBER_MAX, 0),
                "appended 1 as 9007199254740991/0",
            ),
        ],
    );
    let stream = StreamName::from_parts("b", &long(NAME_BYTES_MAX));
    check_outcomes(
        &mut TestStream::default(),
        &[(
            Command {
                stream,
                ..create("a/b")
            },
            "refused: too long: Name",
        )],
    );
}

#[test]
fn a_stream_cannot_grow_past_the_largest_offset() {
    let mut state = TestStream::stream("text/plain");
    state.row.as_mut().expect("there").tail = Offset(u64::MAX - 1);
    check_outcomes(&mut state, &[(append("ab"), "refused: full")]);
}

/// Replicas compare digests of outcomes, also with a replica of an earlier version.
#[test]
fn a_gap_before_the_first_append_has_the_digest_of_earlier_versions() {
    let mut state = TestStream::stream("text/plain");
    let early = state.apply(&append("x").by("p", 0, 7));
    let before = Outcome::Refused(Refusal::MustStartAtZero { received: 7 });
    assert_ne!(early, before);
    assert_eq!(early.encode_for_digest(), before.encode());
    state.apply(&append("x").by("p", 0, 0));
    let gap = state.apply(&append("x").by("p", 0, 7));
    assert_eq!(gap.encode_for_digest(), gap.encode());
}
