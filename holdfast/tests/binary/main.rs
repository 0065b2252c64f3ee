//! Tests of the program: output, errors and exit codes.
#![expect(
    clippy::disallowed_methods,
    reason = "the test uses files and processes, and belongs to no node"
)]

mod access;
mod audit;
mod bursts;
mod demo;
mod examples;
mod golden;
mod init;
#[cfg(target_os = "linux")]
mod memory;
mod names;
mod paths;
mod privacy;
mod recovery;
mod restore;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod stalled_disk;
mod stderr;
mod temporary;
mod traces;
mod values;

use std::{
    ffi::OsStr,
    io::{BufRead, BufReader, Lines, PipeReader, pipe},
    net::TcpStream,
    os::unix::ffi::OsStrExt,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use bytes::Bytes;
use harness::{Builder, Server};
use http::Request;
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, ClientOptions},
};
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_holdfast");

fn run(arguments: &[&str]) -> Output {
    Command::new(BINARY).args(arguments).output().expect("the program runs")
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Checks the exit code, and a part of standard error.
#[track_caller]
fn assert_fails(output: &Output, code: i32, message: &str) {
    let said = stderr_of(output);
    assert_eq!(output.status.code(), Some(code), "expected {message:?}: {said}");
    assert!(said.contains(message), "{message:?} is not in: {said}");
}

/// A server that runs until it is dropped.
struct Running {
    server: Server,
    /// Keeps its connection: a node with few open files accepts a single client.
    client: Client,
    /// Holds the log.
    _directory: TempDir,
}

impl Running {
    /// A node that is configured by flags and not started yet. The kernel chooses its port.
    fn new(data: &Path, log_filter: &str, more: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let builder = Builder::new(BINARY, directory.path()).env("HOLDFAST_LOG", log_filter);
        let mut server = builder.node_at("node", "127.0.0.1:0");
        let data = data.to_str().expect("UTF-8");
        let arguments = [&["serve", "--listen", "127.0.0.1:0", "--data-dir", data], more].concat();
        server.arguments = arguments.into_iter().map(Into::into).collect();
        Self {
            server,
            client: Client::new(ClientOptions::default()),
            _directory: directory,
        }
    }

    fn start(data: &Path, more: &[&str]) -> Self {
        let mut running = Self::new(data, "warn", more);
        running.server.start().unwrap();
        running.wait_for_address();
        running
    }

    /// Waits until its log names its address.
    fn wait_for_address(&mut self) {
        self.server.wait_for_log("listening on").unwrap();
        let log = self.server.log_since_start();
        self.find_address(log.lines().map(str::to_owned));
    }

    /// A node that is ready, started with these arguments in a working directory.
    fn start_in(directory: &Path, arguments: &[&str]) -> Self {
        let mut running = Self::new(directory, "warn", &[]);
        running.server.arguments = arguments.iter().copied().map(Into::into).collect();
        running
            .server
            .start_with(|command| command.current_dir(directory))
            .unwrap();
        running.wait_for_address();
        running.server.wait_ready().unwrap();
        running
    }

    /// Starts it with standard error in a pipe, and returns the lines that follow its address.
    fn start_piped(&mut self) -> Lines<BufReader<PipeReader>> {
        let (reader, writer) = pipe().expect("a pipe");
        self.server.start_with(|command| command.stderr(writer)).unwrap();
        let mut lines = BufReader::new(reader).lines();
        self.find_address(lines.by_ref().map(|line| line.expect("text")));
        lines
    }

    fn find_address(&mut self, mut lines: impl Iterator<Item = String>) {
        let address = |line: String| Some(line.trim().strip_prefix("listening on ")?.split(',').next()?.to_owned());
        self.server.authority = lines.find_map(address).expect("it prints its address");
    }

    async fn call(&self, method: &str, body: &'static [u8]) -> Bytes {
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{}/v1/stream/s", self.server.authority))
            .header("content-type", "text/plain")
            .body(Full::new(Bytes::from_static(body)))
            .expect("a request");
        let answer = self
            .client
            .call(request, Duration::from_secs(30))
            .await
            .expect("an answer");
        assert!(answer.status().is_success(), "{method}: {}", answer.status());
        answer.into_body()
    }

    fn terminate(mut self) -> Option<i32> {
        let status = self.server.stop().unwrap();
        // A process that was killed by a signal has no code.
        assert_eq!(status.signal(), None, "{status}");
        status.code()
    }
}

#[test]
fn the_version_is_printed() {
    let output = run(&["version"]);
    assert!(output.status.success());
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        format!("holdfast {}\n", env!("CARGO_PKG_VERSION"))
    );
}

#[test]
fn a_configuration_is_checked_and_printed() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("node.toml");
    std::fs::write(&file, "version = 1\n[http]\nmax_body = \"1MiB\"\n").expect("written");
    let output = run(&["config", "check", file.to_str().expect("UTF-8")]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(
        shown.contains("max_body = \"1MiB\"") && shown.contains("[journal]"),
        "{shown}"
    );

    std::fs::write(&file, "version = 1\n[server]\nlistn = \"x\"\n").expect("written");
    let output = run(&["config", "check", file.to_str().expect("UTF-8")]);
    // A similar key is suggested.
    assert_fails(&output, 2, "server.listen");
    let output = run(&["serve", "--config", file.to_str().expect("UTF-8")]);
    assert_eq!(output.status.code(), Some(2), "{}", stderr_of(&output));

    // Errors that `serve` would only find while it starts.
    let s3 = "[cold]\nbackend = \"s3\"\n[s3]\nbucket = \"b\"\n";
    for (text, word) in [
        ("[log]\nfilter = \"wran\"\n".to_owned(), "wran"),
        (format!("{s3}endpoint = \"minio:9000\"\n"), "http://"),
        (
            format!("{s3}region = \"$HOLDFAST_TEST_NOT_SET\"\n"),
            "HOLDFAST_TEST_NOT_SET",
        ),
    ] {
        std::fs::write(&file, format!("version = 1\n{text}")).expect("written");
        let output = run(&["config", "check", file.to_str().expect("UTF-8")]);
        assert_fails(&output, 2, word);
    }
}

#[test]
fn a_directory_or_address_in_use_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let path = data.to_str().expect("UTF-8");
    let running = Running::start(&data, &[]);

    let output = run(&["serve", "--listen", "127.0.0.1:0", "--data-dir", path]);
    assert_fails(&output, 2, "in use by another process");

    // The journal can be inspected while the node runs.
    let output = run(&["journal", "inspect", path]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("segment 0000000000000001"));
    let output = run(&["journal", "inspect", path, "--json"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["segments"][0]["id"], 1);

    let other = folder.path().join("other");
    let output = run(&[
        "serve",
        "--listen",
        &running.server.authority,
        "--data-dir",
        other.to_str().expect("UTF-8"),
    ]);
    assert_fails(&output, 2, "cannot listen on");

    assert_eq!(running.terminate(), Some(0));
    let output = run(&["serve", "--listen", "127.0.0.1:0", "--data-dir", path, "--node-id", "2"]);
    assert_fails(&output, 2, "belongs to node 1");
    let output = run(&["journal", "inspect", other.join("none").to_str().expect("UTF-8")]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr_of(&output));
    let nothing = folder.path().to_str().expect("UTF-8");
    let output = run(&["journal", "inspect", nothing]);
    assert_fails(&output, 1, "no journal found in");
}

/// If it were ignored, the node would run with other settings than intended.
#[test]
fn a_variable_that_is_no_utf8_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("data");
    let serve = [
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--data-dir",
        data.to_str().expect("UTF-8"),
    ];
    let stream = ["stream", "ls"];
    let bad = OsStr::from_bytes(b"a\xff");
    for (variable, arguments) in [("HOLDFAST_SERVER_DATA_DIR", &serve[..]), ("HOLDFAST_URL", &stream[..])] {
        let output = Command::new(BINARY)
            .env(variable, bad)
            .args(arguments)
            .output()
            .expect("the program runs");
        assert_fails(&output, 2, &format!("{variable} is not UTF-8"));
    }
    let output = Command::new(BINARY)
        .env(OsStr::from_bytes(b"HOLDFAST_\xff"), "1")
        .args(serve)
        .output()
        .expect("the program runs");
    assert_fails(&output, 2, "is not UTF-8");
    assert!(!data.exists(), "nothing was created");
}

#[test]
fn acknowledged_appends_survive_a_restart() {
    rt::block_on(async {
        let folder = tempfile::tempdir().expect("a folder");
        for round in 0..3 {
            let running = Running::start(folder.path(), &[]);
            running.call("PUT", b"").await;
            running.call("POST", b"x").await;
            assert_eq!(running.call("GET", b"").await, "x".repeat(round + 1));
            assert_eq!(running.terminate(), Some(0));
        }
    })
    .expect("a runtime");
}

#[test]
fn the_nodes_of_tests_have_four_workers() {
    let folder = tempfile::tempdir().expect("a folder");
    let builder = Builder::new(BINARY, folder.path()).settings("log.filter = 'net=debug'\nlog.format = 'json'");
    let mut server = builder.node("node");
    server.start_ready().unwrap();
    server.wait_for_log("\"workers\":4").unwrap();
}

#[test]
fn a_node_runs_with_closed_standard_error() {
    rt::block_on(async {
        let folder = tempfile::tempdir().expect("a folder");
        let mut running = Running::new(folder.path(), "trace", &[]);
        drop(running.start_piped());
        running.call("PUT", b"x").await;
        assert_eq!(running.call("GET", b"").await, "x");
        assert_eq!(running.terminate(), Some(0));
    })
    .expect("a runtime");
}

#[test]
fn many_connections_leave_open_files_for_the_node() {
    rt::block_on(async {
        let folder = tempfile::tempdir().expect("a folder");
        let few = "ulimit -n 600 && exec \"$0\" \"$@\"";
        let mut running = Running::new(folder.path(), "info", &[]);
        running.server.wrapper = ["sh", "-c", few].map(Into::into).into();
        let mut lines = running.start_piped();
        // The system accepts connections that the node doesn't.
        let connections: Vec<_> = (0..750)
            .map(|_| TcpStream::connect(&running.server.authority))
            .collect();
        assert!(connections.iter().all(Result::is_ok));
        running.call("PUT", b"x").await;
        assert_eq!(running.call("GET", b"").await, "x");
        assert_eq!(running.terminate(), Some(0));
        let lacked = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("Too many open files")));
        assert!(lacked.is_none(), "{lacked:?}");
    })
    .expect("a runtime");
}
