//! `holdfast subscription …` against a node in this process, with shell commands as workers.
#![expect(clippy::disallowed_methods, reason = "the tests read what child processes write")]

use std::{fs, io, sync::Arc, time::Duration};

use clap::Parser;
use futures_util::{
    StreamExt,
    future::{join, join3},
    stream,
};
use net::rt;
use node::access::{Access, Digest, Rules};
use node_testkit::server::positions;
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{Finished, Output, TestServer, streams, until, variables, with_configured_server, with_server};
use crate::cli::SubscriptionArgs;

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    args: SubscriptionArgs,
}

/// A server with the subscription `jobs`, and a directory in which worker scripts run.
struct Fixture<'a> {
    server: &'a TestServer,
    directory: TempDir,
}

impl<'a> Fixture<'a> {
    async fn new(server: &'a TestServer, flags: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let fixture = Self { server, directory };
        server.succeed("create wake/jobs -t json", b"").await;
        let start = if flags.contains("--start") { "" } else { "--start now " };
        let create = format!("create jobs --pattern jobs/* --wake-stream wake/jobs {start}{flags}");
        fixture.succeed(&create).await;
        fixture
    }

    /// Runs `holdfast subscription LINE [-- sh -c SCRIPT]`.
    async fn run_with(&self, line: &str, script: Option<&str>, mut stop: UnboundedReceiver<()>) -> Finished {
        let script = script.map(|script| format!("cd '{}' || exit; {script}", self.directory.path().display()));
        let command = script.iter().flat_map(|script| ["--", "sh", "-c", script.as_str()]);
        let words = ["subscription"].into_iter().chain(line.split(' ')).chain(command);
        let parsed = CommandLine::try_parse_from(words.filter(|word| !word.is_empty()));
        let parsed = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        let out = Output::default();
        let err = Output::default();
        let io = streams(b"", &out, &err);
        // The token must not replace the wake token.
        let variables = variables(&self.server.base(), Some("unused"));
        let stop = stream::poll_fn(move |context| stop.poll_recv(context)).chain(stream::pending());
        let code = parsed.args.run_with(|| Ok(stop.boxed_local()), variables, io).await;
        Finished {
            code,
            out: out.bytes(),
            err: err.text(),
        }
    }

    async fn run(&self, line: &str) -> Finished {
        self.run_with(line, None, unbounded_channel().1).await
    }

    async fn succeed(&self, line: &str) -> String {
        let finished = self.run(line).await;
        assert_eq!(finished.code, 0, "{line}: {}", finished.err);
        String::from_utf8(finished.out).unwrap()
    }

    async fn work_until_idle(&self, script: &str) -> Finished {
        let stop = unbounded_channel().1;
        self.run_with("work jobs --until-idle", Some(script), stop).await
    }

    async fn write(&self, stream: &str, flags: &str, data: &[u8]) {
        self.server.succeed(&format!("create {stream} {flags}"), b"").await;
        self.server.succeed(&format!("append {stream}"), data).await;
    }

    /// What a script has written to a file.
    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    async fn cursor(&self, stream: &str) -> u64 {
        let shown: Value = serde_json::from_str(&self.succeed("show jobs --json").await).unwrap();
        let links = shown["streams"].as_array().unwrap();
        let link = links.iter().find(|link| link["path"] == stream).unwrap();
        node::stream::byte_offset(link["acked_offset"].as_str().unwrap()).unwrap()
    }
}

#[test]
fn a_subscription_is_created_shown_listed_and_deleted() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "--stream other/a --description a\u{1b}b").await;
        let shown = fixture.succeed("show jobs").await;
        for expected in [
            "pull-wake",
            "jobs/*",
            "wake/jobs",
            "30s",
            "a\\u{1b}b",
            "other/a   explicit",
        ] {
            assert!(shown.contains(expected), "{expected}: {shown}");
        }
        let create = "create ü?#% --start now --stream a --wake-stream wake/jobs --json";
        assert!(fixture.succeed(create).await.contains("\"created\""));
        assert!(fixture.succeed(create).await.contains("\"exists\""));
        let listed = fixture.succeed("list").await;
        let ids: Vec<_> = listed.lines().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(ids, ["ID", "jobs", "ü?#%"]);
        let first: Value = serde_json::from_str(&fixture.succeed("list --limit 1 --json").await).unwrap();
        assert_eq!(first["id"], "jobs");

        fixture.succeed("delete ü?#%").await;
        for (line, code, message) in [
            ("show ü?#%", 1, "subscription not found"),
            ("work ü?#% -- true", 1, "subscription not found"),
            ("delete jobs/streams/other/a", 2, "one path segment"),
            (
                "create jobs --start now --stream b --wake-stream w",
                1,
                "different configuration",
            ),
            (
                "create b --start now --stream b --wake-stream w --lease 1h",
                1,
                "--lease must be from 1s to 10m",
            ),
            ("delete ü?#%", 0, "nothing changed"),
            ("create c --start now --stream c/* --wake-stream w", 0, "use --pattern"),
            (
                "create b --start now --stream b --webhook nonsense",
                1,
                "WEBHOOK_URL_REJECTED",
            ),
        ] {
            let finished = fixture.run(line).await;
            assert_eq!(finished.code, code, "{line}: {}", finished.err);
            assert!(finished.err.contains(message), "{line}: {}", finished.err);
        }
        server.succeed("rm wake/jobs", b"").await;
        let finished = fixture.run("work jobs -- true").await;
        assert!(
            finished.err.contains("wake stream wake/jobs not found"),
            "{}",
            finished.err
        );
    });
}

#[test]
fn create_needs_streams_and_exactly_one_delivery() {
    for line in [
        "--pattern a",
        "--wake-stream w",
        "--stream a --wake-stream w --webhook u",
    ] {
        let words = ["subscription", "create", "id"].into_iter().chain(line.split(' '));
        assert!(CommandLine::try_parse_from(words).is_err(), "{line}");
    }
}

#[test]
fn each_stream_is_piped_to_one_command_and_acknowledged() {
    let small_reads = |config: &mut node::config::Config| config.http.max_read = 64 << 10;
    with_configured_server(Default::default(), small_reads, async |server| {
        let fixture = Fixture::new(server, "").await;
        let text = "0123456789".repeat(30_000);
        fixture.write("jobs/text", "-t text", text.as_bytes()).await;
        fixture.write("jobs/json", "-t json", br#"[{"a":1},[2]]"#).await;
        let script = r#"name=${SUBSCRIPTION_STREAM#*/}; cat >>$name
            echo $SUBSCRIPTION_ID $SUBSCRIPTION_OFFSET $SUBSCRIPTION_NEXT_OFFSET >>$name.runs"#;
        let finished = fixture.work_until_idle(script).await;
        assert_eq!(finished.code, 0, "{}", finished.err);
        assert!(fixture.file("text") == text);
        assert_eq!(
            positions(fixture.file("text.runs")),
            format!("jobs {:020} {:020}\n", 0, 300_000)
        );

        fixture.write("jobs/json", "-t json", b"3").await;
        assert_eq!(fixture.work_until_idle(script).await.code, 0);
        assert_eq!(fixture.file("json"), "{\"a\":1}\n[2]\n3\n");
        assert_eq!(fixture.file("text.runs").lines().count(), 1);

        // More than a pipe holds, for a command that does not read.
        fixture.write("jobs/text", "-t text", text.as_bytes()).await;
        assert_eq!(fixture.work_until_idle("true").await.code, 0);
        assert_eq!(fixture.cursor("jobs/text").await, 600_000);
    });
}

#[test]
fn a_failed_command_leaves_only_its_stream_pending() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "--lease 10m").await;
        fixture.write("jobs/bad", "", b"bad").await;
        fixture.write("jobs/good", "", b"good").await;
        let missing = fixture.run("work jobs -- /nonexistent/program").await;
        assert_eq!(missing.code, 1);
        assert!(
            missing.err.contains("cannot run /nonexistent/program"),
            "{}",
            missing.err
        );

        // Each failure releases the lease, or the next worker would outwait the test.
        while fixture.cursor("jobs/good").await == 0 {
            let failed = fixture.work_until_idle("grep -q good").await;
            assert_eq!(failed.code, 1);
            assert!(failed.err.contains("jobs/bad: the command failed"), "{}", failed.err);
        }
        assert_eq!(fixture.cursor("jobs/bad").await, 0);
        assert_eq!(fixture.work_until_idle("cat >>out").await.code, 0);
        assert_eq!(fixture.file("out"), "bad");
    });
}

#[test]
fn trimmed_data_is_skipped_with_a_warning() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        for data in [b"old", b"mid", b"new"] {
            fixture.write("jobs/a", "--retention-bytes 3", data).await;
        }
        let finished = fixture.work_until_idle("cat >>out").await;
        assert_eq!(finished.code, 0, "{}", finished.err);
        assert!(finished.err.contains("were trimmed"), "{}", finished.err);
        assert_eq!(fixture.file("out"), "new");
    });
}

#[test]
fn a_waiting_worker_is_woken_and_keeps_its_lease_until_a_slow_command_ends() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "--lease 3s").await;
        let (stop, requests) = unbounded_channel();
        let script = "cat >>out; until [ -e finish ]; do sleep 0.05; done";
        let worker = fixture.run_with("work jobs --worker slow", Some(script), requests);
        let user = async {
            fixture.write("jobs/a", "", b"data").await;
            until("the command", async || fixture.file("out") == "data").await;
            let finish = async {
                rt::sleep(Duration::from_secs(4)).await;
                let listed = fixture.succeed("list").await;
                assert!(listed.contains(" slow "), "{listed}");
                stop.send(()).unwrap();
                fs::write(fixture.directory.path().join("finish"), "").unwrap();
            };
            join(fixture.work_until_idle("cat >>out"), finish).await.0
        };
        let (worker, rival) = join(worker, user).await;
        assert_eq!((worker.code, rival.code), (0, 0), "{}{}", worker.err, rival.err);
        assert_eq!(fixture.file("out"), "data");
        assert_eq!(fixture.cursor("jobs/a").await, 4);
    });
}

#[test]
fn a_worker_runs_several_commands_at_once_with_one_wake_or_several() {
    for flags in ["", "--concurrency 3"] {
        with_server(async |server| {
            let fixture = Fixture::new(server, flags).await;
            for stream in ["jobs/a", "jobs/b", "jobs/c"] {
                fixture.write(stream, "", b"x").await;
            }
            until("the backlog", async || {
                fixture.succeed("status jobs").await.contains("pending streams 3")
            })
            .await;
            // Each command waits for the other two.
            let script = "cat >>out; until [ $(wc -c <out) -ge 3 ]; do sleep 0.05; done";
            // No node listens on the first port.
            let line = format!(
                "work jobs --until-idle --concurrency 3 --url http://127.0.0.1:0,http://{}",
                server.config.server.listen
            );
            let finished = fixture.run_with(&line, Some(script), unbounded_channel().1).await;
            assert_eq!(
                (finished.code, fixture.file("out").as_str()),
                (0, "xxx"),
                "{}",
                finished.err
            );
            assert_eq!(
                finished.err.contains("one wake at a time"),
                flags.is_empty(),
                "{}",
                finished.err
            );
        });
    }
}

#[test]
fn a_stream_that_is_deleted_or_recreated_during_its_wake_is_skipped() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        for (count, stream) in (1..).zip(["jobs/a", "jobs/deleted", "jobs/recreated"]) {
            fixture.write(stream, "", b"old,").await;
            let expected = format!("pending streams {count}");
            until("the backlog", async || {
                fixture.succeed("status jobs").await.contains(&expected)
            })
            .await;
        }
        let user = async {
            until("the command", async || fixture.file("out") == "old,").await;
            server.succeed("rm jobs/deleted", b"").await;
            server.succeed("rm jobs/recreated", b"").await;
            fixture.write("jobs/recreated", "", b"a new life").await;
            fs::write(fixture.directory.path().join("finish"), "").unwrap();
        };
        let (finished, ()) = join(
            fixture.work_until_idle("cat >>out; until [ -e finish ]; do sleep 0.05; done"),
            user,
        )
        .await;
        assert_eq!(
            (finished.code, fixture.file("out").as_str()),
            (0, "old,a new life"),
            "{}",
            finished.err
        );
        assert_eq!(
            finished.err.matches("deleted with its stream").count(),
            2,
            "{}",
            finished.err
        );
    });
}

#[test]
fn an_operator_retries_skips_and_replays_a_parked_stream() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        fixture.succeed("update jobs --max-attempts 1 --lease 1m").await;
        assert!(fixture.succeed("show jobs").await.contains("max attempts    1"));
        fixture.write("jobs/a", "", b"data").await;
        assert_eq!(fixture.work_until_idle("exit 7").await.code, 1);
        let status = fixture.succeed("status jobs").await;
        assert!(
            status.contains("jobs/a   parked") && status.contains("exit status: 7"),
            "{status}"
        );
        let idle = fixture.work_until_idle("cat >>out").await;
        assert!(
            idle.code == 0 && idle.err.contains("parked streams still have pending data: 1"),
            "{}",
            idle.err
        );

        for (line, code, message) in [
            ("retry jobs", 0, "retrying 1 stream"),
            ("retry jobs jobs/a", 0, "no stream was parked"),
            ("skip jobs jobs/a --dry-run", 0, "from 00000000000000000000 to the end"),
            ("seek jobs jobs/a --offset 2 --dry-run", 0, "jobs/a, which has 4 bytes"),
            ("skip jobs jobs/b --dry-run", 1, "not found"),
            ("skip other jobs/a --dry-run", 1, "not found"),
            ("skip jobs jobs/a", 0, "to 00000000000000000004"),
            ("skip jobs jobs/a", 0, "already at 00000000000000000004"),
            (
                "seek jobs jobs/a --offset 5",
                1,
                "offset: the stream has the offsets from",
            ),
            ("seek jobs jobs/a --offset -1", 0, "to 00000000000000000000"),
            ("end-wake jobs 1", 1, "FENCED"),
            ("update jobs", 2, "nothing to change"),
            ("update jobs --concurrency 0", 1, "concurrency must be"),
            ("update jobs --max-attempts default", 0, "updated jobs"),
            ("update jobs --max-attempts default --lease 60", 0, "nothing changed"),
            (
                "create other --start now --pattern jobs --wake-stream w",
                0,
                "warning: the pattern",
            ),
        ] {
            let finished = fixture.run(line).await;
            assert!(
                finished.code == code && positions(&finished.err).contains(message),
                "{line}: {}",
                finished.err
            );
        }
        assert_eq!(fixture.work_until_idle("cat >>out").await.code, 0);
        assert_eq!(fixture.file("out"), "data");
    });
}

#[test]
fn existing_backlogs_take_turns_and_end_with_their_close() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        fixture.write("old/a", "-t json", b"[1,2]").await;
        fixture.write("old/b", "-t json", b"3").await;
        server.succeed("close old/a", b"").await;
        fixture
            .succeed(
                "create old --pattern old/* --wake-stream wake/jobs --concurrency 2 --start earliest --wake-on-close",
            )
            .await;
        fixture.succeed("pause old").await;
        assert!(fixture.succeed("status old").await.contains("paused"));
        assert!(fixture.run("pause old").await.err.contains("nothing changed"));
        fixture.succeed("resume old").await;
        let script = Some("echo $(cat) $SUBSCRIPTION_CLOSED >>out");
        let finished = fixture
            .run_with("work old --until-idle --max-bytes 1", script, unbounded_channel().1)
            .await;
        assert_eq!(fixture.file("out"), "1 false\n3 false\n2 true\n", "{}", finished.err);
    });
}

#[test]
fn the_start_of_forks_is_set_and_shown() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        fixture
            .succeed("create own --start now --pattern own/* --wake-stream wake/jobs --fork-start fork_offset")
            .await;
        assert!(fixture.succeed("show own").await.contains("fork_offset"));
    });
}

#[test]
fn a_timeout_counts_as_an_attempt_and_an_exit_code_parks_the_stream() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "").await;
        fixture.write("jobs/a", "", b"data").await;
        assert_eq!(fixture.run("work jobs -- /nonexistent/program").await.code, 1);
        let slow = fixture.run("work jobs --until-idle --timeout 1 -- sleep 100").await;
        assert!(slow.err.contains("exceeded --timeout"), "{}", slow.err);
        let script = Some("echo $SUBSCRIPTION_ATTEMPT >>out; exit 65");
        fixture
            .run_with("work jobs --until-idle --park-on 65", script, unbounded_channel().1)
            .await;
        assert_eq!(fixture.file("out"), "2\n");
        assert!(fixture.succeed("status jobs").await.contains("jobs/a   parked"));
    });
}

/// Leaves a background process that holds the FIFO `alive` open, and never ends by itself.
const HANGS: &str = "mkfifo alive; echo yes >started; sleep 100 >alive & wait";

/// Returns once the background process of [`HANGS`] has been started and killed.
async fn until_killed(fixture: &Fixture<'_>, when_running: impl Future<Output = ()>) {
    until("the command", async || !fixture.file("started").is_empty()).await;
    let path = fixture.directory.path().join("alive");
    let mut fifo = rt::blocking(move || fs::File::open(path)).await.unwrap().unwrap();
    when_running.await;
    let end = rt::blocking(move || io::copy(&mut fifo, &mut io::sink()));
    let end = rt::timeout(Duration::from_secs(60), end).await;
    end.expect("the command's children are killed").unwrap().unwrap();
}

#[test]
fn the_command_is_killed_when_the_lease_is_lost() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "--lease 4s").await;
        fixture.write("jobs/a", "", b"data").await;
        let delete = async { drop(fixture.succeed("delete jobs").await) };
        let (finished, ()) = join(fixture.work_until_idle(HANGS), until_killed(&fixture, delete)).await;
        assert_eq!(finished.code, 1);
        assert!(finished.err.contains("the command was stopped"), "{}", finished.err);
    });
}

#[test]
fn a_second_signal_kills_the_command_and_releases_the_wake() {
    with_server(async |server| {
        let fixture = Fixture::new(server, "--lease 10m").await;
        fixture.write("jobs/a", "", b"data").await;
        let (stop, requests) = unbounded_channel();
        let signals = async {
            stop.send(()).unwrap();
            stop.send(()).unwrap();
        };
        let successor = async {
            until("the command", async || !fixture.file("started").is_empty()).await;
            fixture.work_until_idle("cat >>out").await
        };
        let worker = fixture.run_with("work jobs", Some(HANGS), requests);
        let (stopped, (), successor) = join3(worker, until_killed(&fixture, signals), successor).await;
        assert_eq!(
            (stopped.code, successor.code),
            (1, 0),
            "{}{}",
            stopped.err,
            successor.err
        );
        assert_eq!(fixture.file("out"), "data");
    });
}

#[test]
fn a_command_outlasts_an_access_token_that_is_replaced_in_its_file() {
    let rules = |worker: &str| {
        let entries = [("admin", "unused"), ("worker", worker)].map(|(name, token)| {
            let (digest, rights) = (Digest::of(token), ["create", "append", "read", "subscribe"]);
            format!("[[token]]\nname = {name:?}\nsha256 = \"{digest}\"\non = \"all\"\nrights = {rights:?}\n")
        });
        Rules::parse(&entries.concat()).unwrap()
    };
    let access = Arc::new(Access::closed(None));
    access.set_rules(rules("first"));
    with_configured_server(
        access.clone(),
        |_| {},
        async |server| {
            let fixture = Fixture {
                server,
                directory: TempDir::new().unwrap(),
            };
            fixture
                .succeed("create jobs --start now --pattern jobs/* --wake-stream wake/jobs --lease 600s")
                .await;
            for line in ["create jobs/a -t text", "append jobs/a"] {
                fixture.server.succeed_as("unused", line, b"job").await;
            }
            let file = fixture.directory.path().join("token");
            let line = format!("work jobs --until-idle --token-file {}", file.display());
            let script = "echo 1 >started; until grep -q second token; do sleep 0.05; done";
            let work = || fixture.run_with(&line, Some(script), unbounded_channel().1);
            assert_eq!(work().await.code, 2);
            fs::write(&file, "first\n").unwrap();
            let replace = async {
                while fixture.file("started").is_empty() {
                    rt::sleep(Duration::from_millis(10)).await;
                }
                access.set_rules(rules("second"));
                fs::write(&file, "second\n").unwrap();
            };
            let (finished, ()) = join(work(), replace).await;
            assert_eq!(
                (finished.code, fixture.cursor("jobs/a").await),
                (0, 3),
                "{}",
                finished.err
            );
        },
    );
}
