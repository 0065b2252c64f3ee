//! Cluster under test: starts its nodes, waits until they serve, and notices when one ends by itself.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::Request;
use jepsen::transport::Transport;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::clock;
use super::fault::Fault;
use super::http::Http;
use super::network::Network;
use super::node::Node;
use super::options::Options;
use super::record::Record;

/// How long the cluster may take to serve after its start, and after all faults are healed.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);

/// The exit code of a node that can't start.
const REFUSES_TO_START: i32 = 2;

/// A node must not end by itself, unless its disk is full when it starts.
pub(super) const NODES_KEEP_RUNNING: &str = "nodes-keep-running";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// See the [module](self).
pub(super) struct Cluster {
    pub(super) nodes: Vec<Mutex<Node>>,
    pub(super) network: Network,
    pub(super) record: RefCell<Record>,
    pub(super) transport: Arc<Http>,
    program: PathBuf,
    /// The library that fakes clocks, if they are faked in this run.
    faketime: Option<&'static Path>,
}

/// What can't be injected here, and why.
pub(super) type LeftOut = Vec<(&'static str, String)>;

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
        let mut cluster = Self {
            nodes: Vec::new(),
            network,
            record: RefCell::default(),
            transport: Arc::new(Http::to(urls)),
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
            left_out.push((
                "slow and lossy links",
                "they need `tc` and a kernel with netem or tbf".into(),
            ));
        }
        let mut mounts = faults.contains(&Fault::DiskFull);
        for number in 0..count {
            let node = Node::new(folder, number)?;
            if mounts && let Err(error) = node.disk.mount().await {
                faults.retain(|fault| *fault != Fault::DiskFull);
                left_out.push((
                    Fault::DiskFull.name(),
                    format!("a file system of its own can't be mounted: {error}"),
                ));
                mounts = false;
            }
            node.configure(&addresses)?;
            cluster.nodes.push(Mutex::new(node));
        }
        Ok((cluster, faults, left_out))
    }

    /// Whether a fault is possible, or why not. Disks are tried when they are created.
    async fn supports(&mut self, fault: Fault, nodes: usize, folder: &Path) -> io::Result<Result<(), String>> {
        Ok(match fault {
            Fault::Partition if !self.network.has_faults() => Err("it needs network namespaces".into()),
            Fault::Partition if nodes < 2 => Err("it needs two nodes".into()),
            Fault::OldDisk if nodes < 3 => Err("only a majority of others can recognise an older copy".into()),
            Fault::Clock => match clock::library(self.network.has_faults()).await? {
                Err(why) => Err(why),
                Ok(library) => {
                    self.faketime = Some(library);
                    if self.shows_faked_time(&folder.join("clock-test")).await? {
                        Ok(())
                    } else {
                        self.faketime = None;
                        Err("this server doesn't ask libc for the time, so libfaketime can't change it".into())
                    }
                }
            },
            _ => Ok(()),
        })
    }

    /// Whether a node that is started with tomorrow's time also shows it in its responses.
    async fn shows_faked_time(&self, folder: &Path) -> io::Result<bool> {
        let mut node = Node::new(folder, 0)?;
        node.configure(&[self.network.address(0)])?;
        node.clock.set(DAY.as_millis() as i64)?;
        node.start(&self.network, &self.program, self.faketime)?;
        let began = Instant::now();
        let date = loop {
            if let Ok(response) = self.get(0, "/healthz").await {
                let date = response.headers().get("date").and_then(|date| date.to_str().ok());
                break date.and_then(|date| httpdate::parse_http_date(date).ok());
            }
            if let Some(status) = node.ended()? {
                return Err(io::Error::other(format!(
                    "the server ended with {status}: {}",
                    node.last_words()
                )));
            }
            if began.elapsed() > READY_WITHIN {
                return Err(io::Error::other(format!(
                    "the server doesn't answer: {}",
                    node.last_words()
                )));
            }
            sleep(Duration::from_millis(20)).await;
        };
        node.kill().await?;
        fs::remove_dir_all(folder)?;
        Ok(date.is_some_and(|date| date > SystemTime::now() + DAY / 2))
    }

    async fn get(&self, node: usize, path: &str) -> Result<http::Response<Bytes>, String> {
        let request = Request::get(path)
            .body(Bytes::new())
            .map_err(|error| error.to_string())?;
        let response = self.transport.call(node, request, Duration::from_secs(2)).await;
        response.map_err(|error| error.to_string())
    }

    /// Nanoseconds of the run.
    pub(super) fn now_ns(&self) -> u64 {
        self.transport.now_ns()
    }

    /// Starts a node that is stopped.
    ///
    /// # Errors
    /// If the program can't be started.
    pub(super) fn start(&self, node: &mut Node) -> io::Result<()> {
        if !node.is_started() {
            node.start(&self.network, &self.program, self.faketime)?;
            self.record.borrow_mut().began(&node.name, self.now_ns());
        }
        Ok(())
    }

    /// Kills a node.
    ///
    /// # Errors
    /// If that fails.
    pub(super) async fn kill(&self, node: &mut Node) -> io::Result<()> {
        node.kill().await?;
        self.record.borrow_mut().ended(&node.name, self.now_ns());
        Ok(())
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

    /// Waits until every node says that the whole cluster serves. Returns how long that took, or what is missing after [`READY_WITHIN`].
    pub(super) async fn becomes_ready(&self) -> Result<Duration, String> {
        let began = Instant::now();
        loop {
            let mut missing = None;
            for (number, node) in self.nodes.iter().enumerate() {
                missing = match self.get(number, "/readyz/cluster").await {
                    Ok(response) if response.status() == 200 => continue,
                    Ok(response) => Some(String::from_utf8_lossy(response.body()).into_owned()),
                    Err(error) => Some(error),
                };
                let node = node.lock().await;
                missing = missing.map(|why| format!("{}: {why}; the end of its log: {}", node.name, node.last_words()));
                break;
            }
            match missing {
                None => return Ok(began.elapsed()),
                Some(missing) if began.elapsed() > READY_WITHIN => return Err(missing),
                Some(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Records nodes that end by themselves, for ever. They stay stopped until a fault or the recovery starts them.
    ///
    /// # Errors
    /// If a process can't be waited for.
    pub(super) async fn watch(&self) -> io::Result<()> {
        loop {
            for node in &self.nodes {
                // A fault may be restarting it.
                let Ok(mut node) = node.try_lock() else { continue };
                if let Some(status) = node.ended()? {
                    let because = format!("{} ended by itself with {status}: {}", node.name, node.last_words());
                    println!("{:>7.1} s  {because}", self.now_ns() as f64 / 1e9);
                    let mut record = self.record.borrow_mut();
                    record.ended(&node.name, self.now_ns());
                    // A node that one fault starts may find its disk filled by another.
                    if !(status.code() == Some(REFUSES_TO_START) && because.contains("No space left on device")) {
                        record.violated(NODES_KEEP_RUNNING, because);
                    }
                }
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}
