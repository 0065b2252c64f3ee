//! Patterns, compared with a naive matcher.

use proptest::prelude::*;

use super::*;
use crate::stream::BadName;
use crate::stream::subscription::trie::Trie;

fn parse(text: &str) -> Pattern {
    Pattern::parse(text).expect("a valid pattern")
}

/// The definition, by backtracking.
fn naive(pattern: &[&str], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], _) => path.is_empty(),
        (["**", rest @ ..], _) => (0..=path.len()).any(|skipped| naive(rest, &path[skipped..])),
        (_, []) => false,
        ([first, rest @ ..], [segment, tail @ ..]) => (*first == "*" || first == segment) && naive(rest, tail),
    }
}

#[test]
fn patterns_are_normalized_like_paths() {
    for (text, normalized, prefix) in [
        ("/a/b/*/c/", "a/b/*/c", "a/b"),
        ("_default/x", "x", "x"),
        ("_default/*", "*", ""),
        ("_default/**", "_default/**", "_default"),
        ("**", "**", ""),
        ("a*/**", "a*/**", "a*"),
    ] {
        let pattern = parse(text);
        assert_eq!((pattern.as_str(), pattern.literal_prefix()), (normalized, prefix));
        assert_eq!(parse(normalized), pattern);
    }
}

#[test]
fn invalid_patterns_are_refused() {
    let long = "x".repeat(PATTERN_BYTES_MAX + 1);
    for (text, bad) in [
        (long.as_str(), BadPattern::TooLong),
        ("**/**/**/**/**", BadPattern::TooManyGlobstars),
        ("/", BadPattern::Path(BadName::Empty)),
        ("a//*", BadPattern::Path(BadName::Empty)),
        ("a/../*", BadPattern::Path(BadName::Dots)),
        ("a\0", BadPattern::Path(BadName::Control)),
        ("__ds/*", BadPattern::Path(BadName::Reserved)),
    ] {
        assert_eq!(Pattern::parse(text), Err(bad), "{text}");
    }
}

#[test]
fn patterns_match_the_shortest_path_and_no_reserved_stream() {
    assert!(parse("*").matches(&name("_default/x")) && !parse("*/x").matches(&name("x")));
    assert!(!parse("a/b").matches(&name("_default/a/b")));
    assert!(!parse("a*").matches(&name("ab")));
    assert!(!parse("**").matches(&StreamName::roster()));
}

/// Backtracking would try some 10^9 ways here.
#[test]
fn the_longest_patterns_and_paths_are_matched() {
    let path = name(&["a"; 512].join("/"));
    assert!(!parse("**/a/**/a/**/a/**/b").matches(&path));
    assert!(parse(&["*"; 512].join("/")).matches(&path));
    assert!(!parse(&["*"; 511].join("/")).matches(&path));
    for before in [63, 64, 65, 500] {
        assert!(
            parse(&format!("{}**/a", "a/".repeat(before))).matches(&path),
            "{before}"
        );
    }
}

fn patterns() -> impl Strategy<Value = Vec<Vec<&'static str>>> {
    let segment = prop::sample::select(vec!["a", "a", "b", "*", "*", "**"]);
    let is_valid = |pattern: &Vec<&str>| pattern.iter().filter(|segment| **segment == "**").count() <= GLOBSTARS_MAX;
    prop::collection::vec(
        prop::collection::vec(segment, 1..11).prop_filter("too many **", is_valid),
        1..30,
    )
}

proptest! {
    #[test]
    fn automata_and_the_trie_agree_with_the_naive_matcher(
        patterns in patterns(),
        path in prop::collection::vec(prop::sample::select(vec!["a", "a", "a", "b", "*"]), 1..12),
    ) {
        let stream = name(&path.join("/"));
        let mut trie = Trie::default();
        let mut expected = Vec::new();
        let reference = |incarnation| SubscriptionRef { id: id(), incarnation };
        for (number, segments) in (0..).zip(&patterns) {
            let pattern = parse(&segments.join("/"));
            let matches = naive(segments, &path);
            prop_assert_eq!(pattern.matches(&stream), matches, "{}", pattern);
            expected.extend(matches.then_some(number));
            let watch = Watch {
                reports_closes: false,
                triggers: Default::default(),
                subscription: reference(number),
                target: Target::Pattern(pattern.clone()),
                version: 1,
                excluded: None,
                index: 1,
                installed_ms: 0,
                is_confirmed: true,
                start: None,
            };
            trie.insert(&pattern, &watch);
        }
        let mut found: Vec<u64> = trie.matching(&stream).iter().map(|watch| watch.subscription.incarnation).collect();
        found.sort_unstable();
        prop_assert_eq!(found, expected);
        for (number, segments) in (0..).zip(&patterns) {
            trie.remove(&parse(&segments.join("/")), &reference(number));
        }
        prop_assert_eq!(trie, Trie::default());
    }
}
