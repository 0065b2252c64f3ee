//! Requests and responses of the admin API (`/cluster/…`), shared by the server and its clients.
//!
//! | route | request | response |
//! |---|---|---|
//! | `GET nodes` | | [`ClusterReport`] |
//! | `GET operations`, `GET operations/{number}` | | [`OperationList`], [`Operation`] |
//! | `POST operations`, `POST operations/check` | [`AdminRequest`] | [`Accepted`], [`Checked`] |
//! | `POST operations/{number}/pause`, `resume`, `cancel` | | [`Accepted`] |
//! | `GET scrub`, `POST scrub` | | [`ClusterScrub`] |
//! | `GET erasure`, `POST erasure` | | [`Erasure`] |
//! | `POST transfer-leader`, `reset-time`, `trigger-snapshot`, `purge-log` | | [`Acknowledged`] |
//! | `POST revoke-token` | [`RevokeToken`] | [`TokenRevoked`] |
//! | `GET subscriptions` | | [`SubscriptionPage`] |
//! | `POST rotate-webhook-key` | | [`Rotation`] |
//! | `GET status` | | [`NodeProgress`] is a part of it |
//!
//! A client may be older or newer than the server. So responses have defaults for the fields that earlier versions lack, and accept unknown
//! fields and values. Requests are strict.

mod duties;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use node_membership::cluster::roster;
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, MemberId, NodeId};
use serde::{Deserialize, Serialize};

pub use node_membership::cluster::roster::{AdminRequest, MoveReason, OperationState, Role, Turn};

pub use self::duties::DutyReport;
pub use node_coldstorage::erasure_report::{Erasure, ErasurePhase, NameList, Remains, RetainingFork};
pub use node_policy::config::NodeRole;
pub use node_policy::webhook::Rotation;
pub use node_raftstore::replication::{Duty, ScrubReport};

/// A value of an enum that later versions may extend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Extensible<T> {
    /// A value that this version knows.
    Known(T),
    /// The name of any other value.
    Unknown(String),
}

impl<T> Default for Extensible<T> {
    fn default() -> Self {
        Self::Unknown(String::new())
    }
}

impl<T: PartialEq> PartialEq<T> for Extensible<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Self::Known(value) if value == other)
    }
}

/// The name of the value in JSON.
impl<T: Serialize> fmt::Display for Extensible<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterReport {
    /// The summary of its health.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// The groups that accept no writes through the server. `None`: there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    /// What is wrong, the most severe first.
    pub problems: Vec<String>,
    /// What an operator should know, although nothing has failed.
    pub warnings: Vec<String>,
    /// The nodes, by ascending id.
    pub nodes: Vec<NodeReport>,
    /// The Raft groups.
    pub groups: Vec<GroupReport>,
    /// Where the replicas are, and are going.
    pub placement: PlacementReport,
    /// The most recent operations.
    pub operations: OperationList,
    /// The background work of the reachable nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub duties: Vec<DutyReport>,
}

impl ClusterReport {
    /// The problems, with the cause after each one that is about an unreachable node.
    #[must_use]
    pub fn explained_problems(&self) -> Vec<String> {
        let explained = self.problems.iter().map(|problem| {
            let is_about = |node: &&NodeReport| *problem == format!("node {} is unreachable", node.node);
            let reason = self
                .nodes
                .iter()
                .find(is_about)
                .and_then(|node| node.unreachable_reason.as_ref());
            reason.map_or_else(|| problem.clone(), |reason| format!("{problem}: {reason}"))
        });
        explained.collect()
    }
}

/// The groups that accept no writes through the server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    /// Who is affected.
    pub scope: Extensible<OutageScope>,
    /// The groups, in ascending order.
    pub groups: Vec<GroupId>,
    /// Their expected share of the streams, which are hashed evenly to groups.
    pub streams_percent: usize,
}

/// The extent of an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutageScope {
    /// The server is cut off from the groups. Other nodes serve them, or may do so.
    Isolated,
    /// The cluster serves the other groups.
    Partial,
    /// No group accepts writes.
    Total,
}

impl Outage {
    /// "all groups" or "groups 0, 2 (about 50% of the streams)", in a cluster with `count` groups.
    #[must_use]
    pub fn describe_groups(&self, count: usize) -> String {
        if self.groups.len() == count {
            return "all groups".to_owned();
        }
        let noun = if self.groups.len() == 1 { "group" } else { "groups" };
        let groups: Vec<String> = self.groups.iter().map(ToString::to_string).collect();
        let percent = self.streams_percent;
        format!("{noun} {} (about {percent}% of the streams)", groups.join(", "))
    }
}

/// The placement of replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementReport {
    /// Whether each group has its own nodes. If not, every node has a replica of every group.
    pub placed: bool,
    /// How many voters each group is to have.
    pub voters: usize,
    /// Whether no replica is moving, and no rebalance is pending. A move by an operator may have left the nodes uneven.
    pub balanced: bool,
    /// How many more zones, whichever they are, may fail before a group loses its quorum. `None`: no node has a zone.
    pub tolerated_zone_failures: Option<usize>,
    /// The moves in progress, by ascending group.
    pub moves: Vec<MoveReport>,
    /// What the cluster cannot achieve with its nodes and zones.
    pub unsatisfied: Vec<String>,
}

/// A replica that is being moved, added or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveReport {
    /// Its group.
    pub group: GroupId,
    /// The node that gives it up. `None`: it is an additional replica.
    pub from: Option<NodeId>,
    /// The node that receives it. `None`: it is removed.
    pub to: Option<NodeId>,
    /// Why it moves.
    pub reason: Extensible<MoveReason>,
    /// The stream bytes to copy in all: the group's hot data.
    pub bytes: Option<u64>,
    /// Those that have not arrived. `None`: a node that knows is unreachable.
    pub bytes_remaining: Option<u64>,
}

/// The summary of a cluster's health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// Whether there is no problem.
    #[serde(rename = "healthy")]
    pub is_healthy: bool,
    /// How many more nodes, whichever they are, may fail before a group loses its quorum.
    pub tolerated_failures: usize,
    /// Whether every group has a leader, and a quorum that can store appends.
    pub writes_available: bool,
}

/// The state of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Its node id.
    pub node: NodeId,
    /// Its member id.
    pub member: MemberId,
    /// Its advertised address.
    pub address: String,
    /// Its role.
    pub role: Extensible<Role>,
    /// Whether it responded to the server.
    pub reachable: bool,
    /// Why it did not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_reason: Option<String>,
    /// The version that it runs.
    pub version: Option<String>,
    /// Committed entries that it has not applied, over all groups.
    pub lag: Option<u64>,
    /// The condition of its disk.
    pub disk: DiskCondition,
    /// The free space of its disk.
    pub free_bytes: Option<u64>,
    /// Corrupt records that are not repaired yet.
    pub corrupt_records: Option<u64>,
    /// Its `server.zone`.
    pub zone: Option<String>,
    /// Its `server.role`.
    pub kind: Option<Extensible<NodeRole>>,
    /// The number of groups of which it is a voter or learner.
    pub replicas: usize,
    /// The number of groups that it leads.
    pub leaders: usize,
    /// The stream bytes that its replicas have in the journal.
    pub hot_bytes: Option<u64>,
}

/// The condition of a member's disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskCondition {
    /// It works, and has free space.
    Ok,
    /// Less than `journal.reserve` is free.
    NearlyFull,
    /// It stores no replicated appends.
    Full,
    /// It does not complete writes.
    Stalled,
    /// The member is unreachable, or runs another version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The state of a Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupReport {
    /// Its id.
    pub group: GroupId,
    /// Its leader, if a quorum confirms one.
    pub leader: Option<NodeId>,
    /// The nodes that are voters.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that are learners.
    pub learners: BTreeSet<NodeId>,
    /// Voters and learners by member: a node that is being replaced has two.
    pub members: Vec<GroupMember>,
    /// How many more of its voters may fail.
    pub tolerated_failures: usize,
    /// Whether it has its target membership.
    pub as_wanted: bool,
    /// The stream bytes that one replica has in the journal.
    pub hot_bytes: Option<u64>,
    /// The backup has all writes that are older than this. `None`: its leader has not completed a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_age_ms: Option<u64>,
    /// The earliest time to which it can be restored, in Unix milliseconds. `None`: only to its latest backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restorable_since_ms: Option<u64>,
    /// What its membership change waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

/// A voter or learner of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMember {
    /// Its node id.
    pub node: NodeId,
    /// Its member id.
    pub member: MemberId,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it was replaced or removed.
    pub former: bool,
    /// Committed entries of the group that it has not applied.
    pub lag: Option<u64>,
}

/// Operations by number.
pub type OperationList = BTreeMap<u64, Operation>;

/// An operation: the fields of its [`AdminRequest`], and its progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Operation {
    /// The kind of its order.
    #[serde(rename = "do")]
    pub action: Extensible<Action>,
    /// The group of a transfer or a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupId>,
    /// The node that gives up its replica in a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeId>,
    /// The node that receives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeId>,
    /// The new number of voters of each group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<usize>,
    /// The node that it concerns, if it is a single one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// Whether the node of a removal is lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<bool>,
    /// The nodes of a restart; empty for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<NodeId>>,
    /// The version that is expected after a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its state.
    pub state: Extensible<OperationState>,
    /// When it was accepted, in Unix milliseconds.
    pub began_ms: u64,
    /// When it last made progress, in Unix milliseconds.
    pub changed_ms: u64,
    /// Why the cluster paused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The node as it was before, which a cancellation restores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<PreviousMember>,
    /// The nodes that have restarted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restarted: Vec<NodeId>,
    /// The node that is restarting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turn: Option<Turn>,
}

/// The kind of an [`AdminRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// [`AdminRequest::Add`]
    Add,
    /// [`AdminRequest::Replace`]
    Replace,
    /// [`AdminRequest::Remove`]
    Remove,
    /// [`AdminRequest::Drain`]
    Drain,
    /// [`AdminRequest::Activate`]
    Activate,
    /// [`AdminRequest::Transfer`]
    Transfer,
    /// [`AdminRequest::Restart`]
    Restart,
    /// [`AdminRequest::Move`]
    Move,
    /// [`AdminRequest::Set`]
    Set,
}

/// A node as it was before an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousMember {
    /// Its member id.
    pub member: MemberId,
    /// The id of its data directory.
    pub data: UniqueId,
    /// Its advertised address.
    pub address: String,
    /// Its role.
    pub role: Extensible<Role>,
}

impl Operation {
    /// Whether it is running or paused.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.state, Extensible::Known(state) if state.is_open())
    }

    /// The operations of a roster.
    pub fn list(stored: BTreeMap<u64, roster::Operation>) -> OperationList {
        let operations = stored.into_iter();
        operations.map(|(number, stored)| (number, Self::of(stored))).collect()
    }

    fn of(stored: roster::Operation) -> Self {
        let mut operation = Self {
            node: stored.order.node(),
            state: Extensible::Known(stored.state),
            began_ms: stored.began_ms,
            changed_ms: stored.changed_ms,
            note: stored.note,
            before: stored.before.map(|before| PreviousMember {
                member: before.member,
                data: before.data,
                address: before.address,
                role: Extensible::Known(before.role),
            }),
            restarted: stored.restarted,
            turn: stored.turn,
            ..Self::default()
        };
        let action = match stored.order {
            AdminRequest::Add { .. } => Action::Add,
            AdminRequest::Replace { .. } => Action::Replace,
            AdminRequest::Drain { .. } => Action::Drain,
            AdminRequest::Activate { .. } => Action::Activate,
            AdminRequest::Remove { lost, .. } => {
                operation.lost = Some(lost);
                Action::Remove
            }
            AdminRequest::Transfer { group, .. } => {
                operation.group = Some(group);
                Action::Transfer
            }
            AdminRequest::Restart { nodes, version } => {
                operation.nodes = Some(nodes);
                operation.version = version;
                Action::Restart
            }
            AdminRequest::Move { group, from, to } => {
                operation.group = Some(group);
                operation.from = Some(from);
                operation.to = Some(to);
                Action::Move
            }
            AdminRequest::Set { voters } => {
                operation.voters = Some(voters);
                Action::Set
            }
        };
        operation.action = Extensible::Known(action);
        operation
    }
}

/// An operation was started, paused, resumed or cancelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The number of the operation.
    pub operation: u64,
    /// How it reduces fault tolerance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// An order would be accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// How it would reduce fault tolerance.
    pub warnings: Vec<String>,
}

/// The request to revoke a static access token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeToken {
    /// Its name in the rule file of the receiving node, or else its SHA-256 digest.
    pub name: String,
}

/// The revocation is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRevoked {
    /// The digest of the token.
    pub sha256: String,
    /// The nodes that have not confirmed it. They apply it when they reach the cluster.
    pub pending: Vec<NodeId>,
}

/// The node has begun a task in the background.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// What it does.
    pub status: String,
}

/// The last requested scrub of every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterScrub {
    /// The nodes, by ascending id.
    pub nodes: Vec<NodeScrub>,
    /// Always true. Without it, the commands of 0.6.0 warn that cold data and the backup are not verified.
    pub supports_objects: bool,
}

/// The last requested scrub of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeScrub {
    /// Its node id.
    pub node: NodeId,
    /// The state of the scrub.
    #[serde(flatten)]
    pub state: ScrubState,
}

/// The state of a requested scrub. Nodes also send it to each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ScrubState {
    /// None was requested since the node started.
    #[default]
    Idle,
    /// It is in progress.
    Running,
    /// It has verified all data.
    Finished(ScrubReport),
    /// It could not verify all data.
    Failed {
        /// The cause.
        error: String,
    },
    /// The node did not respond.
    Unreachable {
        /// The cause.
        error: String,
    },
    /// A state of a later version.
    #[serde(other)]
    Unknown,
}

/// The part of `/cluster/status` that shows the progress of a node that is being rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NodeProgress {
    /// Its replicas.
    pub groups: Vec<ReplicaProgress>,
}

/// The progress of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ReplicaProgress {
    /// Stream bytes received in Raft snapshots since the node started.
    pub snapshot_bytes: u64,
}

/// A page of the cluster's subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionPage {
    /// The subscriptions, by ascending id.
    pub subscriptions: Vec<SubscriptionReport>,
    /// The groups without a leader. Their subscriptions are missing, or shown as a replica last knew them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unavailable_groups: Vec<u32>,
    /// The value of `after` for the next page.
    pub next_cursor: Option<String>,
    /// Whether there is a next page.
    pub has_more: bool,
}

/// The state of a subscription. It contains no secrets, stream names or URLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionReport {
    /// Its id.
    pub id: String,
    /// How it delivers wakes.
    #[serde(rename = "type")]
    pub kind: Extensible<SubscriptionType>,
    /// Its status.
    pub status: Extensible<SubscriptionStatus>,
    /// Its backlog: the number of streams with unacknowledged data.
    pub pending_streams: u64,
    /// The size of that data.
    pub pending_bytes: u64,
    /// An upper bound on how long the oldest of it has waited, in milliseconds.
    pub backlog_age_ms: Option<u64>,
    /// The streams whose last attempt failed.
    pub failing_streams: u64,
    /// Those of them that are not tried again.
    pub parked_streams: u64,
    /// The wakes that have a lease.
    pub wakes_in_flight: u64,
    /// The limit on these.
    pub concurrency: u64,
    /// The generation of its latest wake.
    pub generation: u64,
    /// The worker that holds the oldest lease of a pull-wake subscription.
    pub lease_holder: Option<String>,
    /// When that lease expires, in Unix milliseconds.
    pub lease_expires_at_ms: Option<u64>,
    /// Consecutive failed deliveries and wakes.
    pub failed_attempts: u64,
    /// When a failed delivery or stream is retried, in Unix milliseconds.
    pub next_attempt_at_ms: Option<u64>,
    /// Why the last delivery or wake failed.
    pub last_error: Option<String>,
}

/// How a subscription delivers wakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SubscriptionType {
    /// By a signed request to a URL.
    Webhook,
    /// By an event in a wake stream, after which a worker claims the wake.
    PullWake,
}

/// The status of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubscriptionStatus {
    /// Its watches are being installed.
    Installing,
    /// It delivers wakes.
    Active,
    /// Its last delivery or wake failed, or that of one of its streams.
    Failed,
    /// Its wake was announced again, because no worker has claimed it.
    Unclaimed,
    /// An operator has stopped its wakes.
    Paused,
    /// It is deleted, and its watches and links are being removed.
    Deleting,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_reported_as_it_is_stored() {
        let progress = r#""state":"paused","began_ms":1,"changed_ms":2"#;
        let before =
            r#""before":{"member":3,"data":"00000000000000000000000000000021","address":"c:1","role":"drained"}"#;
        for (order, rest) in [
            (r#""do":"add","node":3"#, progress.to_owned()),
            (r#""do":"replace","node":3"#, format!("{progress},{before}")),
            (r#""do":"remove","node":3,"lost":false"#, format!("{progress},{before}")),
            (r#""do":"drain","node":3"#, progress.to_owned()),
            (r#""do":"activate","node":3"#, progress.to_owned()),
            (r#""do":"transfer","group":0,"node":3"#, progress.to_owned()),
            (r#""do":"move","group":0,"from":3,"to":4"#, progress.to_owned()),
            (r#""do":"set","voters":5"#, progress.to_owned()),
            (r#""do":"restart","nodes":[]"#, progress.to_owned()),
            (
                r#""do":"restart","nodes":[1,2],"version":"2""#,
                format!(r#"{progress},"note":"why","restarted":[1],"turn":{{"node":2,"process":7}}"#),
            ),
        ] {
            let stored = format!("{{{order},{rest}}}");
            let operation = Operation::of(serde_json::from_str(&stored).unwrap());
            assert_eq!(serde_json::to_string(&operation).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Operation>(&stored).unwrap(), operation);
        }
    }

    #[test]
    fn a_report_keeps_its_format() {
        let golden = concat!(
            r#"{"healthy":true,"tolerated_failures":0,"writes_available":true,"problems":[],"warnings":[],"nodes":[{"node":1,"member":1,"#,
            r#""address":"a:1","role":"active","reachable":true,"version":"2","lag":0,"disk":"nearly_full","free_bytes":9,"#,
            r#""corrupt_records":null,"zone":"a","kind":"storage","replicas":1,"leaders":1,"hot_bytes":7}],"#,
            r#""groups":[{"group":0,"leader":1,"voters":[1],"learners":[],"members":[{"node":1,"member":1,"#,
            r#""voter":true,"former":false,"lag":0}],"tolerated_failures":0,"as_wanted":true,"hot_bytes":7}],"#,
            r#""placement":{"placed":true,"voters":3,"balanced":false,"tolerated_zone_failures":0,"moves":[{"group":0,"from":null,"#,
            r#""to":2,"reason":"voters","bytes":7,"bytes_remaining":5}],"unsatisfied":[]},"operations":{}}"#
        );
        let report: ClusterReport = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), golden);
    }

    #[test]
    fn responses_of_a_later_version_are_accepted() {
        let later = r#"{
            "healthy": true, "tolerated_failures": 1, "writes_available": true, "zones": 3,
            "nodes": [{ "node": 1, "role": "witness", "disk": "worn", "kind": "archive", "rack": "a" }],
            "operations": {
                "7": { "do": "rebalance", "state": "queued", "share": 0.5 },
                "8": { "do": "drain", "node": 1, "state": "running", "force": true }
            }
        }"#;
        let report: ClusterReport = serde_json::from_str(later).unwrap();
        assert!(report.verdict.is_healthy);
        assert_eq!(report.nodes[0].role.to_string(), "witness");
        assert_eq!(report.nodes[0].disk, DiskCondition::Unknown);
        let (unknown, extended) = (&report.operations[&7], &report.operations[&8]);
        assert_eq!(format!("{} {}", unknown.action, unknown.state), "rebalance queued");
        assert!(extended.action == Action::Drain && extended.is_open() && !unknown.is_open());
        let scrub: NodeScrub = serde_json::from_str(r#"{ "node": 1, "state": "throttled", "rate": 1 }"#).unwrap();
        assert_eq!(scrub.state, ScrubState::Unknown);
    }
}
