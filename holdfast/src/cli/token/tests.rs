//! The `holdfast token` commands, on files in a temporary directory.

use std::io::Write as _;

use clap::Parser;
use node::access::{Access, JwtOptions, Right, Target};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::*;

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: TokenCommand,
}

fn parse(words: &str, path: &Path) -> TokenCommand {
    let arguments = ["token"].into_iter().chain(words.split(' ')).chain(path.to_str());
    Cli::try_parse_from(arguments).expect(words).command
}

/// Runs a command whose last argument is a file.
fn run(words: &str, path: &Path) -> Result<String, String> {
    parse(words, path).run().map_err(|failure| failure.message)
}

fn file(content: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(content.as_bytes()).expect("written");
    file
}

fn content(path: &Path) -> String {
    String::from_utf8(crate::reload::read_file(path).expect("readable")).expect("UTF-8")
}

fn scopes(flags: &str) -> Result<(Vec<String>, Vec<String>), String> {
    let TokenCommand::Create(args) = parse(&format!("create a --rights read {flags} --file"), Path::new("-")) else {
        panic!("another command");
    };
    args.scopes().map_err(|error| error.to_string())
}

#[test]
fn scopes_are_stored_as_they_are_written() {
    let table = [
        ("--on chat", "chat", None),
        ("--on chat/room-1/", "chat/room-1/", None),
        ("--on chat/*", "chat/*", None),
        ("--on chat/room-*", "chat/room-*", None),
        ("--on =inbox/ann", "=inbox/ann", None),
        (
            "--on all/ --stream inbox/ann --stream hello",
            "all/ =inbox/ann =_default/hello",
            None,
        ),
        ("--on inbox/ann", "inbox/ann", None),
        ("--on chat --rights operate", "chat", Some("whole cluster")),
    ];
    for (flags, expected, warning) in table {
        let (on, warnings) = scopes(flags).expect(flags);
        assert_eq!(on.join(" "), expected);
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{warnings:?}");
        assert!(warning.is_none_or(|text| warnings[0].contains(text)), "{warnings:?}");
    }
}

#[test]
fn other_wildcards_and_lists_are_rejected_with_the_correct_spelling() {
    let table = [
        ("--on *", "omit --on"),
        ("--on all", "omit --on"),
        ("--on chat,logs", "--on chat --on logs"),
        ("--on chat/*/log", "a wildcard can only end a prefix"),
        ("--on users/{sub}/", "[[jwt.rule]]"),
        ("--on =chat/*", "write --on chat/*"),
        ("--stream chat/*", "write --on chat/*"),
        ("--stream a/b,c/d", "--stream a/b --stream c/d"),
        ("--stream chat/", "not a stream name"),
    ];
    for (flags, expected) in table {
        let error = scopes(flags).expect_err(flags);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn tokens_are_created_listed_and_revoked() {
    let original = "\u{feff}# Limits\r\n[[bucket]]\r\nname = \"chat\"\r\n";
    let rules = file(original);
    let path = rules.path();
    let ann = run(
        "create ann --rights read,append --stream inbox/ann --expires 1h --file",
        path,
    )
    .expect("a token");
    let admin = run("create admin --rights operate --file", path).expect("a token");

    let before = content(path);
    let error = run("create ann --rights read --file", path).expect_err("a duplicate");
    assert!(error.contains("twice"), "{error}");
    let error = run("revoke bob --file", path).expect_err("an unknown name");
    assert!(error.contains("no token \"bob\""), "{error}");
    assert_eq!(run("revoke bob --dry-run --file", path), Err(error));
    let plan = run("revoke ann --dry-run --file", path).expect("a plan");
    assert!(plan.starts_with("would remove token"), "{plan}");
    assert_eq!(content(path), before);

    let listed = run("list --json --file", path).expect("a list");
    let rows: Vec<Value> = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let unlimited = json!({ "name": "admin", "rights": ["operate"], "on": null, "expires": null, "expired": false });
    assert_eq!(rows[0], unlimited);
    assert_eq!(rows[1]["on"], json!(["=inbox/ann"]));
    assert!(rows[1]["expires"].is_string());
    let table = run("list --file", path).expect("a list");
    assert!(table.contains("\nann    read,append  =inbox/ann  2"), "{table}");

    run("revoke ann --file", path).expect("revoked");
    let access = Access::closed(None);
    access.set_rules(Rules::parse(&content(path)).expect("valid rules"));
    assert!(access.grant(Some(&ann), 0).is_err() && access.grant(Some(&admin), 0).is_ok());
    run("revoke admin --file", path).expect("the only admin is removed");
    let replaced = run("create admin --rights operate --file", path).expect("its name is free");
    access.set_rules(Rules::parse(&content(path)).expect("valid rules"));
    assert!(access.grant(Some(&admin), 0).is_err() && access.grant(Some(&replaced), 0).is_ok());
    run("revoke admin --force --file", path).expect("revoked");
    assert_eq!(content(path), original);
}

#[test]
fn a_listed_expiry_can_be_given_to_another_token() {
    let rules = file("");
    let path = rules.path();
    let expiries = || -> Vec<Value> {
        let listed = run("list --json --file", path).expect("a list");
        let rows = listed
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        rows.map(|row| row["expires"].clone()).collect()
    };
    run("create a --rights read --expires 90d --file", path).expect("a token");
    let time = expiries()[0].as_str().expect("a time").to_owned();
    run(&format!("create b --rights read --expires {time} --file"), path).expect("a token");
    assert_eq!(expiries(), [time.as_str(); 2]);

    for (text, expected) in [("2026-07-01T01:00+0100", 1_782_864_000), ("90", 1090), ("1500ms", 1001)] {
        let TokenCommand::Sign(args) = parse(&format!("sign --issuer i --audience a --expires {text} --key"), path)
        else {
            panic!("another command");
        };
        assert_eq!(args.claims(1000)["exp"], expected, "{text}");
    }
}

#[test]
fn a_signed_token_is_accepted_with_the_same_secret() {
    let secret = "0123456789abcdef0123456789abcdef";
    let access = Access::closed(Some(JwtOptions {
        issuer: Some("app".to_owned()),
        audience: Some("streams".to_owned()),
        secret: Secret::new(secret).ok(),
        ..JwtOptions::default()
    }));
    let rule = "[[jwt.rule]]\nwhen = { role = 'a=b', ok = true }\non = ['=inbox/{sub}']\nrights = ['read']";
    access.set_rules(Rules::parse(rule).expect("valid rules"));
    let words = "sign --issuer app --audience streams --subject ann --scope metrics --claim role=a=b \
                 --claims {\"ok\":true} --secret-file";
    let token = run(words, file(&format!("{secret}\n")).path()).expect("a token");

    let grant = access.grant(Some(&token), SystemClock.now_ms()).expect("a valid token");
    let (bucket, name) = ("inbox", "ann");
    assert!(grant.allows(Right::Read, Target::Stream { bucket, name }));
    assert!(grant.allows(Right::Metrics, Target::Any));

    let error = run("sign --issuer i --audience a --secret-file", file("short").path()).expect_err("a short secret");
    assert!(error.contains("at least 32"), "{error}");
    let error = run("sign --issuer i --audience a --key", file(secret).path()).expect_err("not a key");
    assert!(error.contains("PEM private key") && !error.contains(secret), "{error}");
}
