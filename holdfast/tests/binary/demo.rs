//! `holdfast demo`: its prompt, and what it leaves behind.

use std::{
    fs,
    io::{BufRead as _, BufReader, Lines, Write as _},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use super::{BINARY, run, stderr_of};

struct Demo {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// Those of all nodes, separated by commas.
    urls: String,
}

impl Demo {
    fn start(temporary: &Path, arguments: &[&str]) -> Self {
        let mut process = Command::new(BINARY)
            .arg("demo")
            .args(arguments)
            .env("TMPDIR", temporary)
            // The settings of another node must not reach those of the demo.
            .env("HOLDFAST_TLS_KEY", "missing.key")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let urls = String::new();
        let mut demo = Self { process, lines, urls };
        demo.urls = demo.line_with("HOLDFAST_URL=").split_once('=').unwrap().1.to_owned();
        demo
    }

    fn line_with(&mut self, text: &str) -> String {
        let found = self.lines.by_ref().map(Result::unwrap).find(|line| line.contains(text));
        found.unwrap_or_else(|| panic!("the demo has ended without printing {text}"))
    }

    fn enter(&mut self, command: &str, response: &str) -> String {
        writeln!(self.process.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.line_with(response)
    }

    fn is_listening(&self) -> Vec<bool> {
        let addresses = self.urls.split(',').map(|url| url.trim_start_matches("http://"));
        addresses.map(|address| TcpStream::connect(address).is_ok()).collect()
    }

    fn steps(&self) -> Vec<String> {
        let output = run(&["stream", "read", "jobs/build", "--url", &self.urls]);
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn eventually(what: &str, is_met: impl Fn() -> bool) {
    let retry = || {
        thread::sleep(Duration::from_millis(200));
        is_met()
    };
    assert!((0..600).any(|_| retry()), "timed out waiting until {what}");
}

#[test]
fn writes_continue_while_nodes_are_killed_and_restarted_and_nothing_remains() {
    let temporary = tempfile::tempdir().unwrap();
    let mut demo = Demo::start(temporary.path(), &[]);
    demo.enter("kill 4", "Name a node from 1 to 3");
    for (node, listening) in [(1, [false, true, true]), (2, [true, false, true])] {
        demo.enter(&format!("Kill {node}\r"), "Writes ");
        eventually("the other nodes listen", || demo.is_listening() == listening);
        let before = demo.steps().len();
        eventually("writes continue", || demo.steps().len() > before.max(1) + 1);
        demo.enter(&format!("start {node}"), "Writes ");
        eventually("the cluster is healthy", || {
            run(&["cluster", "status", "--url", &demo.urls]).status.success()
        });
    }
    demo.enter("status", "appends are acknowledged.");
    let steps = demo.steps();
    assert!(
        steps.len() > 4
            && (0..)
                .zip(&steps)
                .all(|(round, step)| *step == format!("step {round} done")),
        "{steps:?}"
    );

    for (number, ended, words) in [("0001", "complete", 18), ("0002", "failed", 8)] {
        let summary = format!("{{\"response\":\"responses/{number}\",\"ended\":\"{ended}\",\"words\":{words}}}\n");
        eventually(&format!("the worker has written {summary}"), || {
            run(&["stream", "read", &format!("summaries/{number}"), "--url", &demo.urls]).stdout == summary.as_bytes()
        });
    }

    demo.enter("quit", "Stopped all nodes");
    assert!(demo.process.wait().unwrap().success());
    assert_eq!(demo.is_listening(), [false; 3]);
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
}

#[test]
fn no_node_survives_a_signal_to_the_demo() {
    for (signal, remaining) in [(Signal::INT, 0), (Signal::KILL, 1)] {
        let temporary = tempfile::tempdir().unwrap();
        let mut demo = Demo::start(temporary.path(), &["--nodes", "1"]);
        assert_eq!(demo.is_listening(), [true]);
        kill_process(Pid::from_child(&demo.process), signal).unwrap();
        demo.process.wait().unwrap();
        eventually("the node has exited", || demo.is_listening() == [false]);
        assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), remaining);
    }
}

#[test]
fn a_port_in_use_is_rejected() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let output = run(&["demo", "--port", &address.port().to_string()]);
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(2), &b""[..]));
    assert!(stderr_of(&output).contains(&format!("cannot listen on {address}")));
}
