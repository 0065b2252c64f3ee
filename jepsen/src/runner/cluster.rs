//! Cluster under test: starts its nodes, waits until they serve, and notices when one ends by itself.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::Request;
use jepsen::history::node_name;
use jepsen::transport::{Transport, TransportError};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::clock;
use super::fault::{Fault, Unsupported};
use super::http::Http;
use super::layout::{Layout, VOTERS, ZONES, zone_name};
use super::network::Network;
use super::node::Node;
use super::options::Options;
use super::record::Record;

/// How long the cluster may take to serve after its start, and after all faults are healed.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);

/// The exit code of a node that can't start.
const REFUSES_TO_START: i32 = 2;

/// A node must not end by itself, unless its disk is full when it starts.
pub(super) const NODES_KEEP_RUNNING: &str = "no-unexpected-exit";

/// Shorter than many faults, so that self-repair meets nodes that return.
const REPAIR_AFTER: &str = "5s";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// See the [module](self).
pub(super) struct Cluster {
    pub(super) nodes: Vec<Mutex<Node>>,
    pub(super) layout: Layout,
    pub(super) network: Network,
    pub(super) record: RefCell<Record>,
    pub(super) transport: Arc<Http>,
    /// For admin requests.
    pub(super) admin: Http,
    program: PathBuf,
    /// The library that fakes clocks, if they are faked in this run.
    faketime: Option<&'static Path>,
}

/// What can't be injected here, and why.
pub(super) type LeftOut = Vec<(&'static str, Unsupported)>;

impl Cluster {
    /// Creates the nodes, without starting them, and finds out which of the faults are possible here.
    ///
    /// # Errors
    /// If the network or a folder can't be created.
    pub(super) async fn new(options: &Options, folder: &Path) -> io::Result<(Self, Vec<Fault>, LeftOut)> {
        let count = options.nodes as usize;
        let network = Network::new(count, options.loopback).await?;
        let addresses: Vec<String> = (0..count).map(|node| network.address(node)).collect();
        let urls = addresses.iter().map(|address| format!("http://{address}")).collect();
        let admin_url = |node| {
            let address = network.admin_address(node);
            format!("http://{}", address.as_ref().unwrap_or(&addresses[node]))
        };
        let admin = Http::to((0..count).map(admin_url).collect());
        let mut cluster = Self {
            nodes: Vec::new(),
            layout: Layout {
                storage_nodes: count - options.edges as usize,
                has_zones: false,
            },
            network,
            record: RefCell::default(),
            transport: Arc::new(Http::to(urls)),
            admin,
            program: options.program.clone(),
            faketime: None,
        };
        let (mut faults, mut left_out) = (Vec::new(), LeftOut::new());
        for fault in &options.faults.0 {
            match cluster.supports(*fault, count, folder).await? {
                Ok(()) => faults.push(*fault),
                Err(why) => left_out.push((fault.name(), why)),
            }
        }
        if faults.contains(&Fault::Partition) && cluster.network.bad_link().is_none() {
            left_out.push(("latency and packet loss", Unsupported::NoTrafficControl));
        }
        cluster.layout.has_zones = faults.contains(&Fault::Zone);
        let mut mounts = faults.contains(&Fault::DiskFull);
        for number in 0..count {
            let mut node = Node::new(folder, &cluster.program, &cluster.network, number, &addresses)?;
            let settings = &mut node.server.settings;
            if let Some(zone) = cluster.layout.zone(number) {
                settings.set("server.zone", zone_name(zone));
            }
            if cluster.layout.is_edge(number) {
                settings.set("server.role", "edge");
            }
            if faults.contains(&Fault::Move) {
                settings.set("cluster.repair_after", REPAIR_AFTER);
            }
            if mounts && let Err(error) = node.disk.mount().await {
                faults.retain(|fault| *fault != Fault::DiskFull);
                left_out.push((Fault::DiskFull.name(), Unsupported::Mount(error)));
                mounts = false;
            }
            cluster.nodes.push(Mutex::new(node));
        }
        Ok((cluster, faults, left_out))
    }

    /// Whether a fault is possible, or why not. Disks are tried when they are created.
    async fn supports(&mut self, fault: Fault, nodes: usize, folder: &Path) -> io::Result<Result<(), Unsupported>> {
        let storage_nodes = self.layout.storage_nodes;
        Ok(match fault {
            Fault::Zone if storage_nodes < ZONES => Err(Unsupported::TooFewStorageNodes(ZONES)),
            Fault::Move if storage_nodes <= VOTERS => Err(Unsupported::TooFewStorageNodes(VOTERS + 1)),
            Fault::Partition if !self.network.has_faults() => Err(Unsupported::NoNamespaces),
            Fault::Partition if nodes < 2 => Err(Unsupported::TooFewNodes(2)),
            // Only a majority of other nodes can detect a stale copy.
            Fault::OldDisk if nodes < 3 => Err(Unsupported::TooFewNodes(3)),
            Fault::Clock => match clock::library(self.network.has_faults()).await? {
                Err(why) => Err(why),
                Ok(library) => {
                    self.faketime = Some(library);
                    if self.shows_faked_time(&folder.join("clock-test")).await? {
                        Ok(())
                    } else {
                        self.faketime = None;
                        Err(Unsupported::ClockBypassesLibc)
                    }
                }
            },
            _ => Ok(()),
        })
    }

    /// Whether a node that is started with tomorrow's time also shows it in its responses.
    async fn shows_faked_time(&self, folder: &Path) -> io::Result<bool> {
        let mut node = Node::new(folder, &self.program, &self.network, 0, &[self.network.address(0)])?;
        node.clock.set(DAY.as_millis() as i64)?;
        node.start(self.faketime)?;
        // No clients run yet, so this may block.
        node.server.wait_for_path("/readyz/local").map_err(io::Error::other)?;
        let response = self.get(0, "/healthz").await.map_err(io::Error::other)?;
        let date = response.headers().get("date").and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| httpdate::parse_http_date(date).ok());
        node.kill().await;
        fs::remove_dir_all(folder)?;
        Ok(date.is_some_and(|date| date > SystemTime::now() + DAY / 2))
    }

    async fn get(&self, node: usize, path: &str) -> Result<http::Response<Bytes>, TransportError> {
        let request = Request::get(path).body(Bytes::new()).expect("the path is valid");
        self.transport.call(node, request, Duration::from_secs(2)).await
    }

    /// Nanoseconds of the run.
    pub(super) fn now_ns(&self) -> u64 {
        self.transport.now_ns()
    }

    /// Prints and records a fault of these nodes. Returns its number, for [`Self::fault_ends`].
    pub(super) fn fault_begins(&self, what: String, nodes: &[usize]) -> usize {
        let at_ns = self.now_ns();
        println!("{:>7.1} s  {what}", at_ns as f64 / 1e9);
        let lanes = nodes.iter().map(|node| node_name(*node)).collect();
        self.record.borrow_mut().injected(what, lanes, at_ns)
    }

    /// Records that a fault was healed.
    pub(super) fn fault_ends(&self, mark: usize) {
        self.record.borrow_mut().healed(mark, self.now_ns());
    }

    /// Starts a node that is stopped.
    ///
    /// # Errors
    /// If the program can't be started.
    pub(super) fn start(&self, node: &mut Node) -> io::Result<()> {
        if !node.server.is_started() {
            node.start(self.faketime)?;
            self.record.borrow_mut().began(&node.name, self.now_ns());
        }
        Ok(())
    }

    /// Kills a node.
    pub(super) async fn kill(&self, node: &mut Node) {
        node.kill().await;
        self.record.borrow_mut().ended(&node.name, self.now_ns());
    }

    /// Starts every node that is stopped.
    ///
    /// # Errors
    /// If the program can't be started.
    pub(super) async fn start_all(&self) -> io::Result<()> {
        for node in &self.nodes {
            self.start(&mut *node.lock().await)?;
        }
        Ok(())
    }

    /// Waits until every node reports that the whole cluster is ready, and returns how long that took.
    ///
    /// # Errors
    /// If a node is still not ready after [`READY_WITHIN`].
    pub(super) async fn becomes_ready(&self) -> Result<Duration, NotReady> {
        let began = Instant::now();
        while let Some((number, reason)) = self.first_not_ready().await {
            if began.elapsed() > READY_WITHIN {
                let node = self.nodes[number].lock().await;
                return Err(NotReady {
                    node: node.name.clone(),
                    reason,
                    last_log_line: node.last_log_line(),
                });
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(began.elapsed())
    }

    /// The first node that is not ready, with its response or the connection error.
    async fn first_not_ready(&self) -> Option<(usize, String)> {
        for number in 0..self.nodes.len() {
            match self.get(number, "/readyz/cluster").await {
                Ok(response) if response.status() == 200 => {}
                Ok(response) => return Some((number, String::from_utf8_lossy(response.body()).into_owned())),
                Err(error) => return Some((number, error.to_string())),
            }
        }
        None
    }

    /// Records nodes that exit by themselves. They stay stopped until a fault or the recovery phase starts them.
    pub(super) async fn watch(&self) -> Infallible {
        loop {
            for node in &self.nodes {
                // A fault may be restarting it.
                let Ok(mut node) = node.try_lock() else { continue };
                if let Some(status) = node.server.try_wait() {
                    let last_line = node.last_log_line();
                    let reason = format!("{} exited unexpectedly ({status}): {last_line}", node.name);
                    println!("{:>7.1} s  {reason}", self.now_ns() as f64 / 1e9);
                    let mut record = self.record.borrow_mut();
                    record.ended(&node.name, self.now_ns());
                    // One fault may start a node while another has filled its disk. A separate process reveals ENOSPC only in its log.
                    let is_disk_full = last_line.contains("No space left on device");
                    if !(status.code() == Some(REFUSES_TO_START) && is_disk_full) {
                        record.violated(NODES_KEEP_RUNNING, reason);
                    }
                }
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// A node that did not become ready in time.
#[derive(Debug, thiserror::Error)]
#[error("{node} is not ready: {reason}; last log line: {last_log_line}")]
pub(super) struct NotReady {
    node: String,
    reason: String,
    last_log_line: String,
}
