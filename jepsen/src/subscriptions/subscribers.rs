//! The state that all clients of the workload share.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::{Rng, RngExt};

use super::history::{History, Wake};
use super::names;
use crate::transport::Transport;
use crate::workload::RunState;

/// How long workers get to catch up: twice the longest backoff of a delivery.
pub(super) const DRAINS_WITHIN: Duration = Duration::from_secs(150);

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
    pub(super) transport: Arc<dyn Transport>,
    pub(super) state: RunState,
    pub(super) options: Options,
    /// The stable stream in which the operator of the pools seeks. The others keep all their properties.
    pub(super) sought: String,
    /// The pool whose concurrency stays above 1, so that it must reject an ack outside a wake.
    pub(super) parallel_pool: &'static str,
    pub(super) shared: Arc<Mutex<Shared>>,
}

pub(super) struct Shared {
    pub(super) rng: Box<dyn Rng + Send>,
    pub(super) history: History,
    /// The number of records created so far.
    pub(super) records: u64,
    /// Every stream that may have a record.
    pub(super) streams: BTreeSet<String>,
    /// Wakes that the receiver has accepted for a later callback, with their subscription.
    pub(super) callbacks: VecDeque<(String, Wake)>,
    /// Whether the server has created a pool, and so has to cope with careless consumers.
    pub(super) has_pools: bool,

    /// Whether the last append is about to be sent.
    pub(super) is_ending: bool,
}

impl Subscribers {
    /// Clients that have not sent a request yet.
    #[must_use]
    pub fn new(transport: Arc<dyn Transport>, state: RunState, mut rng: Box<dyn Rng + Send>, options: Options) -> Self {
        let sought = names::stable(rng.random_range(0..names::STABLE_STREAMS));
        let parallel_pool = [names::PULL_POOL, names::WEBHOOK_POOL][rng.random_range(0..2)];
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

    pub(super) fn has_pools(&self) -> bool {
        self.shared().has_pools
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no client panics while it holds the lock")
    }

    /// The number of rollbacks so far; `None` during one.
    pub(super) fn era(&self) -> Option<usize> {
        self.shared().history.current_era()
    }

    pub(super) fn random(&self, range: Range<u64>) -> u64 {
        self.shared().rng.random_range(range)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.random(0..count) == 0
    }

    pub(super) fn random_node(&self) -> usize {
        let nodes = self.state.present_nodes();
        nodes[self.random(0..nodes.len() as u64) as usize]
    }

    pub(super) async fn pause(&self, range_ms: Range<u64>) {
        self.transport.sleep(Duration::from_millis(self.random(range_ms))).await;
    }

    /// Pauses between two turns of a client; `false` if the run was stopped.
    pub(super) async fn next_turn(&self, range_ms: Range<u64>) -> bool {
        for _ in 0..self.options.pace.max(1) {
            self.pause(range_ms.clone()).await;
            if self.state.is_stopped() {
                return false;
            }
        }
        true
    }
}
