//! Subscription workload: writers, and pull-wake workers and webhook receivers that fail, stall and respond late. Once the server
//! supports pools, they also lose claims, limit the size of a wake, and fail on one stream for good.
//!
//! It has its own [`History`] and [`PROPERTIES`], and uses only the streams below `feeds/`, `batches/` and `wakes/`.
//! The server's offsets must be numbers of bytes.
//!
//! Every record is unique, and a worker acknowledges only what it has read. The history therefore shows which records were handed to a
//! worker, even if a stream was recreated meanwhile. Unless the caller vouches for the clocks, no property depends on when a lease expires.

mod api;
mod attempts;
mod checker;
mod history;
mod jobs;
mod managers;
mod pools;
mod workers;
mod writers;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{FutureExt, join, join_all, select};
use rand::{Rng, RngExt};

pub use self::checker::{EarlyEnd, PROPERTIES, Property, check, early_lease_ends};
pub use self::history::History;
use self::history::Wake;
pub use self::jobs::JOB_QUEUE;
use self::managers::{Definition, Kind};
use crate::transport::Transport;
use crate::workload::RunState;

/// How long [`Subscribers::run`] continues after the stop signal, at most, with the default [`Options`].
pub const FINISHES_WITHIN: Duration = Duration::from_secs(200);

/// How long workers get to catch up: twice the longest backoff of a delivery.
const DRAINS_WITHIN: Duration = Duration::from_secs(150);

/// The longest pause between two checks of whether the workers have caught up.
const DRAIN_POLL_MAX: Duration = Duration::from_secs(8);

/// Settings of the workload.
#[derive(Clone, Debug)]
pub struct Options {
    /// The URL at which the caller serves [`Subscribers::receive`]. Without it, there are only pull-wake subscriptions.
    pub webhook_url: Option<String>,
    /// How long a client waits for a response.
    pub deadline: Duration,
    /// The factor for the pauses of writers, which limits the history of a long run.
    pub pace: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            webhook_url: None,
            deadline: Duration::from_secs(4),
            pace: 1,
        }
    }
}

/// All clients of the workload. Clones share their state.
#[derive(Clone)]
pub struct Subscribers {
    transport: Arc<dyn Transport>,
    state: RunState,
    options: Options,
    /// The stable stream in which the operator of the pools seeks. The others keep all their properties.
    sought: String,
    /// The pool whose concurrency stays above 1, so that it must reject an ack outside a wake.
    parallel_pool: &'static str,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    rng: Box<dyn Rng + Send>,
    history: History,
    /// The number of records created so far.
    records: u64,
    /// Every stream that may have a record.
    streams: BTreeSet<String>,
    /// Wakes that the receiver has accepted for a later callback, with their subscription.
    callbacks: VecDeque<(String, Wake)>,
    /// Whether the server has created a pool, and so has to cope with careless consumers.
    has_pools: bool,

    /// Whether the last append is about to be sent.
    is_ending: bool,
}

impl Subscribers {
    /// Clients that have not sent a request yet.
    #[must_use]
    pub fn new(transport: Arc<dyn Transport>, state: RunState, mut rng: Box<dyn Rng + Send>, options: Options) -> Self {
        let sought = writers::stable(rng.random_range(0..writers::STABLE_STREAMS));
        let parallel_pool = [pools::PULL_POOL, pools::WEBHOOK_POOL][rng.random_range(0..2)];
        let shared = Shared {
            rng,
            history: History::default(),
            records: 0,
            streams: BTreeSet::new(),
            callbacks: VecDeque::new(),
            has_pools: false,

            is_ending: false,
        };
        Self {
            transport,
            state,
            options,
            sought,
            parallel_pool,
            shared: Arc::new(Mutex::new(shared)),
        }
    }

    /// Runs all clients until the run is stopped. Then the workers stop failing, and continue until every record is acknowledged, for at
    /// most [`FINISHES_WITHIN`].
    pub async fn run(&self) {
        let definitions = Definition::permanent(self.options.webhook_url.as_deref());
        let mut clients = vec![
            self.write_stable().boxed(),
            self.write_stable().boxed(),
            self.write_recreated().boxed(),
            self.write_bursts().boxed(),
            self.write_poison().boxed(),
            self.churn().boxed(),
            self.manage_jobs().boxed(),
        ];
        let mut workers = vec![self.run_jobs().boxed(), self.run_jobs().boxed()];
        for definition in &definitions {
            clients.push(self.maintain(definition).boxed());
            let count = if definition.id == pools::PULL_POOL { 4 } else { 2 };
            for number in 0..count {
                workers.push(match definition.kind {
                    Kind::PullWake => self.pull(&definition.id, number).boxed(),
                    Kind::Webhook { .. } => self.call_back().boxed(),
                });
            }
        }
        let phases = async {
            join_all(clients).await;
            let end = async {
                self.drain(&definitions).await;
                if self.has_pools() {
                    let ids = definitions.iter().map(|definition| definition.id.as_str());
                    let pools: Vec<&str> = ids.filter(|id| pools::is_pool(id)).collect();
                    self.fail_again(&pools).await;
                }
                self.shared().is_ending = true;
                // Only now: its wakes would also deliver records whose own wake was lost.
                self.write(writers::LAST).await;
                self.drain(&definitions).await;
            };
            select(pin!(join(end, self.drain_jobs())), self.transport.sleep(DRAINS_WITHIN)).await;
        };
        select(pin!(phases), join_all(workers)).await;
    }

    /// Records that acknowledged writes may be lost from now on, as in a restore or a forced recovery.
    pub fn begin_rollback(&self) {
        self.shared().history.begin_rollback();
    }

    /// Records that the cluster serves again after [`Subscribers::begin_rollback`].
    pub fn end_rollback(&self) {
        self.shared().history.end_rollback();
    }

    /// The history so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.shared().history.clone()
    }

    /// Reads all streams and cursors, until no record is left unacknowledged.
    async fn drain(&self, definitions: &[Definition]) {
        let (mut pause, mut has_read) = (Duration::from_millis(300), false);
        loop {
            self.transport.sleep(pause).await;
            pause = DRAIN_POLL_MAX.min(pause * 3 / 2);
            // The writers have finished, so only a late request can still change a stream.
            if !has_read || pause == DRAIN_POLL_MAX {
                has_read = self.read_all().await;
            }
            for definition in definitions {
                self.inspect(&definition.id).await;
            }
            if has_read && checker::is_drained(&self.shared().history) {
                return;
            }
            if self.has_pools() {
                for definition in definitions {
                    self.unpark(&definition.id).await;
                }
            }
        }
    }

    fn has_pools(&self) -> bool {
        self.shared().has_pools
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no client panics while it holds the lock")
    }

    /// The number of rollbacks so far; `None` during one.
    fn era(&self) -> Option<usize> {
        self.shared().history.current_era()
    }

    fn random(&self, range: Range<u64>) -> u64 {
        self.shared().rng.random_range(range)
    }

    fn one_in(&self, count: u64) -> bool {
        self.random(0..count) == 0
    }

    fn random_node(&self) -> usize {
        let nodes = self.state.present_nodes();
        nodes[self.random(0..nodes.len() as u64) as usize]
    }

    async fn pause(&self, range_ms: Range<u64>) {
        self.transport.sleep(Duration::from_millis(self.random(range_ms))).await;
    }

    /// Pauses between two turns of a client; `false` if the run was stopped.
    async fn next_turn(&self, range_ms: Range<u64>) -> bool {
        for _ in 0..self.options.pace.max(1) {
            self.pause(range_ms.clone()).await;
            if self.state.is_stopped() {
                return false;
            }
        }
        true
    }
}
