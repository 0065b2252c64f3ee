//! Server processes.

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, ClientOptions},
};

/// How long a test waits for a condition. Generous, because other tests and builds share the machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// The binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_holdfast");

/// A node with a data directory, which can be started and killed.
pub(crate) struct Server {
    /// `127.0.0.1:port`.
    pub(crate) authority: String,
    /// The binary that the next start runs.
    pub(crate) binary: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    /// The length of the log at the last start.
    log_start: usize,
    child: Option<Child>,
}

impl Server {
    /// A node that is not running yet. It logs to the file `{name}.log` in the folder.
    pub(crate) fn new(folder: &Path, name: &str, authority: &str, arguments: &[&str]) -> Server {
        Server {
            authority: authority.to_owned(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            log: folder.join(format!("{name}.log")),
            binary: BINARY.into(),
            log_start: 0,
            child: None,
        }
    }

    pub(crate) fn start(&mut self) {
        assert!(self.child.is_none(), "it runs already");
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .unwrap();
        self.log_start = usize::try_from(log.metadata().unwrap().len()).unwrap();
        let child = command(&self.binary)
            .args(&self.arguments)
            .env("HOLDFAST_LOG_FILTER", "info,openraft=warn")
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.child = Some(child.expect("the program starts"));
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends SIGTERM. [`Self::end`] waits for the exit.
    pub(crate) fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends a signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        let pid = self.child.as_ref().expect("the program runs").id().to_string();
        assert!(
            Command::new("kill")
                .args(["-s", name, &pid])
                .status()
                .unwrap()
                .success()
        );
    }

    /// Whether it was started, and neither killed nor awaited since.
    pub(crate) fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Whether it was started and has exited by itself.
    pub(crate) fn has_exited(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| child.try_wait().unwrap().is_some())
    }

    /// Waits until the process exits.
    pub(crate) async fn end(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the program runs");
        let began = Instant::now();
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return status;
            }
            if began.elapsed() > PATIENCE {
                drop(child.kill());
                panic!("the process does not exit; its log:\n{}", self.log());
            }
            rt::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until `path` answers 200, and returns how long that took.
    pub(crate) async fn ready(&mut self, path: &str) -> Duration {
        let client = client();
        let began = Instant::now();
        loop {
            if let Ok(answer) = get(&client, &format!("http://{}{path}", self.authority)).await
                && answer.status() == 200
            {
                return began.elapsed();
            }
            let status = self.child.as_mut().expect("the program runs").try_wait().unwrap();
            assert!(
                status.is_none() && began.elapsed() < PATIENCE,
                "{} does not answer {path}; exit status: {status:?}; its log:\n{}",
                self.authority,
                self.log()
            );
            rt::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the log has this text.
    pub(crate) async fn until_log(&self, text: &str) {
        let began = Instant::now();
        while !self.log().contains(text) {
            assert!(
                began.elapsed() < Duration::from_secs(10),
                "{text:?} is not in the log:\n{}",
                self.log()
            );
            rt::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Everything that it has logged since the last start.
    pub(crate) fn log_since_start(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&log[self.log_start..]).into_owned()
    }

    /// The end of the log.
    pub(crate) fn log(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {}:\n{}", self.authority, self.log());
        }
    }
}

/// A binary with the variables that the configurations of the tests refer to.
fn command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command
        .env("KILL9_SECRET", "secret")
        .env("KILL9_CLUSTER_SECRET", "that all nodes of the cluster have")
        .env("KILL9_OTHER_SECRET", "that no other node of the cluster has")
        .stdin(Stdio::null());
    command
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

/// Runs `holdfast` until it exits. After [`PATIENCE`] it is killed, and has no exit code.
pub(crate) async fn holdfast(arguments: &[&str]) -> Finished {
    let [stdout, stderr] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    let mut child = command(Path::new(BINARY))
        .args(arguments)
        .stdout(stdout.reopen().unwrap())
        .stderr(stderr.reopen().unwrap())
        .spawn()
        .expect("the program starts");
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if began.elapsed() > PATIENCE {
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

/// Polls `check` until it succeeds. After [`PATIENCE`] the test fails with the last error.
pub(crate) async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < PATIENCE, "timed out waiting until {what}: {error}"),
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

/// Runs a test with a time limit.
pub(crate) fn run(limit: Duration, test: impl Future<Output = ()>) {
    rt::block_on(async { rt::timeout(limit, test).await.expect("the test ends in time") }).unwrap();
}
