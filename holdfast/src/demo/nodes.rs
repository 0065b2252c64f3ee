//! The processes of the demo, and their temporary directory.
#![expect(
    clippy::disallowed_methods,
    reason = "the demo runs nodes as processes, and belongs to none"
)]

use std::{
    env,
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use ring::rand::{self, SystemRandom};
use tempfile::TempDir;

use crate::{Failure, settings};

/// Ports are chosen below those that the kernel assigns to connections, so that the port of a killed node stays free.
const PORTS: std::ops::Range<u16> = 32_000..32_750;
const PORT_ATTEMPTS: usize = 50;

/// The nodes, numbered from 1. Dropping them kills their processes, and then removes their data.
pub(super) struct Nodes {
    pub(super) addresses: Vec<SocketAddr>,
    processes: Vec<Option<Child>>,
    directory: TempDir,
}

/// The addresses of `count` consecutive ports, if all are free.
fn free_from(first: u16, count: u16) -> Result<Vec<SocketAddr>, String> {
    let last = first
        .checked_add(count - 1)
        .ok_or(format!("{count} ports from {first} on exceed 65535"))?;
    let bind = |port| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        TcpListener::bind(address)
            .map(|_| address)
            .map_err(|error| format!("cannot listen on {address}: {error}"))
    };
    (first..=last).map(bind).collect()
}

fn any_free(count: u16) -> Result<Vec<SocketAddr>, String> {
    let random = || rand::generate::<[u8; 2]>(&SystemRandom::new()).map(|bytes| u16::from_le_bytes(bytes.expose()));
    let firsts = (0..PORT_ATTEMPTS).filter_map(|_| {
        random()
            .ok()
            .map(|number| PORTS.start + number % (PORTS.end - PORTS.start))
    });
    let mut found = firsts.filter_map(|first| free_from(first, count).ok());
    found.next().ok_or_else(|| "found no free ports".to_owned())
}

/// This program, without the settings of the environment.
pub(super) fn holdfast() -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    for name in settings::own_variables() {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    Ok(command)
}

/// Makes this process exit when the demo that started it is killed.
#[cfg(target_os = "linux")]
pub(crate) fn exit_with_parent() -> Result<(), Failure> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).map_err(Failure::failed)
}

/// The same without a parent-death signal: polls until process 1 has adopted this one.
#[cfg(not(target_os = "linux"))]
pub(crate) fn exit_with_parent() -> Result<(), Failure> {
    use rustix::process::{Signal, getpid, kill_process};

    let watchdog = std::thread::Builder::new().spawn(|| {
        while std::os::unix::process::parent_id() != 1 {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        kill_process(getpid(), Signal::KILL)
    });
    watchdog.map(drop).map_err(Failure::failed)
}

impl Nodes {
    /// Nodes that are not started yet, on the ports from `first_port` on, or on any.
    pub(super) fn new(count: u16, first_port: Option<u16>) -> Result<Self, Failure> {
        let addresses = first_port.map_or_else(|| any_free(count), |first| free_from(first, count));
        let addresses =
            addresses.map_err(|reason| Failure::refused(format!("{reason}; choose other ports with --port")))?;
        let directory = TempDir::with_prefix("holdfast-demo-");
        let directory =
            directory.map_err(|error| Failure::failed(format!("cannot create a temporary directory: {error}")))?;
        Ok(Self {
            processes: addresses.iter().map(|_| None).collect(),
            addresses,
            directory,
        })
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The URLs of all nodes, as `--url` takes them.
    pub(super) fn urls(&self) -> String {
        let urls: Vec<String> = self
            .addresses
            .iter()
            .map(|address| format!("http://{address}"))
            .collect();
        urls.join(",")
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory().join(format!("node{node}.log"))
    }

    pub(super) fn is_running(&mut self, node: usize) -> bool {
        let process = self.processes[node - 1].as_mut();
        process.is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// An error with the last line of the node's log, if it has exited.
    pub(super) fn check_running(&mut self, node: usize) -> Result<(), Failure> {
        if self.is_running(node) {
            return Ok(());
        }
        let log = fs::read_to_string(self.log(node)).unwrap_or_default();
        let reason = log.lines().last().unwrap_or("its log is empty");
        Err(Failure::failed(format!("node {node} has exited: {reason}")))
    }

    pub(super) fn start(&mut self, node: usize) -> Result<(), Failure> {
        let routes: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let spawn = || {
            holdfast()?
                .args(["demo-node", "--cluster-name", "demo", "--node-id", &node.to_string()])
                .args(["--listen", &routes[node - 1], "--join", &routes.join(",")])
                .arg("--data-dir")
                .arg(self.directory().join(format!("node{node}")))
                .stdout(Stdio::null())
                .stderr(File::options().append(true).create(true).open(self.log(node))?)
                // Ctrl-C is for the demo alone.
                .process_group(0)
                .spawn()
        };
        let process =
            spawn().map_err(|error: io::Error| Failure::failed(format!("cannot start node {node}: {error}")))?;
        self.processes[node - 1] = Some(process);
        Ok(())
    }

    /// Sends SIGKILL, and waits for the exit.
    pub(super) fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node - 1].take() {
            // Fails only if it has exited already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in 1..=self.addresses.len() {
            self.kill(node);
        }
    }
}
