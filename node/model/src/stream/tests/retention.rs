//! Trimming, on request and by retention: whole appends, and never too much.

use proptest::prelude::*;

use super::*;

pub(super) fn trim(incarnation: u64, below: u64) -> Command {
    let below = Offset(below);
    command(Op::Trim(Trim { incarnation, below }))
}

pub(super) fn by_age(age_ms: u64) -> Retention {
    Retention {
        age_ms: Some(age_ms),
        bytes: None,
    }
}

pub(super) fn by_size(bytes: u64) -> Retention {
    Retention {
        age_ms: None,
        bytes: Some(bytes),
    }
}

fn earliest(state: &TestStream) -> u64 {
    state.position().earliest.0
}

#[test]
fn a_trim_moves_the_first_byte_at_most_to_the_tail() {
    check_outcomes(
        &mut TestStream::default(),
        &[
            (trim(1, 1), "refused: not found"),
            (create("text/plain").body("0123456789"), "created 10"),
            (trim(2, 4), "trimmed to 4"),
            (trim(2, 3), "trimmed to 4"),
            (trim(3, 5), "refused: not found"),
            (append("ab"), "appended 12"),
            (trim(2, 99), "trimmed to 12"),
            (append("cd"), "appended 14"),
        ],
    );
}

#[test]
fn appends_and_expire_delete_old_appends() {
    let mut state = TestStream::default();
    state.apply(&create("text/plain").with_retention(by_age(8_000)).at(0));
    assert_eq!(state.row.as_ref().expect("there").due_ms(), None, "there are no bytes");
    for at in 0..8 {
        state.apply(&append("ab").at(at * 1_000));
    }
    let row = state.row.clone().expect("there");
    assert_eq!((row.deadline_key_ms, row.due_ms()), (Some(8_000), Some(8_000)));
    state.apply(&command(Op::Expire).at(7_999));
    assert_eq!(earliest(&state), 0);
    state.apply(&command(Op::Expire).at(10_500));
    assert_eq!(earliest(&state), 6);
    assert_eq!(state.row.as_ref().expect("there").deadline_key_ms, Some(11_000));
    state.apply(&append("ab").at(12_000));
    assert_eq!(earliest(&state), 10);
    state.apply(&command(Op::Expire).at(60_000));
    let row = state.row.clone().expect("there");
    assert_eq!(
        (row.earliest, row.tail, row.deadline_key_ms),
        (Offset(18), Offset(18), None)
    );
}

#[test]
fn an_append_deletes_the_bytes_beyond_the_size() {
    let mut state = TestStream::default();
    state.apply(&create("text/plain").with_retention(by_size(80)));
    for number in 1..=100_u64 {
        state.apply(&append("0123456"));
        let left = number * 7 - earliest(&state);
        assert!(left >= (number * 7).min(80), "too much went");
        assert!(left <= 80 + 10 + 7, "{left} are left");
        assert_eq!(earliest(&state) % 7, 0, "whole appends");
    }
}

#[test]
fn the_retention_is_part_of_the_configuration_where_it_is_given() {
    let mut state = TestStream::default();
    let mut request = create("text/plain").with_retention(by_age(5));
    request.create().retention_default = Retention {
        age_ms: Some(9),
        bytes: Some(7),
    };
    check_outcomes(
        &mut state,
        &[
            (request, "created 0"),
            (create("text/plain"), "exists 0"),
            (create("text/plain").with_retention(by_age(5)), "exists 0"),
            (create("text/plain").with_retention(by_size(7)), "exists 0"),
            (create("text/plain").with_retention(by_age(9)), "refused: conflict"),
        ],
    );
    let retention = state.row.expect("there").retention;
    assert_eq!(
        retention,
        Retention {
            age_ms: Some(5),
            bytes: Some(7)
        }
    );
}

proptest! {
    #[test]
    fn retention_deletes_only_what_it_may_and_in_time(
        appends in prop::collection::vec((1..40_usize, 0..3_000_u64), 1..80),
        age_ms in prop::option::of(1..20_000_u64),
        bytes in prop::option::of(1..300_u64),
    ) {
        let mut state = TestStream::default();
        state.apply(&create("text/plain").with_retention(Retention { age_ms, bytes }).at(0));
        let (mut now, mut arrived) = (0, Vec::new());
        for (len, pause) in appends {
            now += pause;
            state.apply(&append(&"x".repeat(len)).at(now));
            let row = state.row.clone().expect("there");
            arrived.push((row.tail.0, now));
            prop_assert!(row.marks.len() <= 32);
            prop_assert!(row.earliest == Offset(0) || arrived.iter().any(|(end, _)| *end == row.earliest.0));
            let young = arrived.iter().find(|(end, _)| *end > row.earliest.0);
            for (end, at) in &arrived {
                if *end <= row.earliest.0 {
                    let old = age_ms.is_some_and(|age| at + age <= now);
                    let far = bytes.is_some_and(|bytes| row.tail.0 - end >= bytes);
                    prop_assert!(old || far, "{end} was deleted too early");
                }
            }
            if let (Some(age), Some((_, at))) = (age_ms, young) {
                prop_assert!(at + age + age / 8 + 1 > now, "what arrived at {at} is still there at {now}");
            }
            let wanted = row.due_ms();
            prop_assert!(wanted.is_none() || row.deadline_key_ms <= wanted, "it would be deleted too late");
        }
    }
}
