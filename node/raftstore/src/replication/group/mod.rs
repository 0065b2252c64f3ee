//! One group on this node: its openraft instance, and the operations on it.
//!
//! | file | what it does |
//! |---|---|
//! | `propose` | submits a command to the log, and waits for its outcome |
//! | `start_history` | proposes the row that starts commit times and records the last restore |
//! | `read_index` | confirms leadership before a linearizable read |
//! | `requests`, `snapshots` | responds to the Raft messages of other nodes; receives Raft snapshots |
//! | `reserve` | which entries a follower stores on a nearly full disk |
//! | `members`, `status` | the voters and their progress; the status for operators |
//! | `locality` | whether reads use this replica; what leaders have announced |
//! | `timing`, `waiting_reads`, `stalled`, `blocked_commit` | parts of its state: election timing, the next read-index batch, stalled followers, a blocked log |

mod blocked_commit;
pub(super) mod locality;
mod members;
pub(super) mod propose;
mod read_index;
mod requests;
mod reserve;
mod snapshots;
pub(super) mod stalled;
pub(super) mod start_history;
pub(super) mod status;
pub(super) mod timing;
mod waiting_reads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use net::rt::{self, Either, Mutex, Quantum};
use node_model::ids::{GroupId, MemberId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{self, Fatal, RaftError};
use openraft::{Config, ConfigError, Raft, SnapshotPolicy};
use tokio::sync::Semaphore;

use crate::replication::{
    adapter::types::{Member, Types, Vote},
    applier::Applier,
    error::{GroupError, InitializeError},
    fatal::FatalLatch,
    settings::Settings,
    snapshot::receiver::SnapshotReceiver,
    state_machine::StateMachine,
    transport::{Transport, client::Network, pipeline::Window},
};
use locality::Locality;
use stalled::StalledFollowers;
use timing::{LatestInstant, Timeouts};
use waiting_reads::ReadIndexBatcher;

/// Proposals of one group that may be in flight. Further ones are rejected, so the minimum exceeds the load of healthy
/// simulated clusters.
pub(crate) const PROPOSALS: Quantum = Quantum::new(64..=4096);

/// Bytes of entries on their way to one follower beyond which the next ones wait.
const WINDOW_BYTES: Quantum = Quantum::new(16 << 10..=4 << 20);

/// The leader of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    /// This node, as far as it knows.
    ThisNode,
    /// Another node.
    Other {
        /// Which.
        node: MemberId,
    },
    /// This node knows of none.
    Unknown,
}

/// Whether a leader has compared what this node had applied before its start.
#[derive(Default)]
pub(crate) struct HistoryCheck {
    pub(crate) is_done: AtomicBool,
    /// Held while a leader is asked.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

/// Whether the group's [`History`](node_model::stream::History) row is current.
#[derive(Default)]
pub(super) struct HistoryStart {
    /// Spares each write the lock of the state. The row stays current until the process exits.
    is_done: AtomicBool,
    /// Held while the row is proposed.
    pub(super) turn: tokio::sync::Mutex<()>,
}

/// One group.
pub(crate) struct Group {
    pub(crate) number: GroupId,
    pub(crate) member_id: MemberId,
    pub(crate) raft: Raft<Types, Applier>,
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) fatal: Arc<FatalLatch>,
    /// One permit for each proposal that may be under way.
    pub(crate) proposals: Arc<Semaphore>,
    /// One permit for each byte of bodies that may be under way, in all groups of the node.
    pub(crate) body_bytes: Arc<Semaphore>,
    /// The last time stamped on a proposal, in Unix milliseconds.
    pub(crate) stamped_ms: AtomicU64,
    read_index: Mutex<ReadIndexBatcher>,
    /// How long the leader serves reads after a quorum answered it, unless other members have shorter election timeouts.
    pub(crate) lease: Duration,
    /// No vote is given before this time: one may have been promised to a leader before the restart.
    pub(crate) votes_from: rt::Instant,
    pub(crate) timeouts: Timeouts,
    /// When a leader, or a candidate that got this node's vote, was last heard.
    pub(crate) last_heard: LatestInstant,
    /// Until when the pre-vote that this node has started last may be in flight.
    pub(crate) pre_votes_until: LatestInstant,
    /// Until when this node starts no pre-vote, because that of another may be about to succeed.
    pub(crate) yields_until: LatestInstant,
    /// Whether this node lets the other voters campaign first, because its clock is wrong.
    pub(crate) campaigns_last: AtomicBool,
    /// Whether this node leads without a quorum, and sends no heartbeats for now.
    pub(crate) pauses_heartbeats: AtomicBool,
    /// When this replica last had a live or a local reader.
    pub(crate) last_read: LatestInstant,
    /// The member that is to lead if it can; `u64::MAX` for none.
    pub(crate) preferred_leader: AtomicU64,
    /// Where the log ended when this node, as the leader, last looked at the members; `u64::MAX`: it did not lead.
    pub(crate) log_end_before: AtomicU64,
    /// Whether this replica has ever had what was committed. A new member hasn't, and answers no local reads.
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) network: Network,
    pub(crate) locality: Locality,
    pub(crate) snapshots: SnapshotReceiver,
    pub(crate) history: HistoryCheck,
    pub(super) history_start: HistoryStart,
    /// Entries that are left in the log when it is purged.
    pub(crate) keep_entries: u64,
    /// Dead bytes of the journal beyond which fewer are left.
    pub(crate) keep_bytes: u64,
    /// One past the last entry that openraft was told to purge. It waits while a follower is sent such entries.
    pub(crate) purge_requested: AtomicU64,
    pub(crate) stalled: StalledFollowers,
    blocked_commit: blocked_commit::BlockedCommit,
}

impl Group {
    /// Starts openraft on a recovered group.
    ///
    /// # Errors
    /// If openraft refuses the state, or the log cannot be applied again.
    pub(crate) async fn start(
        machine: Arc<StateMachine>,
        settings: &Settings,
        transport: Arc<dyn Transport>,
        fatal: Arc<FatalLatch>,
        body_bytes: Arc<Semaphore>,
    ) -> Result<Arc<Self>, RaftError<Types, ConfigError>> {
        let raft_settings = &settings.raft;
        let (number, node_id) = (machine.group, settings.member_id);
        let network = Network {
            member_id: node_id,
            group: number,
            transport: transport.clone(),
            deadline: raft_settings.rpc_deadline,
            pause: raft_settings.heartbeat,
            window: Window {
                requests: usize::try_from(raft_settings.appends_in_flight).unwrap_or(1),
                bytes: WINDOW_BYTES.get(),
            },
            piece_bytes: usize::try_from(raft_settings.snapshot_chunk).unwrap_or(usize::MAX),
            first_sent: machine.retention.first_sent(),
            log: machine.log.clone(),
            snapshot_targets: Arc::default(),
        };
        let log = machine.log.clone();
        let had_voted = log.state().vote.is_some();
        let has_applied = machine.state().position().applied.is_some();
        let applier = Applier {
            machine: machine.clone(),
            fatal: fatal.clone(),
        };
        let raft = Raft::new(node_id, Arc::new(config(settings)), network.clone(), log, applier).await?;
        // Every AppendEntries changes this field, and would wake all tasks that wait for a change of role or leader.
        raft.server_metrics().ignore_modifications(|mut old, new| {
            old.last_leader_contact = new.last_leader_contact;
            old == *new
        });

        // As long as the last leader may trust its lease, this node votes for no other, and is no candidate. openraft
        // renews the promise after a restart, but only for the current timeout, which may be shorter than before.
        let is_alone = raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            // A replica that waits for its first Raft snapshot knows no voters, but may be one.
            membership.voter_ids().eq([node_id])
        });
        let is_alone = is_alone.await?;
        let silence = if had_voted && !is_alone {
            raft_settings.election_max.max(machine.cluster.earlier_promise())
        } else {
            Duration::ZERO
        };
        let group = Arc::new(Self {
            number,
            member_id: node_id,
            raft,
            locality: Locality::new(!machine.is_released()),
            machine,
            fatal,
            proposals: Arc::new(Semaphore::new(PROPOSALS.get())),
            body_bytes,
            stamped_ms: AtomicU64::new(0),
            read_index: Mutex::default(),
            lease: raft_settings.lease,
            votes_from: rt::Instant::now() + silence,
            timeouts: Timeouts::new(raft_settings),
            last_heard: LatestInstant::new(),
            pre_votes_until: LatestInstant::new(),
            campaigns_last: AtomicBool::new(false),
            pauses_heartbeats: AtomicBool::new(false),
            yields_until: LatestInstant::new(),
            last_read: LatestInstant::new(),
            preferred_leader: AtomicU64::new(u64::MAX),
            log_end_before: AtomicU64::new(u64::MAX),
            has_caught_up: AtomicBool::new(!settings.was_member || has_applied),
            transport,
            network,
            snapshots: SnapshotReceiver::default(),
            history: HistoryCheck::default(),
            history_start: HistoryStart::default(),
            keep_entries: raft_settings.keep_entries,
            keep_bytes: raft_settings.keep_bytes,
            purge_requested: AtomicU64::new(0),
            stalled: StalledFollowers::new(raft_settings.election_max),
            blocked_commit: blocked_commit::BlockedCommit::new(raft_settings.election_max),
        });
        if had_voted && is_alone {
            // No other node could lead: there is no reason to wait.
            group.raft.trigger().elect(false).await?;
        }
        Ok(group)
    }

    /// Whether the group has ever had members.
    pub(crate) async fn is_initialized(&self) -> Result<bool, GroupError> {
        self.raft.is_initialized().await.map_err(|error| self.failed(error))
    }

    /// Gives the group its first members.
    pub(crate) async fn initialize(&self, members: BTreeMap<MemberId, String>) -> Result<(), InitializeError> {
        match self.raft.initialize(Member::all(members)).await {
            Ok(()) | Err(RaftError::APIError(errors::InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(InitializeError::InvalidMembers {
                reason: error.to_string(),
            }),
            Err(RaftError::Fatal(error)) => Err(self.failed(error).into()),
        }
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Leader {
        match self.raft.metrics().borrow_watched().current_leader {
            Some(leader) if leader == self.member_id => Leader::ThisNode,
            Some(node) => Leader::Other { node },
            None => Leader::Unknown,
        }
    }

    /// The term in which this node leads, if it does, as far as it knows.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_leader == Some(self.member_id)).then_some(metrics.current_term)
    }

    /// The vote by which this node leads, if it does, as far as it knows.
    pub(crate) fn leading_vote(&self) -> Option<Vote> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.current_leader == Some(self.member_id) && metrics.running_state.is_ok();
        Some(metrics.vote).filter(|vote| leads && vote.committed && vote.leader_id.voted_for == self.member_id)
    }

    /// The leader of a group that is not local: the one with the later term, of those that have recently announced themselves or sent
    /// entries.
    pub(crate) fn remote_leader(&self) -> Leader {
        let age_max = 2 * self.timeouts.silence;
        let announced = self.locality.announced_leader(age_max);
        let is_heard = self.last_heard.get().is_some_and(|at| at.elapsed() <= age_max);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics
            .current_leader
            .filter(|leader| is_heard || *leader == self.member_id);
        match announced.max(heard.map(|leader| (metrics.current_term, leader))) {
            Some((_, leader)) if leader == self.member_id => Leader::ThisNode,
            Some((_, node)) => Leader::Other { node },
            None => Leader::Unknown,
        }
    }

    /// How long ago a quorum last answered this node as the leader. Zero if it doesn't lead, or is the only voter.
    pub(crate) fn time_since_quorum(&self) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().count() <= 1;
        match metrics.last_quorum_acked {
            Some(acked) if !is_alone => acked.0.elapsed(),
            _ => Duration::ZERO,
        }
    }

    /// Waits until the entry of this index has been applied here.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), GroupError> {
        match rt::race(self.machine.wait_applied(index), self.fatal.failed()).await {
            Either::Left(()) => Ok(()),
            Either::Right(reason) => Err(GroupError::Failed { reason }),
        }
    }

    /// Notes that openraft has stopped. Unless that was intended, the node must end.
    pub(crate) fn failed(&self, error: Fatal<Types>) -> GroupError {
        match error {
            Fatal::Stopped => GroupError::Stopped,
            _ => self.fail(error),
        }
    }

    /// As [`Group::failed`].
    pub(crate) fn raft_failed(&self, error: RaftError<Types>) -> GroupError {
        match error {
            RaftError::APIError(error) => match error {},
            RaftError::Fatal(error) => self.failed(error),
        }
    }

    /// Ends the node because of an error in this group.
    pub(crate) fn fail(&self, error: impl std::fmt::Display) -> GroupError {
        self.fatal.fail(format!("group {}: {error}", self.number));
        GroupError::Failed {
            reason: error.to_string(),
        }
    }
}

fn config(settings: &Settings) -> Config {
    let raft = &settings.raft;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let lease = ms(raft.election_min);
    Config {
        cluster_name: String::new(),
        heartbeat_interval: ms(raft.heartbeat),
        // How long openraft waits for votes: as long as possible, which is less than the next value.
        election_timeout_min: lease.saturating_sub(1),
        // How long a voter that heard the leader gives no vote to another. See `leadership::election`.
        election_timeout_max: lease,
        // The transport has its own deadlines for snapshots.
        install_snapshot_timeout: 60_000,
        max_payload_entries: raft.batch_entries,
        // `maintenance` reports what is flushed as a snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        // It also requests every purge.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        // Bounded by the proposals and the peer requests that may be under way.
        api_channel_size: Some(8192),
        notification_channel_size: Some(8192),
        state_machine_channel_size: Some(1024),
        // `leadership` has its own timers.
        enable_tick: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // openraft would pause heartbeats as soon as the lease expires, after one lost heartbeat. See `leadership::heartbeat`.
        quorum_loss_probe_interval: None,
        // A restarted leader would campaign at once, without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        // A follower loses its last acknowledged batch if that is corrupted during a power loss. Otherwise the leader would never send
        // those entries again, and would go on counting the follower as having them.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}
