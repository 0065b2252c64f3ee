//! Creating (protocol, 5.1) and deleting streams (5.3).

use super::*;

/// "Creates a new stream. If the stream already exists, the server MUST either return 200 OK if the existing stream's
/// configuration matches the request, or return 409 Conflict if it does not."
#[test]
fn a_create_of_an_existing_stream_must_have_the_same_configuration() {
    check_outcomes(
        &mut TestStream::default(),
        &[
            (create("text/plain"), "created 0"),
            (create("text/plain"), "exists 0"),
            // Case and parameters are ignored.
            (create("TEXT/Plain"), "exists 0"),
            (create("text/plain; charset=utf-8"), "exists 0"),
            (create("application/octet-stream"), "refused: conflict"),
            // The closed state is part of the configuration.
            (create("text/plain").closed(), "refused: conflict"),
            (append("ab"), "appended 2"),
            (create("text/plain"), "exists 2"),
            (close(""), "appended 2 closed"),
            (create("text/plain"), "refused: conflict"),
            (create("text/plain").closed(), "exists 2 closed"),
        ],
    );
}

/// "If provided, these bytes form the first content of the stream."
#[test]
fn the_body_of_a_create_is_stored_once() {
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").body("first"), "created 5"),
            (create("text/plain").body("first"), "exists 5"),
            (create("text/plain").body("other"), "exists 5"),
        ],
    );
    assert_eq!(state.text(), "first");
}

#[test]
fn a_stream_can_be_created_closed() {
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").body("all").closed(), "created 3 closed"),
            (create("text/plain").body("all").closed(), "exists 3 closed"),
            (append("more"), "refused: closed at 3"),
        ],
    );
    assert_eq!(state.text(), "all");
}

/// The first bytes of a `PUT` are the producer's first append, and their `Stream-Seq` counts as that of any.
#[test]
fn the_body_of_a_create_can_have_sequence_headers() {
    let begin = || create("text/plain").body("one").by("p", 3, 0).seq("b");
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (begin().by("p", 3, 1), "refused: gap, 0 expected, 1 received"),
            (begin(), "created 3"),
            // Retries, as a create and as an append.
            (begin(), "duplicate 3 of 3/0"),
            (append("one").by("p", 3, 0).seq("b"), "duplicate 3 of 3/0"),
            (append("two").by("p", 3, 1).seq("b"), "refused: seq not above b"),
            (append("two").by("p", 3, 1).seq("c"), "appended 6 as 3/1"),
            (begin(), "duplicate 6 of 3/1"),
            // With another content type, it is no retry.
            (create("a/b").body("one").by("p", 3, 0), "refused: conflict"),
            // Another producer has stored nothing by that, and still starts at 0.
            (begin().by("q", 0, 0), "exists 6"),
            (append("x").by("q", 0, 1), "refused: gap, 0 expected, 1 received"),
            (append("!").by("q", 0, 0), "appended 7 as 0/0"),
            (close(""), "appended 7 closed"),
            // At the first attempt, the stream was open; for other creates, the configuration differs.
            (begin(), "duplicate 7 closed of 3/1"),
            (create("text/plain"), "refused: conflict"),
            (delete(), "deleted"),
            // A new incarnation knows no producers.
            (begin(), "created 3"),
            (append("two").by("p", 3, 1), "appended 6 as 3/1"),
        ],
    );
    assert_eq!(state.text(), "onetwo");
    assert_eq!(state.row.expect("there").producers, 1);
}

#[test]
fn retries_of_a_create_that_closes_the_stream_are_duplicates() {
    let all = || create("text/plain").body("all").closed().by("p", 0, 0);
    check_outcomes(
        &mut TestStream::default(),
        &[
            (all(), "created 3 closed"),
            (all(), "duplicate 3 closed of 0/0"),
            (close("all").by("p", 0, 0), "duplicate 3 closed of 0/0"),
            (append("more").by("p", 0, 1), "refused: closed at 3"),
        ],
    );
}

/// The same transition deletes the expired stream with its producers.
#[test]
fn a_create_after_expiry_is_no_duplicate() {
    let begin = || {
        let window = Lifetime::Ttl { ms: 1_000 };
        create("text/plain").with_lifetime(window).body("one").by("p", 0, 0)
    };
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (begin().at(1_000), "created 3"),
            (begin().at(1_500), "duplicate 3 of 0/0"),
        ],
    );
    let before = state.position().incarnation;
    check_outcomes(&mut state, &[(begin().at(9_000), "created 3")]);
    assert_ne!(state.position().incarnation, before);
    assert_eq!(state.producer_states.len(), 1);
}

#[test]
fn a_stream_created_after_a_deletion_is_independent_of_the_old_one() {
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (delete(), "refused: not found"),
            (create("text/plain"), "created 0"),
            (append("old").by("p", 0, 0).seq("b"), "appended 3 as 0/0"),
        ],
    );
    let before = state.tag();
    let old = state.row.clone().expect("there").incarnation;
    assert_eq!(
        state.evaluate(&delete()).dropped,
        Some(old),
        "the rows and bytes of the old one are garbage"
    );
    check_outcomes(
        &mut state,
        &[
            (delete(), "deleted"),
            (delete(), "refused: not found"),
            (append("x"), "refused: not found"),
            // Another content type is no conflict.
            (create("text/html"), "created 0"),
            // The producers and the Stream-Seq of the old stream are gone.
            (
                append("new").of_type("text/html").by("p", 0, 0).seq("a"),
                "appended 3 as 0/0",
            ),
        ],
    );
    assert_eq!(state.text(), "new");
    assert_ne!(state.tag(), before, "same length, but another incarnation");
}

#[test]
fn an_incarnation_is_the_log_index_of_the_creating_entry() {
    let log_position = LogPosition {
        index: 4711,
        last_now_ms: 0,
    };
    let transition = apply(StateRead::default(), &create("text/plain"), log_position);
    let RowChange::Put(row) = transition.row else {
        panic!("created")
    };
    assert_eq!(row.incarnation, 4711);
}

/// A leader's clock may be behind that of its predecessor.
#[test]
fn time_never_goes_back() {
    let at = |now_ms, last_now_ms| {
        let command = create("text/plain").at(now_ms);
        let transition = apply(StateRead::default(), &command, LogPosition { index: 1, last_now_ms });
        let RowChange::Put(row) = transition.row else {
            panic!("created")
        };
        (transition.now_ms, row.created_ms)
    };
    assert_eq!(at(2_000, 1_000), (2_000, 2_000));
    assert_eq!(at(1_000, 2_000), (2_000, 2_000));
    // Refused commands advance the time, too.
    let refused = apply(
        StateRead::default(),
        &delete(),
        LogPosition {
            index: 1,
            last_now_ms: 0,
        },
    );
    assert_eq!((refused.now_ms, refused.row), (1_000, RowChange::Keep));
}
