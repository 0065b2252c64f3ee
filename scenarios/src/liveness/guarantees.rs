//! What each request of a history needs, and so whether it must succeed.

use std::ops::Range;

use jepsen::checker::live_read_delivery::NEWS_NS;
use jepsen::context::ReadConditions;
use jepsen::history::{Append, Ending, Event, Op, Refusal};
use jepsen::workload::LONG;
use net::serve::ClientOptions;
use node::config::{ColdBackend, WriteRouting};
use node::stream::{StreamName, group_of};
use sim::cluster::Exemption;

use super::Liveness;
use super::impairments::{any_overlaps, overlap};
use super::rule::unless;
use super::timing::MS;
use crate::fault_scope::Kind;
use crate::finding::nanos;
use crate::needs::{CLEANUP, Groups, Needs, Nodes};
use crate::transport::DEADLINE;

/// How long after its start a node may lack the revocations: 2 s, and an exchange with a silent peer before and after them.
const REVOCATIONS_WAIT: u64 = 6500 * MS;

pub(super) fn period_of(event: &Event) -> Range<u64> {
    event.invoked.ns..event.returned.map_or(u64::MAX, |at| at.ns)
}

impl Liveness {
    /// Checks that a request must succeed.
    ///
    /// # Errors
    /// Why it may fail.
    pub(crate) fn guarantee(&self, event: &Event) -> Result<(), Exemption> {
        let (node, period) = (self.node_of(event), period_of(event));
        self.is_due(self.needs_of(event), &period)?;
        let is_stale = self.may_be_stale_connection(event, node);
        unless(is_stale, Exemption::RequestOnStaleConnection)
    }

    fn needs_of(&self, event: &Event) -> Needs {
        let node = self.node_of(event);
        // A local read from an offset that the replica lacks waits for the leader. In a spread cluster the replica may be on another node.
        let is_local = matches!(&event.op, Op::Read(read) if read.local && read.live.is_none() && read.from == "-1");
        let is_local = is_local && self.has_all_replicas(&period_of(event));
        let mut needs = Needs {
            nodes: if is_local { Nodes::Local(node) } else { Nodes::One(node) },
            repairs: !matches!(event.op, Op::Head | Op::Append(_)),
            ..Needs::node(node)
        };
        if let Some(group) = self.only_group(event) {
            needs.groups = if is_local { Groups::None } else { Groups::One(group) };
            needs.object_store = self.needs_object_store(event);
            needs.clocks = needs.object_store;
        } else {
            let is_in_bucket = event.stream.contains('/') || matches!(event.op, Op::Bucket(_));
            let is_shared = is_in_bucket || event.stream.starts_with("tree-");
            needs.groups = Groups::All(if is_shared { CLEANUP } else { 0 });
            // The deadlines of forks and uploads, and the grace period of objects, depend on the wall clock.
            needs.clocks = self.is_tiered() || !matches!(&event.op, Op::Create(_) | Op::Delete | Op::Bucket(_));
        }
        needs
    }

    /// Whether a request that may fail must still get a response before its client times out, because its node is bound by
    /// `http.request_deadline`.
    pub(crate) fn must_get_response(&self, event: &Event) -> bool {
        let (node, period) = (self.node_of(event), period_of(event));
        let has_one_deadline = match &event.op {
            // The deadline ends with the head of the response, and the body may need other nodes.
            Op::Read(read) => read.live.is_none() && !read.bootstrap && !self.may_stall_body(&period),
            Op::Newest | Op::Publish(_) => false,
            Op::Create(_) | Op::Fork(_) | Op::Append(_) | Op::Delete | Op::Head | Op::Bucket(_) | Op::Trim { .. } => {
                true
            }
        };
        has_one_deadline
            && !self.may_wait_for_revocations(event)
            && !self.is_redirected()
            && self.request_deadline() + self.timing.slack < nanos(DEADLINE)
            && self.check_nodes(Nodes::Local(node), &period).is_ok()
            && !self.may_be_stale_connection(event, node)
    }

    /// Whether a request may wait before its deadline begins. See "Revocation" in `docs/reference/access-rules.md`.
    pub(crate) fn may_wait_for_revocations(&self, event: &Event) -> bool {
        let recently = event.invoked.ns.saturating_sub(REVOCATIONS_WAIT)..event.invoked.ns;
        let mut downtimes = self.health.downtimes.iter().filter(|it| it.node == self.node_of(event));
        self.shape.config.access.has_rules() && downtimes.any(|it| recently.contains(&it.until_ns))
    }

    /// What the faults have left intact for a read.
    pub(crate) fn read_conditions(&self, event: &Event) -> ReadConditions {
        let (node, period) = (self.node_of(event), period_of(event));
        let downtimes = || self.health.downtimes.iter().filter(|it| it.node == node);
        if downtimes().any(|it| overlap(&(it.from_ns..it.until_ns), &period)) {
            return ReadConditions::default();
        }
        let restarts = downtimes().filter(|it| it.from_ns < period.start).count();
        // Data that is due during the read may have been on its way before it began.
        let period = period.start.saturating_sub(NEWS_NS)..period.end;
        ReadConditions {
            // The read floor keeps a process from going back, whichever replicas it asks.
            process: Some((node, restarts)),
            reaches_replica: self.has_all_replicas(&period)
                && !self.is_tiered()
                && self.check_nodes(Nodes::Local(node), &period).is_ok()
                && self.check_repairs(Nodes::Local(node), &period).is_ok(),
            reaches_leader: self.is_due(Needs::node(node), &period).is_ok()
                && !any_overlaps(&self.impairments.slow_indexes, &period)
                && !self.may_mirror_impaired_replica(&period),
        }
    }

    /// Whether every node has certainly had a replica of every group up to the end of a period.
    fn has_all_replicas(&self, period: &Range<u64>) -> bool {
        !self.shape.is_spread() && self.impairments.ordered_from_ns.is_none_or(|at_ns| at_ns > period.end)
    }

    pub(super) fn request_deadline(&self) -> u64 {
        nanos(self.shape.config.http.request_deadline)
    }

    fn may_stall_body(&self, period: &Range<u64>) -> bool {
        !self.has_all_replicas(period) || self.is_tiered() || self.check_repairs(Nodes::Every, period).is_err()
    }

    /// Whether a live read may wait for a replica on another node that has neither new data nor closed its connections.
    fn may_mirror_impaired_replica(&self, period: &Range<u64>) -> bool {
        let refuses = |kind| matches!(kind, Kind::Stopped | Kind::Crashed) && self.timing.refuses_connections;
        let mut impaired = self.impairments.during(period.clone());
        !self.has_all_replicas(period) && impaired.any(|it| !refuses(it.kind))
    }

    fn node_of(&self, event: &Event) -> u32 {
        self.health.receiver(event.node as u32 + 1, event.invoked.ns)
    }

    pub(super) fn is_redirected(&self) -> bool {
        self.shape.config.http.write_routing == WriteRouting::Redirect
    }

    /// The group of a request that needs no other. Forks, snapshots, and requests in named buckets may need any.
    fn only_group(&self, event: &Event) -> Option<usize> {
        let is_plain = match &event.op {
            Op::Append(_) | Op::Head => true,
            Op::Read(read) => !read.bootstrap,
            _ => false,
        };
        if !is_plain || event.stream.starts_with("tree-") || event.stream.contains('/') {
            return None;
        }
        let name = StreamName::flat(&event.stream).ok()?;
        Some(group_of(&name, self.shape.groups).index())
    }

    /// Whether the cluster has an object store, or may get one.
    fn is_tiered(&self) -> bool {
        self.shape.config.cold.backend != ColdBackend::None || self.shape.config.s3.bucket.is_some()
    }

    /// Whether the leader may upload the body before it proposes the append. A body is at most twice as long as its record.
    fn may_be_uploaded(&self, append: &Append) -> bool {
        let threshold = self.shape.config.cold.reference;
        self.is_tiered() && (append.len >= LONG || (1..=2 * u64::from(append.len)).contains(&threshold))
    }

    /// Whether a request to one group may depend on the object store, and on the grace period of its objects.
    fn needs_object_store(&self, event: &Event) -> bool {
        self.is_tiered()
            && match (&event.op, &event.ending) {
                (Op::Head, _) => false,
                // Appends are rejected once too much data waits to be tiered.
                (Op::Append(_), Ending::Refused(Refusal::Unavailable { code })) if code == "backpressure" => true,
                (Op::Append(append), _) => self.may_be_uploaded(append),
                _ => true,
            }
    }

    /// Whether a request may have failed on a pooled connection that was lost while it was idle.
    fn may_be_stale_connection(&self, event: &Event, node: u32) -> bool {
        if !matches!(&event.ending, Ending::Unknown(why) if why.starts_with("connection error")) {
            return false;
        }
        let idle_ns = nanos(ClientOptions::default().idle_patience);
        let idle = event.invoked.ns.saturating_sub(idle_ns)..event.invoked.ns;
        let (all, is_used) = (&self.impairments, |id| self.is_redirected() || id == node);
        let mut muted = all.clients.iter().filter(|(_, period)| overlap(period, &idle));
        all.during(idle.clone()).any(|it| is_used(it.node)) || muted.any(|(id, _)| is_used(*id))
    }
}
