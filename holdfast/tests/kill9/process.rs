//! The binary under test: its servers, its commands, and waits for conditions.

use std::{
    collections::BTreeMap,
    fmt::Display,
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use bytes::Bytes;
use harness::{Builder, Server, TIMEOUT};
use http::Request;
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, ClientOptions},
};

/// The binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_holdfast");

/// The variables that the configurations of the tests refer to.
const SECRETS: [(&str, &str); 3] = [
    ("KILL9_SECRET", "secret-key"),
    ("KILL9_CLUSTER_SECRET", "that all nodes of the cluster have"),
    ("KILL9_OTHER_SECRET", "that no other node of the cluster has"),
];

/// Servers with their files in this directory.
pub(crate) fn builder(directory: &Path) -> Builder {
    let mut builder = Builder::new(BINARY, directory).env("HOLDFAST_LOG_FILTER", "info,openraft=warn");
    for (name, value) in SECRETS {
        builder = builder.env(name, value);
    }
    builder
}

/// Three nodes of a cluster with additional settings, not running yet.
pub(crate) fn cluster(directory: &Path, settings: &str) -> Vec<Server> {
    let builder = builder(directory).settings("cluster.groups = 4");
    builder.settings(settings).cluster("node", 3)
}

pub(crate) fn authorities(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.authority.clone()).collect()
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    /// Checks the exit code, and that the output contains these texts.
    #[track_caller]
    pub(crate) fn assert(&self, code: i32, texts: &[&str]) -> &Self {
        let output = format!("{}{}", self.stdout, self.stderr);
        assert_eq!(self.code, Some(code), "{output}");
        for text in texts {
            assert!(output.contains(text), "{text:?} is not in:\n{output}");
        }
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Runs `holdfast` until it exits. After [`TIMEOUT`] it is killed, and has no exit code.
pub(crate) async fn holdfast(arguments: &[&str]) -> Finished {
    holdfast_with(arguments, &[], "").await
}

/// The same with further environment variables, and standard input.
pub(crate) async fn holdfast_with(arguments: &[&str], variables: &[(&str, &str)], input: &str) -> Finished {
    let [stdin, stdout, stderr] = [(); 3].map(|()| tempfile::NamedTempFile::new().unwrap());
    fs::write(&stdin, input).unwrap();
    let mut child = Command::new(BINARY)
        .envs(SECRETS)
        .envs(variables.iter().copied())
        .stdin(stdin.reopen().unwrap())
        .args(arguments)
        .stdout(stdout.reopen().unwrap())
        .stderr(stderr.reopen().unwrap())
        .spawn()
        .expect("the program starts");
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if began.elapsed() > TIMEOUT {
            child.kill().unwrap();
        }
        rt::sleep(Duration::from_millis(20)).await;
    }
    Finished {
        code: child.wait().unwrap().code(),
        stdout: fs::read_to_string(stdout).unwrap(),
        stderr: fs::read_to_string(stderr).unwrap(),
    }
}

/// Polls `check` until it succeeds. After [`TIMEOUT`] the test fails with the last error.
pub(crate) async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}: {error}"),
        }
        rt::sleep(Duration::from_millis(100)).await;
    }
}

/// For [`eventually`]: fails with what was observed, unless the condition holds.
pub(crate) fn ensure(condition: bool, observed: impl Display) -> Result<(), String> {
    if condition { Ok(()) } else { Err(observed.to_string()) }
}

/// A client that accepts a whole stream in one answer.
pub(crate) fn client() -> Client {
    Client::new(ClientOptions {
        answer_bytes_max: 256 << 20,
        ..ClientOptions::default()
    })
}

/// Sends a GET with a timeout.
pub(crate) async fn get(client: &Client, uri: &str) -> Result<http::Response<Bytes>, net::serve::CallError> {
    let request = Request::get(uri)
        .body(Full::new(Bytes::new()))
        .expect("a valid request");
    client.call(request, Duration::from_secs(10)).await
}

/// Status and body of a GET.
pub(crate) async fn fetch(server: &Server, path: &str) -> Result<(u16, String), String> {
    let uri = format!("http://{}{path}", server.authority);
    let response = get(&client(), &uri).await.map_err(|error| format!("{uri}: {error}"))?;
    let body = String::from_utf8_lossy(response.body()).into_owned();
    Ok((response.status().as_u16(), body))
}

/// The body of a successful GET.
pub(crate) async fn fetch_json(server: &Server, path: &str) -> Result<serde_json::Value, String> {
    let (status, body) = fetch(server, path).await?;
    ensure(status == 200, format!("{path}: {status} {body}"))?;
    serde_json::from_str(&body).map_err(|error| error.to_string())
}

/// The values of a metric that has the label `group`, by group.
pub(crate) async fn group_metric(server: &Server, name: &str) -> BTreeMap<u32, u64> {
    let (_, metrics) = fetch(server, "/metrics").await.unwrap();
    let sample = |line: &str| {
        let (group, value) = line.strip_prefix(name)?.strip_prefix("{group=\"")?.split_once("\"} ")?;
        Some((group.parse().unwrap(), value.parse().unwrap()))
    };
    metrics.lines().filter_map(sample).collect()
}

/// Runs a test with a time limit that only a hang exceeds.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let limit = Duration::from_secs(15 * 60);
    rt::block_on(async { rt::timeout(limit, test).await.expect("the test ends in time") }).unwrap();
}
