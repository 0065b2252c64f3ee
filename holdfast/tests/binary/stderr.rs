//! Standard error: a stalled reader doesn't stop the node, and every line can be JSON.

use std::{
    io::{self, BufRead, BufReader, PipeReader, PipeWriter, Write, pipe},
    process::{Command, Stdio},
};

use harness::{Builder, Signal};
use net::rt;
use rustix::io::ioctl_fionbio;
use serde_json::Value;

use super::{BINARY, Running};

/// A pipe that is full until something reads it.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = pipe().expect("a pipe");
    ioctl_fionbio(&writer, true).expect("a mode");
    while writer.write(&[b'\n'; 512]).is_ok() {}
    ioctl_fionbio(&writer, false).expect("a mode");
    (reader, writer)
}

/// Reads the lines of a pipe until its other end is closed.
fn lines(reader: impl io::Read) -> Vec<String> {
    let lines = BufReader::new(reader).lines();
    lines
        .map(|line| line.expect("text"))
        .filter(|line| !line.is_empty())
        .collect()
}

/// The events of lines, all of which must be JSON.
fn events(lines: &[String]) -> Vec<String> {
    let event = |line: &String| {
        let line: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(line["timestamp"].is_string() && line["level"].is_string(), "{line}");
        line["fields"]["event"].as_str().unwrap_or_default().to_owned()
    };
    lines.iter().map(event).collect()
}

#[test]
fn a_node_works_if_its_log_is_not_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let (reader, writer) = full_pipe();
    let mut running = Running::new(folder.path(), "trace", &[]);
    // It cannot print a port that the kernel chooses.
    running.server = Builder::new(BINARY, folder.path())
        .env("HOLDFAST_LOG", "trace")
        .node("node");
    running.server.start_with(|command| command.stderr(writer)).unwrap();
    running.server.wait_for_listener().unwrap();
    rt::block_on(async {
        running.call("PUT", b"").await;
        for _ in 0..100 {
            running.call("POST", b"x").await;
        }
        assert_eq!(running.call("GET", b"").await, "x".repeat(100));
    })
    .expect("a runtime");
    assert_eq!(running.terminate(), Some(0));
    drop(reader);
}

#[test]
fn a_reader_that_resumes_gets_the_last_lines() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut running = Running::new(folder.path(), "trace", &[]);
    let mut rest = running.start_piped();
    rt::block_on(async {
        running.call("PUT", b"").await;
        // Far more than a pipe holds.
        for _ in 0..300 {
            running.call("POST", b"x").await;
        }
    })
    .expect("a runtime");
    running.server.signal(Signal::TERM);
    let last = rest.by_ref().map_while(Result::ok).last();
    assert_eq!(last.as_deref(), Some("holdfast: shutdown complete"));
}

#[test]
fn a_refused_start_exits_if_standard_error_is_not_read() {
    let (reader, writer) = full_pipe();
    let mut refused = Command::new(BINARY);
    let status = refused.args(["serve", "--listen", "nowhere"]).stderr(writer).status();
    assert_eq!(status.expect("it ends").code(), Some(2));
    drop(reader);
}

#[test]
fn every_line_is_json_with_a_json_log() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("node.toml");
    let config = |more: &str| {
        let text = format!("[server]\nlisten = \"127.0.0.1:0\"\n{more}\n[log]\nformat = \"json\"\n");
        std::fs::write(&file, text).expect("written");
    };
    let serve = || {
        let mut command = Command::new(BINARY);
        command.args(["serve", "--config"]).arg(&file).stderr(Stdio::piped());
        command.arg("--data-dir").arg(folder.path().join("data"));
        command
    };
    let refused = |command: &mut Command| {
        let output = command.output().expect("the program runs");
        assert_eq!(output.status.code(), Some(2));
        events(&lines(&output.stderr[..]))
    };

    let mut server = Builder::new(BINARY, folder.path())
        .settings("log.format = 'json'")
        .node("json");
    // A file without a version causes a warning.
    server.settings.unset("version");
    server.start().unwrap();
    server.wait_for_log("node_started").unwrap();
    server.signal(Signal::HUP);
    server.wait_for_log("sighup_ignored").unwrap();
    assert!(server.stop().unwrap().success());
    let events = events(&lines(server.log_since_start().as_bytes()));
    for event in [
        "config_warning",
        "node_started",
        "shutdown_started",
        "shutdown_finished",
    ] {
        assert!(events.iter().any(|logged| logged == event), "{event}: {events:?}");
    }

    config("listn = 1");
    assert_eq!(refused(&mut serve()), ["refused"]);
    config("[this is no TOML");
    assert_eq!(refused(&mut serve()), ["refused"]);
    let misused = serve().arg("--nonsense").env("HOLDFAST_LOG_FORMAT", "json").output();
    let misused = misused.expect("the program runs");
    assert_eq!(misused.status.code(), Some(2));
    assert_eq!(self::events(&lines(&misused.stderr[..])), ["refused"]);
}
