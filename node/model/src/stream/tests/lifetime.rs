//! Expiry: when a stream expires, what renews its TTL, and that it never expires too early.

use proptest::prelude::*;

use super::*;

const TTL: Lifetime = Lifetime::Ttl { ms: 16_000 };

fn renew_ttl(incarnation: u64) -> Command {
    command(Op::RenewTtl(RenewTtl { incarnation }))
}

fn expire() -> Command {
    command(Op::Expire)
}

#[test]
fn a_ttl_is_extended_by_a_sixteenth_or_a_minute() {
    let table = [
        (Lifetime::Forever, None),
        (Lifetime::ExpiresAt { ms: 7 }, Some(7)),
        (Lifetime::Ttl { ms: 1 }, Some(101)),
        (Lifetime::Ttl { ms: 16_000 }, Some(17_100)),
        (Lifetime::Ttl { ms: 3_600_000 }, Some(3_660_100)),
        (Lifetime::Ttl { ms: u64::MAX }, Some(u64::MAX)),
    ];
    for (lifetime, deadline) in table {
        assert_eq!(lifetime.deadline_ms(100), deadline, "{lifetime:?}");
    }
}

#[test]
fn an_idle_stream_expires_after_its_ttl() {
    for (late, answer) in [
        (append("b"), "refused: not found"),
        (close(""), "refused: not found"),
        (delete(), "refused: not found"),
        (expire(), "refused: not found"),
        (renew_ttl(1), "refused: not found"),
    ] {
        let mut state = TestStream::default();
        state.apply(&create("text/plain").body("a").with_lifetime(TTL).at(1_000));
        assert!(!state.row.as_ref().expect("there").is_expired(17_999));
        let transition = state.evaluate(&late.at(18_000));
        assert_eq!(short(&transition.outcome), answer);
        assert_eq!((transition.row, transition.dropped), (RowChange::Delete, Some(1)));
    }
}

#[test]
fn a_stream_can_be_created_in_place_of_an_expired_one() {
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (
                create("text/plain").body("old").with_lifetime(TTL).at(1_000),
                "created 3",
            ),
            (create("text/html").at(17_999), "refused: conflict"),
            (create("text/html").if_match("*").at(17_999), "refused: conflict"),
            (create("text/html").at(18_000), "created 0"),
        ],
    );
    assert_eq!(state.row.as_ref().expect("there").incarnation, 4);
    assert_eq!(state.text(), "");
}

#[test]
fn no_condition_matches_an_expired_stream() {
    let mut state = TestStream::default();
    state.apply(&create("text/plain").with_lifetime(TTL).at(1_000));
    let late = create("text/plain").with_lifetime(TTL).if_match("*").at(18_000);
    assert_eq!(short(&state.apply(&late)), "refused: if-match");
    assert_eq!(state.row, None, "it is deleted all the same");
}

#[test]
fn only_appends_closes_and_noted_uses_renew_the_ttl() {
    let uses = [
        (append("b"), true),
        (close(""), true),
        (append("b").by("p", 0, 0), true),
        (renew_ttl(1), true),
        (renew_ttl(2), false),
        (expire(), false),
        (create("text/plain").with_lifetime(TTL), false),
        (append("b").of_type("a/b"), false),
    ];
    for (what, renews) in uses {
        let mut state = TestStream::default();
        state.apply(&create("text/plain").with_lifetime(TTL).at(1_000));
        state.apply(&what.clone().at(10_000));
        let deadline = state.row.as_ref().expect("there").deadline_ms();
        assert_eq!(deadline, Some(if renews { 27_000 } else { 18_000 }), "{what:?}");
    }
}

#[test]
fn duplicates_and_second_closes_renew_the_ttl_when_needed() {
    let mut state = TestStream::default();
    state.apply(&create("text/plain").with_lifetime(TTL).at(1_000));
    state.apply(&append("b").by("p", 0, 0).at(1_000));
    state.apply(&append("b").by("p", 0, 0).at(2_000));
    assert_eq!(state.row.as_ref().expect("there").last_used_ms, 1_000, "recent enough");
    state.apply(&append("b").by("p", 0, 0).at(3_000));
    assert_eq!(state.row.as_ref().expect("there").last_used_ms, 3_000);
    state.apply(&close("").at(3_000));
    state.apply(&close("").at(9_000));
    assert_eq!(state.row.as_ref().expect("there").last_used_ms, 9_000);
}

#[test]
fn a_fixed_expiry_time_never_moves() {
    let mut state = TestStream::default();
    let until = Lifetime::ExpiresAt { ms: 9_000 };
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").with_lifetime(until).at(1_000), "created 0"),
            (append("b").at(8_000), "appended 1"),
            (renew_ttl(1).at(8_999), "alive 1 since 1000"),
            (create("text/plain").with_lifetime(until).at(8_999), "exists 1"),
        ],
    );
    assert_eq!(short(&state.apply(&append("c").at(9_000))), "refused: not found");
    assert_eq!(state.row, None);
}

#[test]
fn the_lifetime_is_part_of_the_configuration() {
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").with_lifetime(TTL), "created 0"),
            (create("text/plain").with_lifetime(TTL), "exists 0"),
            (create("text/plain"), "refused: conflict"),
            (
                create("text/plain").with_lifetime(Lifetime::Ttl { ms: 16_001 }),
                "refused: conflict",
            ),
            (
                create("text/plain").with_lifetime(Lifetime::ExpiresAt { ms: 16_000 }),
                "refused: conflict",
            ),
        ],
    );
}

#[test]
fn only_expire_moves_the_deadline_key() {
    let mut state = TestStream::default();
    let at = |state: &TestStream| state.row.as_ref().expect("there").deadline_key_ms;
    state.apply(&create("text/plain").with_lifetime(TTL).at(1_000));
    assert_eq!(at(&state), Some(18_000));
    state.apply(&append("b").at(10_000));
    assert_eq!(at(&state), Some(18_000));
    state.apply(&expire().at(18_000));
    assert_eq!(at(&state), Some(27_000));
    assert_eq!(short(&state.apply(&expire().at(26_999))), "alive 1 since 10000");
    assert_eq!(short(&state.apply(&expire().at(27_000))), "refused: not found");
    assert_eq!(state.row, None);
}

/// A leader's clock may be behind that of its predecessor.
#[test]
fn an_expired_stream_stays_expired() {
    let mut state = TestStream::default();
    state.apply(&create("text/plain").with_lifetime(TTL).at(1_000));
    // Any command of the group advances its time.
    state.last_now_ms = 18_000;
    assert_eq!(short(&state.apply(&append("late").at(2_000))), "refused: not found");
}

fn any_use() -> impl Strategy<Value = Command> {
    let op = prop_oneof![
        Just(append("x")),
        Just(append("x").by("p", 0, 0)),
        Just(close("")),
        Just(expire()),
        (0..3_u64).prop_map(renew_ttl),
        Just(create("text/plain").with_lifetime(TTL)),
        Just(delete()),
    ];
    (op, 0..60_000_u64).prop_map(|(command, now_ms)| command.at(now_ms))
}

proptest! {
    /// After each accepted use, and after each read that need not be noted, a whole TTL remains.
    #[test]
    fn a_stream_never_expires_within_its_ttl_after_a_use(
        uses in prop::collection::vec(any_use(), 1..40),
        read_after_ms in 0..2_000_u64,
    ) {
        let mut state = TestStream::default();
        state.apply(&create("text/plain").with_lifetime(TTL).at(0));
        for command in uses {
            let used = !matches!(state.apply(&command), Outcome::Refused(_) | Outcome::Deleted | Outcome::Exists { .. })
                && !matches!(command.op, Op::Expire);
            let Some(row) = &state.row else { return Ok(()) };
            let (now, deadline) = (state.last_now_ms, row.deadline_ms().expect("it has a TTL"));
            if used {
                prop_assert!(deadline >= now + 16_000, "{command:?}");
            }
            let read = now + read_after_ms;
            if !row.needs_ttl_renewal(read) && !row.is_expired(read) {
                prop_assert!(deadline >= read + 16_000, "a read at {read} was not noted");
            }
            prop_assert!(row.deadline_key_ms.is_some_and(|key| key <= deadline), "it would be deleted too late");
        }
    }
}
