//! Closing (protocol, Stream Closure).

use super::*;

#[test]
fn a_close_may_have_a_body() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("a"), "appended 1"),
            (close("last"), "appended 5 closed"),
            // A close without a body is idempotent.
            (close(""), "already 5 closed"),
            (close("more"), "refused: closed at 5"),
            (append("more"), "refused: closed at 5"),
        ],
    );
    assert_eq!(state.text(), "alast");
    check_outcomes(
        &mut TestStream::stream("text/plain"),
        &[(close(""), "appended 0 closed"), (close(""), "already 0 closed")],
    );
}

#[test]
fn the_content_type_of_a_close_without_a_body_is_ignored() {
    check_outcomes(
        &mut TestStream::stream("text/plain"),
        &[(close("").of_type("application/json"), "appended 0 closed")],
    );
    check_outcomes(
        &mut TestStream::stream("text/plain"),
        &[(close("x").of_type("application/json"), "refused: not text/plain")],
    );
}

#[test]
fn a_missing_stream_cannot_be_closed() {
    check_outcomes(&mut TestStream::default(), &[(close(""), "refused: not found")]);
}

#[test]
fn a_close_without_a_body_advances_its_producer() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("a").by("p", 0, 0), "appended 1 as 0/0"),
            (close("").by("p", 0, 2), "refused: gap, 1 expected, 2 received"),
            (close("").by("p", 0, 1), "appended 1 closed as 0/1"),
        ],
    );
    let producer_state = state.producer_states.values().next().expect("there");
    assert_eq!((producer_state.seq, producer_state.closed), (1, true));
}

/// "Same closing tuple again: 204. Any other append to a closed stream: 409."
#[test]
fn only_the_closing_tuple_is_a_duplicate_of_the_close() {
    let closings = [(close("end").by("p", 1, 0), 3), (close("").by("p", 1, 0), 0)];
    for (closing, tail) in closings {
        let mut state = TestStream::stream("text/plain");
        let refused = format!("refused: closed at {tail}");
        state.apply(&closing);
        check_outcomes(
            &mut state,
            &[
                (closing, &format!("duplicate {tail} closed of 1/0")),
                // Also with another body: the tuple identifies it.
                (close("other").by("p", 1, 0), &format!("duplicate {tail} closed of 1/0")),
                (close("").by("p", 1, 0), &format!("duplicate {tail} closed of 1/0")),
                (close("").by("p", 1, 1), &refused),
                (close("").by("p", 0, 1), &refused),
                (close("").by("q", 1, 0), &refused),
                (append("x").by("p", 2, 0), &refused),
                // Without a producer, it is enough that the stream is closed.
                (close(""), &format!("already {tail} closed")),
            ],
        );
    }
}

#[test]
fn after_a_close_without_a_producer_no_tuple_is_a_duplicate() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("a").by("p", 0, 0), "appended 1 as 0/0"),
            (close(""), "appended 1 closed"),
            (close("").by("p", 0, 0), "refused: closed at 1"),
            (append("a").by("p", 0, 0), "refused: closed at 1"),
        ],
    );
}

#[test]
fn a_close_must_have_a_greater_stream_seq() {
    let mut state = TestStream::stream("text/plain");
    check_outcomes(
        &mut state,
        &[
            (append("a").seq("b"), "appended 1"),
            (close("").seq("a"), "refused: seq not above b"),
            (close("").seq("c"), "appended 1 closed"),
        ],
    );
}
