//! Background work is done on time: every entry is backed up within a few `cold.record_every`, and data is tiered after `cold.hot_age`.

use std::collections::BTreeMap;
use std::time::Duration;

use jepsen::transport::Transport;
use jepsen::workload::RunState;
use node::Node;
use node::ids::GroupId;
use node::stream::{Offset, StreamName, group_of};
use sim::cluster::Cluster;

use super::{Auditor, INTACT};
use crate::finding::{Excuse, nanos};

/// How many intervals a backup may take: a new leader may have to write the state of its group.
const BACKUP_ROUNDS: u32 = 4;

/// How long uploads and their commits may take.
const UPLOADS_WITHIN: Duration = Duration::from_secs(3);

/// The last byte of a stream.
struct LastByte {
    group: GroupId,
    incarnation: u64,
    offset: Offset,
}

/// The oldest work that was not done at the last check, with the time since which it is known.
pub(super) struct Backlog {
    /// No stream is older than this.
    began_ns: u64,
    state: RunState,
    entries: (u64, BTreeMap<u32, u64>),
    bytes: (u64, Vec<LastByte>),
}

fn replicas(cluster: &Cluster, group: GroupId) -> impl Iterator<Item = Node> {
    let nodes = crate::actor::running(cluster).map(|(_, node)| node);
    nodes.filter(move |node| group.0 < node.groups().count() && node.groups().is_local(group))
}

impl Backlog {
    pub(super) fn new(state: &RunState, began_ns: u64) -> Self {
        Self {
            began_ns,
            state: state.clone(),
            entries: Default::default(),
            bytes: Default::default(),
        }
    }

    pub(super) fn check(&mut self, auditor: &Auditor) {
        let (cluster, now_ns) = (&auditor.cluster, auditor.transport.now_ns());
        let since_ns = self.entries.0.min(self.bytes.0);
        let is_stale = cluster.rollbacks().last().is_some_and(|it| it.at_ns >= since_ns);
        if !cluster.has_backup() || cluster.is_restoring() || is_stale {
            // A rollback may lose the entries and bytes that were due.
            (self.entries, self.bytes) = ((now_ns, BTreeMap::new()), (now_ns, Vec::new()));
            return;
        }
        let cold = &cluster.shape().config.cold;
        let report_if_late = |property, since_ns: u64, limit: Duration, what: String| {
            if now_ns - since_ns > nanos(limit) {
                let because = format!("after {limit:?} without faults, {what}");
                auditor.report(property, because, limit, Excuse::UnlessDue(INTACT));
            }
        };
        let limit = cold.record_every * BACKUP_ROUNDS + UPLOADS_WITHIN;
        match cluster.backup_gap(&self.entries.1) {
            Some(gap) => report_if_late("backup-completeness", self.entries.0, limit, gap),
            None => self.entries = (now_ns, cluster.highest_applied()),
        }

        // The time of a group does not go back with its leader's clock.
        if !cluster.has_right_clocks() {
            return;
        }
        self.check_young_data(auditor);
        let limit = cold.hot_age + (cold.hot_age / 2).max(cold.every * 12) + UPLOADS_WITHIN;
        match self.bytes.1.iter().find(|byte| !byte.is_tiered(cluster)) {
            Some(LastByte { group, offset, .. }) => {
                let what = format!("byte {} of a stream in group {group} is not tiered", offset.0);
                report_if_late("tiering-thresholds", self.bytes.0, limit, what);
            }
            None => self.bytes = (now_ns, self.last_bytes(cluster)),
        }
    }

    /// Of the streams that are never deleted or trimmed.
    fn last_bytes(&self, cluster: &Cluster) -> Vec<LastByte> {
        let state = self.state.in_era(cluster.rollbacks().len());
        let logs = state.logs().filter_map(|log| StreamName::flat(&log).ok());
        logs.filter_map(|log| LastByte::of(cluster, &log)).collect()
    }

    /// Until the first appends reach `cold.hot_age`, only a size limit allows tiering.
    fn check_young_data(&self, auditor: &Auditor) {
        let (cluster, cold) = (&auditor.cluster, &auditor.cluster.shape().config.cold);
        // Commit times are whole milliseconds.
        let age = Duration::from_nanos(auditor.transport.now_ns() - self.began_ns) + Duration::from_millis(1);
        let mut disks = (0..cluster.shape().nodes as usize).map(|at| cluster.disk(at));
        if age >= cold.hot_age || disks.any(|disk| disk.bytes_written() >= cold.hot_group) {
            return;
        }
        // A node that rebuilds its tier accounting, as after an upgrade, treats all data as old.
        if !cluster.rollbacks().is_empty() || cluster.injected_faults().iter().any(|(_, fault)| !fault.is_repair()) {
            return;
        }
        for last in self.last_bytes(cluster) {
            let len = last.offset.0 + 1;
            let is_small = len <= cold.hot_stream && !(1..=len).contains(&cold.reference);
            if is_small && last.is_start_tiered(cluster) {
                let because = format!("a stream of {len} bytes was tiered within {age:?}, below every limit");
                auditor.report("tiering-thresholds", because, age, Excuse::Never);
            }
        }
    }
}

impl LastByte {
    fn of(cluster: &Cluster, stream: &StreamName) -> Option<Self> {
        let group = group_of(stream, cluster.shape().groups);
        let node = replicas(cluster, group).next()?;
        let row = node.groups().view(group).row(stream).ok()??;
        Some(Self {
            group,
            incarnation: row.incarnation,
            offset: Offset(row.tail.0.checked_sub(1)?),
        })
    }

    /// Asks the replica that [`LastByte::of`] has asked: another one may have a longer stream.
    fn is_start_tiered(&self, cluster: &Cluster) -> bool {
        let first = replicas(cluster, self.group).next();
        first.is_some_and(|node| self.is_cold(&node, Offset(0)))
    }

    fn is_tiered(&self, cluster: &Cluster) -> bool {
        replicas(cluster, self.group).any(|node| self.is_cold(&node, self.offset))
    }

    fn is_cold(&self, node: &Node, offset: Offset) -> bool {
        let view = node.groups().view(self.group);
        view.is_cold(self.incarnation, offset).unwrap_or(false)
    }
}
