//! Rules over claims, and properties of the permission and template parsers.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::access::{
    claims::{self, Claims},
    template::Template,
};

fn rule(when: &str, on: &str) -> String {
    format!("[[jwt.rule]]\nwhen = {when}\non = {on}\nrights = ['read']\n")
}

fn granted(rules: &str, claims: Value) -> String {
    permissions(&with_secret("", rules), &sign(SECRET, None, claims)).expect("a valid token")
}

fn expand(template: &Template, a: &str, b: &str) -> Option<Scope> {
    let claims = serde_json::from_value(json!({ "a": a, "b": b })).expect("an object");
    template.expand(&Claims(claims)).ok()
}

#[test]
fn claim_values_are_inserted_literally() {
    let rules = rule("'authenticated'", "['users/{id}/', '=inbox/{id}']");
    let values = [
        "auth0|123",
        "f1c4f64e-0000-4000-8000-9f3f8f3a2b0e",
        "ann+x@example.org",
        "Zoë",
        "*",
        "=ann",
        "a%2Fb",
        "%2e%2e",
        "a,b",
        " ann read",
        "{sub}",
        "...",
    ];
    for id in values {
        let expected = format!("read:users/{id}/ read:=inbox/{id}");
        assert_eq!(granted(&rules, json!({ "id": id })), expected);
    }
}

#[test]
fn an_unusable_claim_value_grants_nothing_and_is_explained() {
    let access = with_secret("", &rule("'authenticated'", "['users/{id}/', '=u/x{id}', '{id}']"));
    let texts = ["", "/", "ann/", "ann/notes", "../bob", ".", "..", "a\nb", "a\0"].map(Value::from);
    let others = [
        json!("x".repeat(5000)),
        json!(null),
        json!(7),
        json!(true),
        json!(["a"]),
        json!({}),
    ];
    for id in texts.into_iter().chain(others) {
        let token = sign(SECRET, None, json!({ "id": id }));
        let grant = access.grant(Some(&token), NOW_MS).expect("a valid token");
        let missing = grant.check(Right::Read, Target::Any).expect_err("no permission");
        assert!(missing.to_string().contains("the claim id is"), "{missing}");
    }
}

#[test]
fn placeholders_work_in_buckets_and_with_nested_claims() {
    let table = [
        ("{t}", json!({ "t": "acme" }), "read:acme"),
        ("{t}/", json!({ "t": "_default" }), ""),
        ("{t}", json!({ "t": "__ds" }), ""),
        ("u/{sub}", json!({ "sub": "a*" }), "read:=u/a* read:u/a*/"),
        ("={t}", json!({ "t": "a" }), "read:=_default/a"),
        (
            "t-{t}/u/{sub}.d/log-*",
            json!({ "t": "a", "sub": "b" }),
            "read:t-a/u/b.d/log-*",
        ),
        ("o/{org.id}/", json!({ "org": { "id": "a" } }), "read:o/a/"),
        (
            "o/{https://a.example/t}/",
            json!({ "https://a.example/t": "a" }),
            "read:o/a/",
        ),
    ];
    for (template, claims, expected) in table {
        assert_eq!(
            granted(&rule("'authenticated'", &format!("['{template}']")), claims),
            expected
        );
    }
}

#[test]
fn only_subscribe_takes_the_scopes_of_subscriptions() {
    let rules = "[[jwt.rule]]\nwhen = 'authenticated'\non = ['users/{id}/', '=__ds/inbox-{id}', '{id}']\n\
                 rights = ['read', 'subscribe']\n";
    let expected = "read:users/ann/ subscribe:=__ds/inbox-ann read:ann";
    assert_eq!(granted(rules, json!({ "id": "ann" })), expected);
    let expected = "read:users/__ds/ subscribe:=__ds/inbox-__ds";
    assert_eq!(granted(rules, json!({ "id": "__ds" })), expected);
    let scope = "read:__ds/a subscribe:chat subscribe:__ds/chat-*";
    assert_eq!(granted("", json!({ "scope": scope })), "subscribe:__ds/chat-*");
}

#[test]
fn a_rule_applies_only_if_all_conditions_hold() {
    let table = [
        ("{ role = 'a' }", json!({ "role": "a" }), true),
        ("{ role = 'a' }", json!({ "role": ["b", "a"] }), true),
        ("{ role = ['a', 'b'] }", json!({ "role": "b" }), true),
        ("{ role = 'a' }", json!({ "role": "not a" }), false),
        ("{ role = 'a' }", json!({ "role": "A" }), false),
        ("{ role = 'a' }", json!({}), false),
        ("{ scp = 'a' }", json!({ "scp": "b a" }), true),
        ("{ scp = 'a' }", json!({ "scp": "ab" }), false),
        ("{ x.y = 1, ok = true }", json!({ "x": { "y": 1 }, "ok": true }), true),
        (
            "{ x.y = 1, ok = true }",
            json!({ "x": { "y": 1 }, "ok": "true" }),
            false,
        ),
        ("{ ok = false }", json!({}), false),
    ];
    for (when, claims, applies) in table {
        assert_eq!(
            granted(&rule(when, "'all'"), claims.clone()) == "read",
            applies,
            "{when} {claims}"
        );
    }
}

#[test]
fn an_ambiguous_rule_is_rejected_with_the_correct_spelling() {
    let on = |template: &str| rule("'authenticated'", &format!("['{template}']"));
    let table = [
        (on("users/{sub}*"), "\"users/{sub}/\""),
        (on("users/{sub}-*"), "every longer claim value"),
        (on("users/{a}-{b}/"), "two placeholders"),
        (on("users/{sub}/**"), "write \"users/{sub}/*\""),
        (on("*"), "on = \"all\""),
        (on("a/{sub}/,b"), "separately"),
        (on("users/${sub}/"), "{CLAIM}"),
        (on("users/{{sub}}/"), "{CLAIM}"),
        (on("users/{sub/"), "{CLAIM}"),
        (on("users/{}/"), "{CLAIM}"),
        (on("/users/{sub}/"), "matches no valid stream name"),
        (on("=users/{sub}/"), "matches no valid stream name"),
        (on("users/../{sub}/"), "matches no valid stream name"),
        (on("a").replace("read", "operate"), "whole cluster"),
        (on("a").replace("read", "subscribe"), "no scope for subscribe"),
        (on("a").replace("when = 'authenticated'", ""), "write when ="),
        (rule("{}", "'all'"), "lists no claim"),
        (rule("{ role = [] }", "'all'"), "non-empty list"),
    ];
    for (rules, expected) in table {
        let error = Rules::parse(&rules).expect_err(&rules).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn templates_that_can_give_two_users_one_stream_cause_a_warning() {
    let table = [
        ("=in/{sub}", "=in/{sub}-sent", true),
        ("u/{sub}/", "=u/{email}/log", true),
        ("u/{sub}/", "=u/{sub}", false),
        ("u/{sub}/", "=u/{email}", false),
        ("u/a-{sub}/", "u/b-{team}/", false),
        ("u/{sub}/", "t/{team}/", false),
        ("{team}", "{team}/u/{sub}/", false),
    ];
    for (a, b, collides) in table {
        let rules = Rules::parse(&rule("'authenticated'", &format!("['{a}', '{b}']"))).expect(a);
        assert_eq!(rules.warnings.len(), usize::from(collides), "{a} {b}");
    }
}

/// Texts from few pieces, so that they are often equal, prefixes of each other, or syntax.
fn pieces(pieces: &'static [&'static str], most: usize) -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(pieces), 0..=most).prop_map(|pieces| pieces.concat())
}

fn value() -> impl Strategy<Value = String> {
    pieces(&["x", "x", "x", "-", "-", "/", "*", ".", "=", "%2F", " ", "{a}"], 3)
}

fn template() -> impl Strategy<Value = Template> {
    let text = pieces(
        &[
            "x", "-", "/", "/", "x/", "{a}", "{a}/", "{b}/", "{b}", "=", "*", ".", "{", "}",
        ],
        5,
    );
    (any::<bool>(), text).prop_filter_map("invalid", |(exact, text)| {
        Template::parse(&format!("{}{text}", if exact { "=" } else { "" }))
            .ok()?
            .pop()
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_local_rejects: 1_000_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn different_claim_values_never_share_a_stream(template in template(), values in [value(), value(), value(), value()]) {
        let [a, b, other_a, other_b] = &values;
        let differs = (template.text.contains("{a}") && a != other_a) || (template.text.contains("{b}") && b != other_b);
        if let (Some(one), Some(other)) = (expand(&template, a, b), expand(&template, other_a, other_b)) {
            prop_assert_eq!(Scope::disjoint(vec![one, other]).len(), 1 + usize::from(differs));
        }
    }

    #[test]
    fn a_claim_value_never_changes_the_shape_of_a_scope(template in template(), a in value(), b in value()) {
        let shape = |scope: Scope| (scope.exact, scope.bucket.contains('/'), scope.prefix.split('/').map(str::is_empty).collect::<Vec<_>>());
        if let Some(scope) = expand(&template, &a, &b) {
            prop_assert_eq!(Some(shape(scope)), expand(&template, "v", "v").map(shape));
        }
    }

    #[test]
    fn a_permission_covers_what_its_text_says(exact: bool, on in value(), path in value(), suffix in value()) {
        let word = format!("read:{}b/{on}", if exact { "=" } else { "" });
        let scope = |(_, scope): (Right, Option<Scope>)| scope.expect("a word with a colon never grants all streams");
        let scopes: Vec<Scope> = claims::permissions(&word).into_iter().map(scope).collect();
        if scopes.is_empty() {
            return Ok(());
        }
        for scope in scopes.iter().filter(|scope| exact || !scope.exact) {
            prop_assert_eq!(Scope::parse(&scope.to_string()), Ok(vec![scope.clone()]));
        }
        let prefix = match on.strip_suffix('*') {
            Some(partial) => partial.to_owned(),
            None if on.is_empty() || on.ends_with('/') => on.clone(),
            None => format!("{on}/"),
        };
        let covers = |target: Target<'_>| scopes.iter().any(|scope| scope.covers(target));
        for name in [path, format!("{on}{suffix}")] {
            let is_below = !exact && name.starts_with(&prefix);
            prop_assert_eq!(covers(Target::Stream { bucket: "b", name: &name }), name == on || is_below);
            prop_assert_eq!(covers(Target::Streams { bucket: "b", prefix: &name }), is_below);
            prop_assert_eq!(covers(Target::Stream { bucket: "bb", name: &name }), false);
        }
    }

    #[test]
    fn only_a_bare_right_grants_all_streams(word in pieces(&["read", "operate", ":", "=", "*", "/", "all", ",", "é", "{"], 5)) {
        let is_unlimited = claims::permissions(&word).iter().any(|(_, scope)| scope.is_none());
        prop_assert_eq!(is_unlimited, word == "read" || word == "operate");
        prop_assert!(!is_unlimited || scope_hint(&word, "").is_none());
    }
}
