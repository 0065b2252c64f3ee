//! Node of the cluster: its folder with configuration, log, disk and clock, and its process.

use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use harness::{Builder, Server, Signal};
use jepsen::history::node_name;
use tokio::time::{sleep, timeout};

use super::clock::Clock;
use super::disk::Disk;
use super::network::Network;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Settings that show more within minutes than the defaults: requests end before clients give up, a node that was away soon needs a
/// snapshot, and a full disk soon lacks room for the next segment. The webhook receiver is on loopback.
const SETTINGS: &str = r#"
[http]
long_poll_timeout = "4s"
request_deadline = "4s"
max_body = "1MiB"
[journal]
segment = "2MiB"
[raft]
snapshot_entries = 1000
keep_entries = 100
hold_bytes = "1MiB"
[subscriptions]
webhook_networks = ["127.0.0.1/32"]
[access]
required = false
"#;

/// See the [module](self).
pub(super) struct Node {
    /// `n1` for the first.
    pub(super) name: String,
    pub(super) disk: Disk,
    pub(super) clock: Clock,
    /// Its blocking waits would stall the clients, which run on the same thread.
    pub(super) server: Server,
}

impl Node {
    /// Creates the directory of a node within that of the run, and configures it as a member of the cluster with these addresses.
    ///
    /// # Errors
    /// If a file can't be written.
    pub(super) fn new(
        run: &Path,
        program: &Path,
        network: &Network,
        number: usize,
        addresses: &[String],
    ) -> io::Result<Self> {
        let name = node_name(number);
        let folder = run.join(&name);
        let disk = Disk::new(folder.clone())?;
        let clock = Clock::new(&folder)?;
        let builder = Builder::new(program, &folder).settings(SETTINGS);
        let mut server = builder.node_at("node", &addresses[number]);
        server.set_cluster("jepsen", 1, addresses);
        server.settings.set("server.node_id", number + 1);
        server.settings.set("server.data_dir", disk.data());
        if let Some(address) = network.admin_address(number) {
            server.settings.set("server.second_listen", address);
        }
        server.wrapper = network.wrapper(number);
        server.log_file = folder.join("log");
        Ok(Self {
            name,
            disk,
            clock,
            server,
        })
    }

    /// Starts the program, with a library that fakes its clock if one is named.
    ///
    /// # Errors
    /// If it can't be started.
    pub(super) fn start(&mut self, faketime: Option<&Path>) -> io::Result<()> {
        let started = self.server.start_with(|command| match faketime {
            Some(library) => self.clock.apply(library, command),
            None => command,
        });
        started.map_err(io::Error::other)
    }

    /// Sends SIGKILL, and waits for the exit. A stopped node stays stopped.
    pub(super) async fn kill(&mut self) {
        self.server.signal(Signal::KILL);
        self.wait_exit().await;
    }

    /// Waits until the process exits by itself. `None` if it is still running after `limit`, or was not running.
    pub(super) async fn exits_within(&mut self, limit: Duration) -> Option<ExitStatus> {
        timeout(limit, self.wait_exit()).await.ok().flatten()
    }

    async fn wait_exit(&mut self) -> Option<ExitStatus> {
        while self.server.is_started() {
            if let Some(status) = self.server.try_wait() {
                return Some(status);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    pub(super) fn last_log_line(&self) -> String {
        let log = self.server.log_tail();
        log.lines().last().unwrap_or("the log is empty").to_owned()
    }
}
