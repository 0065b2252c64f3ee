//! Fitness to lead: a node whose duties stall, whose object store requests fail, or whose syncs are slow, compares itself with its peers.
//!
//! The record of its duties decides whether a leader gives up its groups. A node that does not lead has no such record, so a probe of the
//! object store tells whether it may receive groups, and whether it is ready.
//!
//! A node without such symptoms sends no message and no probe. `rule` decides, and `server::leadership` transfers.

mod rule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{Instant, Mutex};
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};
use node_raftstore::replication::{Duty, DutyState};

use super::{leaders::Leaders, store_check::StoreCheck};
pub use rule::Verdict;
use rule::{CONFIRM_AFTER, Fitness, Hysteresis};

/// The pause between two comparisons, and how long the result of a probe is reused.
const INTERVAL: Duration = Duration::from_secs(2);

/// The age up to which syncs count. It ends before a single burst of slow syncs could be confirmed.
const SYNC_WINDOW: Duration = CONFIRM_AFTER.saturating_sub(INTERVAL);

/// The duties for which a leader hands over. Not collection: a new leader would begin the grace period again, and hide the stall.
const TRANSFERABLE: [Duty; 3] = [Duty::Backup, Duty::Audit, Duty::Tiering];

/// Measures this node, and compares it with the other voters of its groups.
pub struct FitnessMonitor {
    leaders: Arc<Leaders>,
    store_check: Arc<StoreCheck>,
    /// When the last probe ended. Locked during a probe, so that concurrent requests share it.
    probed_at: tokio::sync::Mutex<Option<Instant>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Why the last probe failed.
    store_error: Option<String>,
    /// Whether it receives no groups, because its duties have stalled.
    is_suspended: bool,
    verdict: Verdict,
}

impl FitnessMonitor {
    pub(super) fn new(leaders: Arc<Leaders>, store_check: Arc<StoreCheck>) -> Self {
        Self {
            leaders,
            store_check,
            probed_at: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Whether this node should lead, and who should instead.
    pub fn verdict(&self) -> Verdict {
        self.state.acquire().verdict.clone()
    }

    /// Why this node cannot use the object store, whether or not its peers can.
    pub fn store_error(&self) -> Option<String> {
        self.state.acquire().store_error.clone()
    }

    /// Why a load balancer should prefer another node. A fault that all nodes share is no reason.
    pub fn unready_reason(&self) -> Option<String> {
        let state = self.state.acquire();
        let reason = "this node cannot use the object store, but other nodes can";
        (state.store_error.is_some() && state.verdict.only_peer_has_store).then(|| reason.to_owned())
    }

    /// Responds to [`Message::Fitness`].
    pub async fn answer(&self, payload: &[u8]) -> Vec<Bytes> {
        // An idle node would not have noticed an outage.
        if payload.first() == Some(&1) {
            self.probe_store().await;
        }
        vec![serde_json::to_vec(&self.own()).unwrap_or_default().into()]
    }

    /// Compares periodically, until it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let (mut hysteresis, mut failures) = (Hysteresis::default(), 0);
        loop {
            self.leaders.groups.ticks().wait(INTERVAL).await;
            if self.store_check.failed_requests() > failures || self.store_error().is_some() {
                self.probe_store().await;
                failures = self.store_check.failed_requests();
            }
            let own = self.own();
            let peers = if own.is_suspect() {
                self.ask_voters(own).await
            } else {
                BTreeMap::new()
            };
            let verdict = hysteresis.observe(Instant::now(), own, &peers);
            let mut state = self.state.acquire();
            match (state.verdict.is_impaired, verdict.is_impaired) {
                (false, true) => tracing::warn!(
                    event = "leader_impaired",
                    store_error = state.store_error,
                    sync_ms = own.sync_ms,
                    stalled = own.stalled.is_some(),
                    "other nodes are fitter to lead; this node avoids leadership"
                ),
                (true, false) => {
                    tracing::info!(event = "leader_eligible", "this node is eligible for leadership again")
                }
                _ => {}
            }
            state.is_suspended = hysteresis.is_suspended(Instant::now());
            state.verdict = verdict;
        }
    }

    fn own(&self) -> Fitness {
        let sync = self.leaders.groups.journal().median_sync(SYNC_WINDOW);
        let mut duties = self.leaders.groups.duties().states(Instant::now());
        // An audit does not succeed while it finds damage, and would find the same on any node.
        let is_shared = |state: &DutyState| state.duty == Duty::Audit && !state.defects.is_empty();
        duties.retain(|state| TRANSFERABLE.contains(&state.duty) && !is_shared(state));
        let is_suspended = self.state.acquire().is_suspended;
        Fitness {
            is_late: is_suspended || duties.iter().any(DutyState::is_late),
            stalled: duties.iter().filter(|it| it.is_stalled).map(|it| it.period).max(),
            store_fails: self.store_error().is_some() || self.store_check.state().fault().is_some(),
            sync_ms: sync.map(|sync| sync.as_millis() as u64),
        }
    }

    async fn probe_store(&self) {
        let mut probed_at = self.probed_at.lock().await;
        if probed_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            let error = self.store_check.probe().await.err();
            self.state.acquire().store_error = error.map(|error| error.to_string());
            *probed_at = Some(Instant::now());
        }
    }

    /// The fitness of the voters that share a group with this node.
    async fn ask_voters(&self, own: Fitness) -> BTreeMap<MemberId, Fitness> {
        let (config, groups, peers) = (&self.leaders.config, &self.leaders.groups, &self.leaders.peers);
        let local = groups.ids().filter(|group| groups.is_local(*group));
        let mut voters: BTreeSet<_> = local.flat_map(|group| groups.voter_sets(group)).flatten().collect();
        voters.retain(|voter| *voter != groups.member_id() && peers.is_connected(*voter));
        let request = Bytes::from(vec![u8::from(self.store_error().is_some() || own.stalled.is_some())]);
        let deadline = config.cold.patience + config.raft.rpc_deadline;
        let responses = voters.into_iter().map(|voter| {
            let asking = peers.request(voter, Message::Fitness, GroupId(0), vec![request.clone()], deadline);
            async move { Some((voter, serde_json::from_slice::<Fitness>(&asking.await.ok()?).ok()?)) }
        });
        join_all(responses).await.into_iter().flatten().collect()
    }
}
