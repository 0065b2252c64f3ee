//! One server: its files, its process, and waits for its state.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::{Builder, Error, Process, Settings, TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The longest wait for the response to one readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of log lines in an error.
const LOG_TAIL_LINES: usize = 60;

/// A server that can be started, signalled and restarted. Changes to its fields take effect at the next start.
///
/// It is stopped when it is dropped. If the thread is panicking, the end of its log is printed.
pub struct Server {
    /// Its name in errors.
    pub name: String,
    /// Its address, `HOST:PORT`.
    pub authority: String,
    /// The binary.
    pub program: PathBuf,
    /// By default `serve --config FILE`.
    pub arguments: Vec<OsString>,
    /// A command that executes the program in its own process, such as `nsenter` with options. By default none.
    pub wrapper: Vec<OsString>,
    /// The contents of its configuration file.
    pub settings: Settings,
    /// The file to which its standard output and standard error are appended.
    pub log_file: PathBuf,
    config_file: PathBuf,
    environment: Vec<(OsString, Option<OsString>)>,
    grace_period: Duration,
    /// The length of the log at the last start.
    log_start: usize,
    process: Option<Process>,
}

/// Starts servers, and waits until each reports that the whole cluster is ready.
///
/// # Errors
/// If one does not start, or does not become ready.
pub fn start_all(servers: &mut [Server]) -> Result<(), Error> {
    servers.iter_mut().try_for_each(Server::start)?;
    servers.iter_mut().try_for_each(Server::wait_ready)
}

/// Configuration.
impl Server {
    pub(crate) fn new(builder: &Builder, name: &str, authority: &str) -> Self {
        let config_file = builder.directory.join(format!("{name}.toml"));
        let mut settings = builder.settings.clone();
        settings.set("version", 1).set("server.listen", authority);
        settings.set("server.data_dir", builder.directory.join(name));
        Self {
            name: name.to_owned(),
            authority: authority.to_owned(),
            program: builder.program.clone(),
            arguments: vec!["serve".into(), "--config".into(), config_file.clone().into()],
            wrapper: Vec::new(),
            settings,
            log_file: builder.directory.join(format!("{name}.log")),
            config_file,
            environment: builder.environment.clone(),
            grace_period: builder.grace_period,
            log_start: 0,
            process: None,
        }
    }

    /// Configures it as a node of a cluster, with routes to all `authorities` except its own.
    pub fn set_cluster(&mut self, name: &str, bootstrap_node_id: u64, authorities: &[String]) {
        let routes: Vec<_> = authorities.iter().filter(|other| **other != self.authority).collect();
        self.settings
            .set("server.advertise", &self.authority)
            .set("cluster.name", name)
            .set("cluster.bootstrap_node_id", bootstrap_node_id)
            .set("cluster.routes", routes);
    }

    /// `http://HOST:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.authority)
    }

    /// The setting `server.data_dir`.
    ///
    /// # Panics
    /// If it was removed.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.settings.get("server.data_dir").expect("it is set").into()
    }

    /// Writes the configuration file, as every start does, and returns its path.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_config(&self) -> Result<String, Error> {
        fs::write(&self.config_file, self.settings.to_string()).map_err(Error::io(&self.config_file))?;
        Ok(self.config_file.display().to_string())
    }
}

/// The process.
impl Server {
    /// Starts the process.
    ///
    /// # Errors
    /// If it is running already, or cannot be started.
    pub fn start(&mut self) -> Result<(), Error> {
        self.start_with(|command| command)
    }

    /// Starts the process with a modified command, for example with another standard error.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_with(&mut self, modify: impl FnOnce(&mut Command) -> &mut Command) -> Result<(), Error> {
        if self.is_started() {
            return Err(Error::AlreadyRunning(self.name.clone()));
        }
        self.write_config()?;
        let mut command = self.command().map_err(Error::io(&self.log_file))?;
        self.log_start = self.read_log().len();
        self.process = Some(Process::spawn(modify(&mut command)).map_err(Error::io(&self.program))?);
        Ok(())
    }

    /// Starts the process, and waits until the whole cluster is ready.
    ///
    /// # Errors
    /// As [`Self::start`] and [`Self::wait_ready`].
    pub fn start_ready(&mut self) -> Result<(), Error> {
        self.start()?;
        self.wait_ready()
    }

    fn command(&self) -> io::Result<Command> {
        let mut words = self.wrapper.clone();
        words.push(self.program.clone().into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(&self.arguments);
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log_file)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }

    /// Whether it was started, and its exit has not been observed since.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// The process id, if it is started.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// Sends a signal, if it is started.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Sends `SIGKILL` and waits for the exit, if it is started.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends `SIGTERM` and waits for the exit.
    ///
    /// # Errors
    /// As [`Self::wait_exit`].
    pub fn stop(&mut self) -> Result<ExitStatus, Error> {
        self.signal(Signal::TERM);
        self.wait_exit()
    }

    /// The exit status, if the process has exited. The server then counts as stopped.
    pub fn try_wait(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait()?;
        self.process = None;
        Some(status)
    }
}

/// Waits.
impl Server {
    /// Waits until the process exits.
    ///
    /// # Errors
    /// If it is not started, or on timeout.
    pub fn wait_exit(&mut self) -> Result<ExitStatus, Error> {
        if !self.is_started() {
            return Err(Error::NotRunning(self.name.clone()));
        }
        poll(TIMEOUT, || self.try_wait()).ok_or_else(|| self.timeout("its exit"))
    }

    /// Waits until the server reports that the whole cluster is ready.
    ///
    /// # Errors
    /// As [`Self::wait_for_path`].
    pub fn wait_ready(&mut self) -> Result<(), Error> {
        self.wait_for_path("/readyz/cluster")
    }

    /// Waits until a GET without TLS returns 200.
    ///
    /// # Errors
    /// If the server is not started, if it exits, or on timeout.
    pub fn wait_for_path(&mut self, path: &str) -> Result<(), Error> {
        let is_ok = |server: &Self| {
            server
                .get(path)
                .is_ok_and(|response| response.starts_with(b"HTTP/1.1 200"))
        };
        self.wait_until(&format!("status 200 from {path}"), is_ok)
    }

    /// Waits until the server accepts connections.
    ///
    /// # Errors
    /// As [`Self::wait_for_path`].
    pub fn wait_for_listener(&mut self) -> Result<(), Error> {
        self.wait_until("its listener", |server| TcpStream::connect(&server.authority).is_ok())
    }

    /// Waits until the server has logged a text since its last start.
    ///
    /// # Errors
    /// As [`Self::wait_for_path`].
    pub fn wait_for_log(&mut self, text: &str) -> Result<(), Error> {
        let is_logged = |server: &Self| server.log_since_start().contains(text);
        self.wait_until(&format!("{text:?} in the log"), is_logged)
    }

    fn wait_until(&mut self, condition: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Error> {
        let outcome = poll(TIMEOUT, || {
            if holds(self) {
                return Some(Ok(()));
            }
            if !self.is_started() {
                return Some(Err(Error::NotRunning(self.name.clone())));
            }
            let status = self.try_wait()?;
            Some(Err(Error::Exited {
                name: self.name.clone(),
                status,
                condition: condition.to_owned(),
                log: self.log_tail(),
            }))
        });
        outcome.unwrap_or_else(|| Err(self.timeout(condition)))
    }

    fn timeout(&self, condition: &str) -> Error {
        Error::Timeout {
            name: self.name.clone(),
            condition: condition.to_owned(),
            log: self.log_tail(),
        }
    }

    /// The raw response to a GET.
    fn get(&self, path: &str) -> io::Result<Vec<u8>> {
        let host = &self.authority;
        let mut stream = TcpStream::connect(host)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes())?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(response)
    }
}

/// The log.
impl Server {
    /// Everything that it has logged since the last start.
    #[must_use]
    pub fn log_since_start(&self) -> String {
        String::from_utf8_lossy(self.read_log().get(self.log_start..).unwrap_or_default()).into_owned()
    }

    /// The last lines of the log, including those of earlier runs.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = self.read_log();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }

    fn read_log(&self) -> Vec<u8> {
        fs::read(&self.log_file).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.is_started() && !self.grace_period.is_zero() {
            self.signal(Signal::TERM);
            poll(self.grace_period, || self.try_wait());
        }
        self.kill();
        if thread::panicking() {
            eprintln!("--- log of {} ({}):\n{}", self.name, self.authority, self.log_tail());
        }
    }
}

/// The first result of `check`, or `None` after `limit`.
fn poll<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let result = check();
        if result.is_some() || started.elapsed() > limit {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
}
