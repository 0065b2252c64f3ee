//! Every command, run by a script against aged data and existing files: none loses anything that it was not given by name.

use std::{collections::BTreeSet, fs, process::Stdio, time::Duration};

use net::rt;

use super::{
    cluster::Cluster,
    dataset::{Dataset, write},
    gateway::Gateway,
    run,
};
use crate::process::{BINARY, holdfast};

/// It does not end by itself, and is killed.
const RUNS: i32 = -1;

/// Each command with the arguments by which it could do the most harm, and its exit code. `named/…` may be lost, and
/// `FILE` is a file of the operator in the folder `DIR`.
const COMMANDS: &[(&str, &str, i32)] = &[
    ("serve", "CONFIG", 2),
    ("demo", "--nodes 1", RUNS),
    ("stream create", "shelf/aged-0 -t json URL", 1),
    ("stream append", "named/one URL", 2),
    ("stream read", "shelf/aged-0 URL", 0),
    ("stream tail", "shelf/aged-0 URL", RUNS),
    ("stream follow", "shelf/* URL", RUNS),
    ("stream update", "shelf/aged-0 --retention-age 1 URL", 2),
    ("stream compact", "shelf/aged-timed --trim URL", 1),
    ("stream close", "named/one URL", 0),
    ("stream copy", "named/ shelf/ --mirror URL", 1),
    ("stream copy", "named/ shelf/ --mirror --yes URL", 1),
    ("stream copy", "named/one shelf/aged-1 URL", 1),
    ("stream rm", "--prefix shelf/ URL", 1),
    ("stream rm", "shelf/ URL", 1),
    // The restorable period must have begun for the undo below.
    ("backup now", "URL", 0),
    ("stream rm", "named/two URL", 0),
    ("stream ls", "shelf URL", 0),
    ("stream info", "shelf/aged-0 URL", 0),
    ("bucket list", "URL", 0),
    ("bucket create", "shelf --retention-bytes 1 URL", 1),
    ("bucket update", "shelf --retention-bytes 1 URL", 0),
    ("bucket delete", "shelf URL", 1),
    (
        "subscription create",
        "jobs --stream named/one --wake-stream named/wakes --start earliest URL",
        0,
    ),
    ("subscription list", "URL", 0),
    ("subscription show", "jobs URL", 0),
    ("subscription status", "jobs URL", 0),
    ("subscription update", "jobs --concurrency 2 URL", 0),
    ("subscription seek", "jobs named/one --offset -1 URL", 0),
    ("subscription skip", "jobs shelf/aged-0 URL", 1),
    ("subscription retry", "jobs URL", 0),
    ("subscription pause", "jobs URL", 0),
    ("subscription resume", "jobs URL", 0),
    ("subscription end-wake", "jobs 99 URL", 1),
    ("subscription work", "jobs --until-idle URL -- cat", 0),
    ("subscription delete", "jobs URL", 0),
    ("token create", "reader --rights read --file FILE", 2),
    ("token list", "--file FILE", 2),
    ("token revoke", "reader --file FILE", 2),
    ("token sign", "--issuer a --audience b --key FILE", 2),
    ("completions", "bash", 0),
    ("man", "DIR", 0),
    ("version", "", 0),
    ("cluster init", "127.0.0.1 --dir DIR", 2),
    ("cluster renew", "--dir DIR", 2),
    ("cluster rotate-secret", "--dir DIR URL", 2),
    ("cluster status", "URL", 0),
    ("cluster scrub", "URL", 0),
    ("cluster erase", "URL", 1),
    ("cluster replace", "1 URL", 1),
    ("cluster drain", "1 URL", 1),
    ("cluster activate", "1 URL", 1),
    ("cluster remove", "1 --lost URL", 1),
    ("cluster transfer", "--group 0 --to 1 --wait URL", 0),
    ("cluster move", "--group 0 --from 1 --to 2 URL", 1),
    ("cluster set", "voters=1 --wait URL", 1),
    ("cluster restart", "--wait URL", 0),
    ("cluster rotate-webhook-key", "URL", 0),
    ("cluster reset-time", "URL", 1),
    ("cluster operations", "URL", 0),
    ("health", "URL", 0),
    ("config check", "FILE", 2),
    ("backup now", "URL", 0),
    ("backup verify", "--scratch DIR CONFIG", 2),
    ("backup deletions", "CONFIG", 0),
    ("backup extract", "named/two --since 1h CONFIG URL", 0),
    ("backup extract", "shelf/aged-recreated --since 1h CONFIG URL", 1),
    ("backup extract", "shelf/ --archive FILE CONFIG", 1),
    ("export", "FILE URL", 1),
    ("export", "ARCHIVE named/aged-0 URL", 0),
    ("export", "ARCHIVE named/one --mirror URL", 1),
    ("import", "ARCHIVE named/aged-0 --as shelf/aged-0 URL", 1),
    ("bench append", "--seconds 1 --clients 1 URL", 0),
    ("bench tail", "--seconds 1 --clients 1 URL", 0),
    ("bench read", "--seconds 1 --clients 1 URL", 1),
    ("restore", "CONFIG", 2),
    ("restore", "--data-dir DIR CONFIG", 2),
    ("recover", "CONFIG", 2),
    ("salvage", "FILE CONFIG", 2),
    ("journal inspect", "DIR", 1),
];

/// The same while the node is stopped.
const OFFLINE: &[(&str, &str, i32)] = &[
    ("restore", "CONFIG", 2),
    ("restore", "--data-dir EMPTY CONFIG", 2),
    ("salvage", "FILE CONFIG", 1),
    ("recover", "CONFIG", 0),
];

/// The commands below these words, by the help.
async fn commands_below(words: &str) -> Vec<String> {
    let arguments: Vec<&str> = words.split_whitespace().chain(["--help"]).collect();
    let help = holdfast(&arguments).await.stdout;
    let lists = help.split("\n\n").filter(|part| {
        let is_first = |heading| part.starts_with(heading);
        ["Commands:", "Use:", "Operate:", "Repair:"].into_iter().any(is_first)
    });
    let names = lists.flat_map(|list| {
        list.lines()
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
    });
    let mut found = Vec::new();
    for name in names.filter(|name| !["", "help"].contains(name)) {
        found.extend(Box::pin(commands_below(format!("{words} {name}").trim())).await);
    }
    if found.is_empty() {
        vec![words.to_owned()]
    } else {
        found
    }
}

/// Runs commands, and returns those whose exit code is not the expected one.
async fn run_all(cluster: &Cluster, commands: &[(&str, &str, i32)]) -> Vec<String> {
    let path = |name| cluster.path(name).display().to_string();
    let mut unexpected = Vec::new();
    for (command, arguments, code) in commands {
        let line = format!("{command} {arguments}")
            .replace("URL", &format!("--url {}", cluster[1].server.url()))
            .replace("CONFIG", &format!("--config {}", cluster[1].write_config()))
            .replace("ARCHIVE", &path("archive.tar"))
            .replace("EMPTY", &path("empty"))
            .replace("FILE", &path("own/notes"))
            .replace("DIR", &path("own"));
        let words: Vec<&str> = line.split_whitespace().collect();
        if *code == RUNS {
            let mut running = std::process::Command::new(BINARY);
            let running = running.args(words).stdin(Stdio::null()).stdout(Stdio::null());
            let mut running = running.stderr(Stdio::null()).spawn().unwrap();
            rt::sleep(Duration::from_millis(500)).await;
            // So that the demo stops its nodes.
            let pid = rustix::process::Pid::from_child(&running);
            rustix::process::kill_process(pid, harness::Signal::TERM).unwrap();
            running.wait().unwrap();
            continue;
        }
        let finished = holdfast(&words).await;
        if finished.code != Some(*code) {
            unexpected.push(format!(
                "{command} {arguments}: {:?} {:.300}",
                finished.code, finished.stderr
            ));
        }
    }
    unexpected
}

#[test]
fn no_command_loses_anything_unnamed_without_a_terminal() {
    run(async {
        let listed = BTreeSet::from_iter(COMMANDS.iter().map(|(command, ..)| command.to_string()));
        assert_eq!(BTreeSet::from_iter(commands_below("").await), listed);

        let s3 = Gateway::start("procedures-commands").await;
        let mut cluster = Cluster::of(&[1]);
        s3.configure(&mut cluster[1]);
        cluster[1].start_ready();
        let mut dataset = Dataset::aged(&cluster).await;
        for name in ["", "/one", "/two", "/aged-0"] {
            write(
                &cluster[1],
                "PUT",
                &format!("/named{name}"),
                &[],
                if name.is_empty() { "" } else { "other" },
            )
            .await;
        }
        fs::create_dir(cluster.path("own")).unwrap();
        fs::write(cluster.path("own/notes"), "the only copy").unwrap();

        let mut unexpected = run_all(&cluster, COMMANDS).await;
        dataset.verify(&cluster).await;
        cluster[1].stop();
        unexpected.extend(run_all(&cluster, OFFLINE).await);
        cluster[1].start_ready();
        dataset.forget_etags();
        dataset.verify(&cluster).await;
        assert_eq!(fs::read_to_string(cluster.path("own/notes")).unwrap(), "the only copy");
        assert!(unexpected.is_empty(), "{}", unexpected.join("\n"));
    });
}
