//! Adapter to [turmoil](https://docs.rs/turmoil), another engine for the same cluster. Every host is a tokio runtime of
//! turmoil's, time advances by ticks of a millisecond, and sockets are `turmoil::net`'s. Tokio runs tasks in the order
//! in which they become ready, so it finds fewer races than the default engine; but two independent engines rarely
//! share a bug.
//!
//! What turmoil lacks, besides what [`adapter`](crate::adapter) lists:
//!
//! - Retransmission after a partition. Every connection over a link that was cut is reset when it heals.
//! - Holding back in one direction only, and loss of single packets: such faults are skipped, see
//!   [`Cluster::left_out`].
//!
//! [`Cluster::left_out`]: crate::cluster::Cluster::left_out

use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, pending};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ::turmoil::net::{TcpListener, TcpStream};
use ::turmoil::{Builder, Sim};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use net::rt;
use tokio::runtime::Handle;

use crate::adapter::{
    ExternalEngine, HostCommand, Incoming, RawConnection, Shared, TICK_NS, engine_failure, ip, sockets_like_tokios,
    times, unsupported_by_adapters,
};
use crate::clock::EPOCH_MS;
use crate::cluster::fault::Fault;
use crate::cluster::links::Links;
use crate::engine::step::message;
use crate::engine::{Halt, HostId};
use crate::environment::EngineHandle;
use crate::net::Link;

/// Segments in flight or unread in one direction of a connection, and connections that wait at one listener.
const SEGMENTS_MAX: usize = 1_024;

/// A simulation run by turmoil. Dropping it drops everything in it.
pub struct Engine {
    sim: Option<Sim<'static>>,
    shared: Arc<Shared>,
    /// The cut links, as turmoil knows them.
    cut: BTreeSet<(HostId, HostId)>,
}

impl Engine {
    /// A simulation at its start. Only the latencies of the link count.
    #[must_use]
    pub fn new(seed: u64, link: Link) -> Self {
        let (least, most) = times(link);
        let sim = Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(Duration::MAX)
            .tick_duration(Duration::from_nanos(TICK_NS))
            .min_message_latency(least)
            .max_message_latency(most)
            .tcp_capacity(SEGMENTS_MAX)
            .ephemeral_ports(10_000..=65_535)
            .enable_random_order()
            .build();
        Self {
            sim: Some(sim),
            shared: Shared::new(seed, link, Sockets),
            cut: BTreeSet::new(),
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
        let shared = Arc::clone(&self.shared);
        let _entered = rt::engine::enter(Arc::clone(&shared) as Arc<dyn rt::engine::Engine>);
        let mut main = self.handle().spawn_on(HostId::WORLD, "main", future);
        loop {
            let ticked = catch_unwind(AssertUnwindSafe(|| self.tick()));
            let result = match ticked.unwrap_or_else(|panic| Err(message(&*panic))) {
                Ok(()) => shared.result(&mut main),
                Err(error) => Some(Err(engine_failure("turmoil", error))),
            };
            if let Some(result) = result {
                return result.map_err(|why| shared.halt(why));
            }
        }
    }

    /// Executes commands, and runs every host for one tick.
    fn tick(&mut self) -> Result<(), String> {
        for command in self.shared.take_commands() {
            self.execute(command);
        }
        self.shared.begin_tick(self.shared.ticks() * TICK_NS);
        let stepped = self.sim().step();
        stepped.map(drop).map_err(|error| error.to_string())
    }

    fn sim(&mut self) -> &mut Sim<'static> {
        self.sim.as_mut().expect("it is there until the engine is dropped")
    }

    fn execute(&mut self, command: HostCommand) {
        match command {
            HostCommand::Host(host) => {
                let shared = Arc::clone(&self.shared);
                self.sim().host(ip(host), move || {
                    let shared = Arc::clone(&shared);
                    let incarnation = shared.next_incarnation(host);
                    async move {
                        let runtime = Handle::current();
                        shared.host_started(host, incarnation, Arc::new(move |task| drop(runtime.spawn(task))));
                        pending().await
                    }
                });
            }
            HostCommand::Crash(host) => self.sim().crash(ip(host)),
            HostCommand::Bounce(host, incarnation) => {
                self.shared.set_next_incarnation(host, incarnation);
                self.sim().bounce(ip(host));
            }
            HostCommand::Cut(from, to) => {
                if self.cut.insert((from, to)) {
                    self.sim().partition_oneway(ip(from), ip(to));
                }
            }
            HostCommand::Reopen(from, to) => {
                if self.cut.remove(&(from, to)) {
                    self.sim().repair_oneway(ip(from), ip(to));
                }
            }
            // One latency for both directions: the one set last.
            HostCommand::Latency(a, b, link) => {
                let (least, most) = times(link);
                let sim = self.sim();
                sim.set_link_latency(ip(a), ip(b), least);
                sim.set_link_max_message_latency(ip(a), ip(b), most);
            }
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _entered = rt::engine::enter(Arc::clone(&self.shared) as Arc<dyn rt::engine::Engine>);
        self.shared.close();
        drop(self.sim.take());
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

    fn sends_again(&self) -> bool {
        false
    }

    fn lacks(&self, fault: &Fault) -> Option<&'static str> {
        match fault {
            Fault::Clog { .. } => Some("clog: turmoil holds messages back only in both directions at once"),
            Fault::LossyLink { .. } => Some("lossy-link: turmoil does not retransmit lost packets"),
            _ => unsupported_by_adapters(fault),
        }
    }
}
