//! JSON mode of `+json` types.

use super::*;

const LD: &str = "application/ld+json";

#[test]
fn the_suffix_belongs_to_the_subtype() {
    for yes in [LD, "Application/Problem+JSON; charset=utf-8", "a/b+c+json"] {
        assert!(has_json_suffix(yes), "{yes}");
    }
    for no in ["application/json", "a/b+json-seq", "a/b+json+gzip", "a/b; x=y+json"] {
        assert!(!has_json_suffix(no), "{no}");
    }
}

#[test]
fn creates_and_appends_must_state_the_mode_of_the_stream() {
    for json_mode in [false, true] {
        let in_mode = |command: Command, json: bool| if json { command.in_json_mode() } else { command };
        let (right, wrong) = (|it| in_mode(it, json_mode), |it| in_mode(it, !json_mode));
        let mut state = TestStream::default();
        check_outcomes(
            &mut state,
            &[
                (right(create(LD)), "created 0"),
                (right(create(LD)), "exists 0"),
                (wrong(create(LD)), "refused: conflict"),
                (right(append("1\n").of_type(LD)), "appended 2"),
                (wrong(append("1\n").of_type(LD)), "refused: not application/ld+json"),
                (close(""), "appended 2 closed"),
            ],
        );
        assert_eq!(state.row.expect("there").is_json(), json_mode);
    }
}

#[test]
fn a_wake_event_is_appended_to_any_open_json_stream() {
    let event = || command(Op::WakeEvent).body("1\n");
    for (stream, expected) in [
        (create("application/json"), "appended 2"),
        (create(LD).in_json_mode(), "appended 2"),
        (create(LD), "refused: not application/ld+json"),
        (create("text/plain"), "refused: not text/plain"),
    ] {
        check_outcomes(
            &mut TestStream::default(),
            &[(stream, "created 0"), (event(), expected)],
        );
    }
    let mut state = TestStream::default();
    assert_eq!(state.apply(&event()), Outcome::Refused(Refusal::NotFound));
    state.apply(&create("application/json").closed());
    assert!(matches!(
        state.apply(&event()),
        Outcome::Refused(Refusal::Closed { .. })
    ));
}

/// Golden: these bytes are in journals and indexes.
#[test]
fn only_json_mode_needs_the_new_versions() {
    let plain = TestStream::stream(LD).row.expect("there");
    let row = StreamRow {
        json_mode: true,
        ..plain.clone()
    };
    assert_eq!(hex(&row.encode()), format!("02{}01", &hex(&plain.encode())[2..]));
    assert_eq!((plain.encode()[0], StreamRow::decode(&row.encode())), (1, Ok(row)));

    let golden = "06000001 e807085f64656661756c74036c6f6700136170706c69636174696f6e2f6c642b6a736f6e0000000000000000";
    assert_reads(golden, &create(LD).in_json_mode());
}
