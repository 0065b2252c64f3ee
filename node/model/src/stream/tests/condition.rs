//! Entity tags and conditions (RFC 9110, 8.8.3 and 13.1).

use super::*;

#[test]
fn a_conditional_write_needs_the_tag_of_the_present_tail() {
    let mut state = TestStream::stream("text/plain");
    assert_eq!(state.tag(), "\"1:0:0\"");
    let first = state.tag();
    check_outcomes(
        &mut state,
        &[
            (append("a").if_match(&first), "appended 1"),
            (append("b").if_match(&first), "refused: if-match"),
            (append("b").if_match("\"1:0:1\""), "appended 2"),
            // One tag of a list is enough.
            (append("c").if_match("\"1:0:1\", \"1:0:2\""), "appended 3"),
            // Only the end of the range is compared.
            (append("d").if_match("\"1:2:3\""), "appended 4"),
            (append("x").if_match("\"1:0:3\""), "refused: if-match"),
            (append("x").if_match("\"2:0:4\""), "refused: if-match"),
            (append("x").if_match("\"1:0:4:c\""), "refused: if-match"),
            // Weak tags and those of other servers never match.
            (append("x").if_match("W/\"1:0:4\""), "refused: if-match"),
            (append("x").if_match("\"xyzzy\""), "refused: if-match"),
            (append("e").if_match("*"), "appended 5"),
            (close("").if_match("\"1:0:5\""), "appended 5 closed"),
        ],
    );
    assert_eq!(state.text(), "abcde");
    assert_eq!(state.tag(), "\"1:0:5:c\"");
}

/// A condition counts only where the request would succeed without it.
#[test]
fn other_refusals_come_before_the_condition() {
    let stale = "\"9:0:0\"";
    let mut state = TestStream::default();
    check_outcomes(
        &mut state,
        &[
            (append("x").if_match(stale), "refused: not found"),
            (append("x").if_match("*"), "refused: not found"),
            (delete().if_match("*"), "refused: not found"),
            // The create would succeed without the condition, which no missing stream can match.
            (create("text/plain").if_match("*"), "refused: if-match"),
            (create("text/plain").if_match(stale), "refused: if-match"),
            (create("text/plain"), "created 0"),
            (create("text/plain").if_match(stale), "refused: if-match"),
            (create("text/html").if_match(stale), "refused: conflict"),
            (delete().if_match(stale), "refused: if-match"),
        ],
    );
    let tag = state.tag();
    check_outcomes(
        &mut state,
        &[
            (create("text/plain").if_match("*"), "exists 0"),
            (create("text/plain").if_match(&tag), "exists 0"),
            (close(""), "appended 0 closed"),
            (append("x").if_match(stale), "refused: closed at 0"),
            (delete().if_match(&tag), "refused: if-match"),
        ],
    );
    let tag = state.tag();
    check_outcomes(&mut state, &[(delete().if_match(&tag), "deleted")]);
}

fn etag(incarnation: u64, start: u64, end: u64, closed: bool) -> ETag {
    ETag {
        incarnation,
        start,
        end,
        closed,
        more: false,
        envelope: false,
        state_offsets: false,
    }
}

#[test]
fn a_condition_is_a_star_or_a_list_of_tags() {
    let tag = |etag| Tag { weak: false, etag };
    let table = [
        ("*", Ok(Condition::Any)),
        (" * ", Ok(Condition::Any)),
        ("\"1:2:3\"", Ok(Condition::Tags(vec![tag(etag(1, 2, 3, false))]))),
        ("\"1:2:3:c\"", Ok(Condition::Tags(vec![tag(etag(1, 2, 3, true))]))),
        (
            "W/\"1:2:3\"",
            Ok(Condition::Tags(vec![Tag {
                weak: true,
                etag: etag(1, 2, 3, false),
            }])),
        ),
        (
            "\"1:2:3\" ,, \"4:5:6\"",
            Ok(Condition::Tags(vec![
                tag(etag(1, 2, 3, false)),
                tag(etag(4, 5, 6, false)),
            ])),
        ),
        // A comma may stand within the quotes. Tags that are not ours are left out.
        (
            "\"a,b\", \"1:2:3\"",
            Ok(Condition::Tags(vec![tag(etag(1, 2, 3, false))])),
        ),
        ("\"\"", Ok(Condition::Tags(vec![]))),
        ("\"01:2:3\"", Ok(Condition::Tags(vec![]))),
        ("\"+1:2:3\"", Ok(Condition::Tags(vec![]))),
        ("\"1:2\"", Ok(Condition::Tags(vec![]))),
        ("\"1:2:3:d\"", Ok(Condition::Tags(vec![]))),
        ("\"1:2:3:c:\"", Ok(Condition::Tags(vec![]))),
        ("\"99999999999999999999:2:3\"", Ok(Condition::Tags(vec![]))),
        ("", Err(BadCondition::Syntax)),
        (",", Err(BadCondition::Syntax)),
        ("1:2:3", Err(BadCondition::Syntax)),
        ("\"1:2:3", Err(BadCondition::Syntax)),
        ("\"1:2:3\" \"4:5:6\"", Err(BadCondition::Syntax)),
        ("\"1:2:3\", *", Err(BadCondition::Syntax)),
        ("w/\"1:2:3\"", Err(BadCondition::Syntax)),
    ];
    for (header, parsed) in table {
        assert_eq!(Condition::parse(header), parsed, "{header}");
    }
    let many = |count: usize| vec!["\"a\""; count].join(",");
    assert_eq!(Condition::parse(&many(CONDITION_TAGS_MAX)), Ok(Condition::Tags(vec![])));
    assert_eq!(
        Condition::parse(&many(CONDITION_TAGS_MAX + 1)),
        Err(BadCondition::TooMany)
    );
}

/// Weak tags count, too.
#[test]
fn if_none_match_compares_whole_tags() {
    let now = etag(1, 0, 5, false);
    let has = |header: &str| Condition::parse(header).expect("legal").has(&now);
    assert!(has("*") && has("\"1:0:5\"") && has("W/\"1:0:5\"") && has("\"x\", \"1:0:5\""));
    assert!(!has("\"1:0:4\"") && !has("\"1:1:5\"") && !has("\"2:0:5\"") && !has("\"1:0:5:c\"") && !has("\"1:0:5:m\""));
}

/// RFC 9110, 13.1.2: any tag that matches, weakly, forbids a write.
#[test]
fn if_none_match_on_a_write_compares_the_tail() {
    let mut state = TestStream::stream("text/plain");
    state.apply(&append("abc"));
    let forbids = |state: &TestStream, header: &str| {
        Condition::parse(header)
            .expect("legal")
            .forbids_write(&state.position())
    };
    for header in ["*", "\"1:0:3\"", "\"1:2:3\"", "W/\"1:0:3\"", "\"x\", \"1:0:3\""] {
        assert!(forbids(&state, header), "{header}");
    }
    for header in ["\"1:0:2\"", "\"1:0:3:c\"", "\"2:0:3\"", "\"1:0:3:m\"", "\"x\""] {
        assert!(!forbids(&state, header), "{header}");
    }
    state.apply(&close(""));
    assert!(forbids(&state, "\"1:0:3:c\"") && !forbids(&state, "\"1:0:3\""));
}

#[test]
fn the_tag_of_an_envelope_matches_no_write() {
    let mut state = TestStream::stream("text/plain");
    let (plain, wrapped) = (state.tag(), state.tag().replace(":0\"", ":0:e\""));
    let condition = Condition::parse(&wrapped).expect("legal");
    let position = state.position();
    assert!(!condition.has(&position.etag()));
    assert!(!condition.forbids_write(&position) && !condition.matches_incarnation(position.incarnation));
    let logged = |header: &str| {
        let (meta, body) = append("x").if_match(header).encode();
        Command::decode(&meta, body).expect("just encoded")
    };
    check_outcomes(
        &mut state,
        &[
            (append("x").if_match(&wrapped), "refused: if-match"),
            (logged(&wrapped), "refused: if-match"),
            (logged(&format!("{wrapped}, {plain}")), "appended 1"),
        ],
    );
}
