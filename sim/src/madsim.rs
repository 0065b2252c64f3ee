//! Adapter to [madsim](https://docs.rs/madsim), another engine for the same cluster. It needs `--cfg madsim`, which
//! `ci/build/rustc` sets. madsim then defines `clock_gettime`, `getrandom` and other functions of libc in every binary
//! that links this crate. Each calls the original unless its thread is running a madsim simulation.
//!
//! What madsim lacks, besides what [`adapter`](crate::adapter) lists:
//!
//! - Half-closed connections: what is shut down for writing is closed once it is dropped.
//! - Links that are slower or lose more than others: such faults are skipped, see [`Cluster::left_out`].
//!
//! [`Cluster::left_out`]: crate::cluster::Cluster::left_out

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use ::madsim::Config;
use ::madsim::net::{NetSim, TcpListener, TcpStream};
use ::madsim::runtime::{Handle, NodeHandle, Runtime};
use ::madsim::task::NodeId;
use ::madsim::time::{TimeHandle, sleep};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use net::rt;

use crate::adapter::{
    ExternalEngine, HostCommand, Incoming, RawConnection, Shared, TICK_NS, engine_failure, ip, sockets_like_tokios,
    times, unsupported_by_adapters,
};
use crate::cluster::fault::Fault;
use crate::cluster::links::Links;
use crate::engine::step::message;
use crate::engine::{Halt, HostId, nanos};
use crate::environment::EngineHandle;
use crate::net::Link;

/// A simulation run by madsim. Dropping it drops everything in it.
pub struct Engine {
    runtime: Runtime,
    shared: Arc<Shared>,
    /// The hosts by madsim's ids.
    nodes: BTreeMap<HostId, NodeId>,
}

impl Engine {
    /// A simulation at its start. Only the latencies of the link count.
    #[must_use]
    pub fn new(seed: u64, link: Link) -> Self {
        let mut config = Config::default();
        let (least, most) = times(link);
        config.net.send_latency = least..most;
        Self {
            runtime: Runtime::with_seed_and_config(seed, config),
            shared: Shared::new(seed, link, Sockets),
            nodes: BTreeMap::new(),
        }
    }

    /// A handle to its hosts.
    #[must_use]
    pub fn handle(&self) -> EngineHandle {
        EngineHandle::new(Arc::clone(&self.shared))
    }

    /// The links between them.
    #[must_use]
    pub fn links(&self) -> Arc<dyn Links> {
        Arc::new(Arc::clone(&self.shared))
    }

    /// Runs the simulation until a future is done, on [`HostId::WORLD`].
    ///
    /// # Errors
    /// If the run ends early. The engine is unusable afterwards.
    pub fn run_until<F>(&mut self, future: F) -> Result<F::Output, Halt>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let _entered = rt::engine::enter(Arc::clone(&self.shared) as Arc<dyn rt::engine::Engine>);
        let mut main = self.handle().spawn_on(HostId::WORLD, "main", future);
        let Self { runtime, shared, nodes } = self;
        // Between two ticks, this task is one of many: madsim runs all hosts by itself.
        let ended = catch_unwind(AssertUnwindSafe(|| {
            runtime.block_on(async {
                loop {
                    for command in shared.take_commands() {
                        execute(command, shared, nodes);
                    }
                    shared.begin_tick(now_ns());
                    sleep(Duration::from_nanos(TICK_NS)).await;
                    if let Some(result) = shared.result(&mut main) {
                        return result;
                    }
                }
            })
        }));
        let ended = ended.unwrap_or_else(|panic| Err(engine_failure("madsim", message(&*panic))));
        ended.map_err(|why| shared.halt(why))
    }
}

fn execute(command: HostCommand, shared: &Arc<Shared>, nodes: &mut BTreeMap<HostId, NodeId>) {
    let (madsim, net) = (Handle::current(), NetSim::current());
    match command {
        HostCommand::Host(host) => {
            let node = madsim.create_node().ip(ip(host)).build();
            nodes.insert(host, node.id());
            shared.host_started(host, shared.next_incarnation(host), spawn(node));
        }
        HostCommand::Crash(host) => madsim.kill(nodes[&host]),
        HostCommand::Bounce(host, incarnation) => {
            shared.set_next_incarnation(host, incarnation);
            madsim.restart(nodes[&host]);
            let node = madsim.get_node(nodes[&host]).expect("it was made before");
            shared.host_started(host, incarnation, spawn(node));
        }
        HostCommand::Cut(from, to) => net.clog_link(nodes[&from], nodes[&to]),
        HostCommand::Reopen(from, to) => net.unclog_link(nodes[&from], nodes[&to]),
        // All links are alike here: see `lacks`.
        HostCommand::Latency(..) => {}
    }
}

/// Spawns tasks on a node until it is killed.
fn spawn(node: NodeHandle) -> crate::adapter::SpawnFn {
    Arc::new(move |task| drop(node.spawn(task)))
}

/// The simulated time since the start.
fn now_ns() -> u64 {
    TimeHandle::try_current().map_or(0, |time| nanos(time.elapsed()))
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _entered = rt::engine::enter(Arc::clone(&self.shared) as Arc<dyn rt::engine::Engine>);
        self.shared.close();
        // Madsim drops the tasks of killed nodes at their next turn, and leaks them if there is none.
        let nodes = &self.nodes;
        let ended = catch_unwind(AssertUnwindSafe(|| {
            self.runtime.block_on(async {
                nodes.values().for_each(|node| Handle::current().kill(*node));
                sleep(Duration::from_nanos(TICK_NS)).await;
            });
        }));
        drop(ended);
        self.shared.clear();
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("ticks", &self.shared.ticks())
            .finish_non_exhaustive()
    }
}

struct Sockets;

impl ExternalEngine for Sockets {
    sockets_like_tokios!(TcpListener, TcpStream);

    fn now_ns(&self) -> u64 {
        now_ns()
    }

    fn sends_again(&self) -> bool {
        true
    }

    fn lacks(&self, fault: &Fault) -> Option<&'static str> {
        match fault {
            Fault::SlowLink { .. } => Some("slow-link: madsim has one latency for all links"),
            Fault::LossyLink { .. } => Some("lossy-link: madsim has one loss rate for all links"),
            _ => unsupported_by_adapters(fault),
        }
    }
}
