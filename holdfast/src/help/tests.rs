//! Rules that hold for every command.

use clap::ValueEnum as _;
use clap_complete::Shell;

use super::*;
use crate::manual::completions;

/// Every command that can be run, with its path and its inherited flags.
fn leaves() -> Vec<(String, Command)> {
    let mut root = command().disable_help_subcommand(true);
    root.build();
    let (mut pending, mut leaves) = (vec![(String::new(), root)], Vec::new());
    while let Some((path, command)) = pending.pop() {
        let children = command.get_subcommands().filter(|child| !child.is_hide_set());
        pending.extend(children.map(|child| (format!("{path} {}", child.get_name()), child.clone())));
        if !command.has_subcommands() {
            leaves.push((path.trim().to_owned(), command));
        }
    }
    leaves
}

fn shows(command: &Command, flag: &str) -> bool {
    command
        .get_arguments()
        .any(|arg| arg.get_long() == Some(flag) && !arg.is_hide_set())
}

#[test]
fn a_command_shows_only_its_own_flags_and_accepts_the_others() {
    for (path, command) in leaves() {
        assert_eq!(shows(&command, "listen"), RUN_A_NODE.contains(&path.as_str()), "{path}");
        let is_offline = command.get_about().unwrap().to_string().contains("Sends no requests");
        assert!(!(is_offline && shows(&command, "url")), "{path}");
    }
    for line in [
        "holdfast backup extract a/b --listen 127.0.0.1:1 --zone a",
        "holdfast recover --voters 3",
        "holdfast cluster renew --dir d --url localhost --cert c --key k",
        "holdfast cluster --url localhost renew --dir d",
    ] {
        assert_eq!(
            command()
                .try_get_matches_from(line.split(' '))
                .err()
                .map(|error| error.to_string()),
            None
        );
    }
}

#[test]
fn man_pages_and_completions_have_the_flags_of_the_help() {
    for shell in Shell::value_variants() {
        assert!(!completions(*shell).contains("demo-node"), "{shell}");
    }
    let script = completions(Shell::Elvish);
    for (path, command) in leaves() {
        let (_, rest) = script
            .split_once(&format!("'holdfast;{}'=", path.replace(' ', ";")))
            .unwrap();
        let candidates = rest.split("&'holdfast;").next().unwrap();
        let mut page = Vec::new();
        clap_mangen::Man::new(command.clone()).render(&mut page).unwrap();
        let page = String::from_utf8(page).unwrap().replace("\\-", "-");
        for flag in command.get_arguments().filter_map(Arg::get_long) {
            let found = [
                candidates.contains(&format!("cand --{flag} ")),
                page.contains(&format!("\\fB--{flag}\\fR")),
            ];
            assert_eq!(found, [shows(&command, flag); 2], "{path} --{flag}");
        }
    }
}

#[test]
fn every_cluster_operation_takes_wait() {
    for (path, command) in leaves() {
        // The commands with a directory only write files.
        if path.starts_with("cluster ") && path != "cluster status" && !shows(&command, "dir") {
            assert!(shows(&command, "wait"), "{path}");
        }
    }
}

#[test]
fn every_command_that_deletes_or_replaces_has_a_dry_run() {
    let verbs = "delete rm remove erase replace revoke seek skip compact copy import extract restore";
    for (path, command) in leaves() {
        if verbs.split(' ').any(|verb| verb == command.get_name()) {
            assert!(shows(&command, "dry-run"), "{path}");
        }
    }
}

#[test]
fn all_flags_of_a_kind_take_the_same_forms() {
    for (path, command) in leaves() {
        for arg in command.get_arguments() {
            let (valid, ambiguous, cause) = match arg.get_value_names().map(|names| names[0].as_str()) {
                // Its command parses it.
                _ if arg.get_id() == "expires_at" => continue,
                Some("TIME") => (["2026-07-01 12:00 +0100", "1782864000"], "2026-07-01", "time zone"),
                Some("DURATION") => (["7D", "3 minutes"], "1H30M", "minutes or months"),
                Some("DURATION|TIME") => (["7D", "2026-07-01 12:00 +0100"], "2026-07-01", "time zone"),
                Some("SIZE" | "BYTES") => (["10Mi", "512 bytes"], "10G", "binary or decimal"),
                _ => continue,
            };
            let probe = Command::new("probe").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
            let parse = |text: &str| probe.clone().try_get_matches_from(["probe", text]);
            assert!(valid.into_iter().all(|text| parse(text).is_ok()), "{path} {arg}");
            assert!(
                parse(ambiguous).is_err_and(|error| error.to_string().contains(cause)),
                "{path} {arg}"
            );
        }
    }
}

#[test]
fn every_command_is_listed_once_under_its_purpose() {
    let mut root = command();
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut commands: Vec<String> = visible.map(|command| command.get_name().to_owned()).collect();
    let mut grouped: Vec<&str> = groups::GROUPS
        .iter()
        .flat_map(|(_, names)| names.iter().copied())
        .collect();
    commands.sort();
    grouped.sort_unstable();
    assert_eq!(commands, grouped);

    let help = root.render_help().to_string();
    for (heading, text) in [
        ("Use:", "Run a node."),
        ("Operate:", "  cluster "),
        ("Repair:", "  salvage "),
        ("Options:", "--version"),
    ] {
        let section = help.split("\n\n").find(|section| section.starts_with(heading));
        assert!(section.is_some_and(|section| section.contains(text)), "{help}");
    }
}

#[test]
fn connection_flags_are_apart_from_those_of_the_command() {
    let connection = ["url", "token-file", "ca", "cert", "key"];
    for (path, command) in leaves().into_iter().filter(|(_, command)| shows(command, "url")) {
        for arg in command.get_arguments() {
            let is_of_connection = arg.get_long().is_some_and(|flag| connection.contains(&flag));
            let is_listed_there = arg.get_help_heading() == Some("Connection");
            assert_eq!(is_listed_there, is_of_connection, "{path} {arg}");
        }
    }
}
