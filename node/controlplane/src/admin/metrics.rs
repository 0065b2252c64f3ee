//! `/metrics`: what a node measures besides its HTTP, as one table. `docs/reference/metrics.md` lists the same names
//! and labels, which keep their meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt::Display, sync::Arc};

use node_dataplane::service::Service;
use node_membership::cluster::roster::quorum::tolerated_failures;
use node_membership::peer::{PeerState, PeerStatus};
use node_model::ids::{GroupId, NodeId};
use node_raftstore::objects::TrafficNow;
use node_raftstore::replication::{EntryId, GroupStatus, IntegrityStatus, Leader, TierSizes};
use node_subscriptions::{Subscriptions, figures::Figures};
use storage::journal::{Journal, SYNC_BOUNDS_US};

use super::exposition::{self, Metric, Samples, metric_table};

const METRICS: &[Metric<Node>] = metric_table! {
    Gauge "holdfast_build_info" "Always 1; the version is a label."
        |_| Samples::labelled([(vec![("version", env!("CARGO_PKG_VERSION").to_owned())], 1)]);
    Gauge "holdfast_live_readers" "Readers waiting at the tail of a stream." |node| node.service.waiters.count();
    Gauge "holdfast_tail_cache_bytes" "Size of the tail cache, in bytes." |node| node.service.groups.tail_bytes();

    Counter "holdfast_journal_records_total" "Records written and synced to the journal." |node| node.journal().totals().records;
    Counter "holdfast_journal_bytes_total" "Bytes written and synced to the journal." |node| node.journal().totals().bytes;
    Counter "holdfast_journal_syncs_total" "Journal syncs; each covers one batch of records."
        |node| node.journal().totals().syncs;
    Gauge "holdfast_journal_segments" "Number of journal segments on disk." |node| node.journal().segments().len();
    Gauge "holdfast_journal_segment_bytes" "Total size of the journal segments, in bytes."
        |node| node.journal().segments().iter().map(|segment| segment.bytes).sum::<u64>();
    Gauge "holdfast_journal_queued_bytes" "Bytes queued for writing to the journal." |node| node.journal().queued_bytes();
    Gauge "holdfast_journal_poisoned" "1 if a journal write or sync failed; the node then exits."
        |node| u8::from(node.journal().poisoned().is_some());
    Histogram "holdfast_journal_sync_seconds" "Latency of journal syncs." |node| {
        let syncs = node.journal().sync_times();
        Samples::histogram(Vec::new(), &SYNC_BOUNDS_US, &syncs.buckets, syncs.total)
    };
    Gauge "holdfast_journal_oldest_wait_seconds" "Age of the oldest write that is not yet durable."
        |node| node.journal().stalled_for().as_secs_f64();
    Gauge "holdfast_disk_free_bytes" "Free space on the file system of the data directory, in bytes."
        |node| Samples::optional(node.journal().space().map(|space| space.free));
    Gauge "holdfast_disk_size_bytes" "Size of the file system of the data directory, in bytes."
        |node| Samples::optional(node.journal().space().map(|space| space.total));
    Gauge "holdfast_disk_refuses_appends" "1 while the disk is nearly full; the node then transfers leadership or rejects appends."
        |node| u8::from(node.journal().is_short_of_space());
    Gauge "holdfast_leader_impaired" "1 while the node avoids leadership, because its peers have a faster disk or a working object store."
        |node| u8::from(node.service.fitness.verdict().is_impaired);
    Gauge "holdfast_clock_offset_seconds" "How far the node's clock is ahead of the cluster's time; absent before the first comparison." |node| {
        let groups = &node.service.groups;
        let ahead_ms = groups.clocks().and_then(|clocks| clocks.ahead_ms(groups.member_id()));
        Samples::optional(ahead_ms.map(|ms| ms as f64 / 1000.0))
    };

    Gauge "holdfast_journal_corrupt_records" "Corrupt records that are not yet repaired; a corrupt index counts as one."
        |node| node.integrity.corrupt;
    Counter "holdfast_journal_corruptions_total" "Corrupt records detected." |node| node.integrity.found;
    Counter "holdfast_journal_repairs_total" "Corrupt records repaired from an intact copy." |node| node.integrity.repaired;
    Counter "holdfast_scrub_bytes_total" "Bytes of the journal and of cold data verified by scrubs." |node| node.integrity.scrubbed_bytes;
    Counter "holdfast_scrub_passes_total" "Completed scrubs." |node| node.integrity.scrub_passes;
    Gauge "holdfast_scrub_age_seconds" "Time since the last completed scrub; absent before the first."
        |node| Samples::optional(node.integrity.since_last_pass.map(|age| age.as_secs_f64()));

    Gauge "holdfast_certificate_expiry_seconds" "Expiry time of the node's certificate, in Unix seconds." |node| {
        let expires_ms = node.service.encryption.as_ref().and_then(|encryption| encryption.expires_ms());
        Samples::optional(expires_ms.map(|ms| ms / 1000))
    };
    Gauge "holdfast_certificate_valid_from_seconds" "Start of the validity period of the node's certificate, in Unix seconds." |node| {
        let valid_from_ms = node.service.encryption.as_ref().and_then(|encryption| encryption.valid_from_ms());
        Samples::optional(valid_from_ms.map(|ms| ms / 1000))
    };

    Gauge "holdfast_raft_replica" "1 if this node has a replica of the group." |node| node.each_group(|group| u8::from(group.is_local));
    Gauge "holdfast_raft_quorum_connected" "1 if this node is connected to a quorum of the group's voters."
        |node| node.each_quorum(|spare| usize::from(spare.is_some()));
    Gauge "holdfast_raft_tolerated_failures" "Voters beyond a quorum that this node is connected to."
        |node| node.each_quorum(Option::unwrap_or_default);
    Gauge "holdfast_raft_term" "Current Raft term." |node| node.each_replica(|group| group.term);
    Gauge "holdfast_raft_leads" "1 if this node is the leader of the group." |node| {
        let own_id = node.service.membership.member_id();
        node.each_group(|group| u8::from(group.is_local && group.leader == Some(own_id)))
    };
    Gauge "holdfast_raft_leader_known" "1 if this node knows the leader of the group."
        |node| node.each_group(|group| u8::from(node.service.groups.leader(group.group) != Leader::Unknown));
    Gauge "holdfast_raft_log_entries" "Last log index plus 1."
        |node| node.each_replica(|group| one_past(group.last_log));
    Gauge "holdfast_raft_committed_entries" "Last committed index known to this node, plus 1."
        |node| node.each_replica(|group| one_past(group.committed));
    Gauge "holdfast_raft_applied_entries" "Last applied index plus 1."
        |node| node.each_replica(|group| one_past(group.applied));
    Gauge "holdfast_raft_caught_up" "1 if this node has caught up since it started, and is not lagging the leader."
        |node| node.each_replica(|group| u8::from(node.service.leaders.is_caught_up(group.group)));
    Gauge "holdfast_raft_flushed_entries" "Last index whose effect is durable without the log, plus 1."
        |node| node.each_replica(|group| one_past(group.flushed));
    Gauge "holdfast_raft_purged_entries" "Last purged index plus 1."
        |node| node.each_replica(|group| one_past(group.purged));
    Counter "holdfast_raft_snapshots_installed_total" "Raft snapshots installed from other nodes."
        |node| node.each_group(|group| group.snapshots);
    Counter "holdfast_raft_snapshot_bytes_total" "Stream bytes received in Raft snapshots."
        |node| node.each_group(|group| group.snapshot_bytes);
    Gauge "holdfast_raft_digest_differs" "1 if the peer has applied the same entries but has a different state." |node| {
        let differences = node.service.groups.diverged_replicas().into_iter();
        let replicas: BTreeSet<_> = differences.map(|found| (found.group, found.node.node())).collect();
        Samples::labelled(replicas.into_iter().map(|(group, peer)| {
            (vec![("group", group.to_string()), ("peer", peer.to_string())], 1)
        }))
    };

    Gauge "holdfast_peer_connected" "1 if this node can send requests to the peer."
        |node| node.each_peer(|peer| Some(u8::from(peer.state == PeerState::Connected)));
    Gauge "holdfast_peer_queued_bytes" "Bytes queued for sending to the peer."
        |node| node.each_peer(|peer| Some(peer.queued_bytes));
    Gauge "holdfast_peer_round_trip_seconds" "Round-trip time of the last heartbeat, vote or ping to the peer."
        |node| node.each_peer(|peer| peer.round_trip_us.map(|us| us as f64 / 1e6));
    Gauge "holdfast_peer_last_answer_seconds" "Time since the last response from the peer."
        |node| node.each_peer(|peer| peer.last_answer_ms.map(|ms| ms as f64 / 1e3));

    Gauge "holdfast_hot_bytes" "Stream bytes in the journal." |node| node.each_tier(|tier| tier.hot_bytes);
    Gauge "holdfast_cold_bytes" "Stream bytes in the object store." |node| node.each_tier(|tier| tier.cold_bytes);
    Gauge "holdfast_cold_dead_bytes" "Unreferenced bytes in the group's objects."
        |node| node.each_tier(|tier| tier.dead_bytes);
    Gauge "holdfast_cold_objects" "Objects that the group references."
        |node| node.each_tier(|tier| tier.objects);

    Counter "holdfast_cold_puts_total" "Object uploads, including retries." |node| node.traffic(|now| now.puts);
    Counter "holdfast_cold_put_bytes_total" "Bytes uploaded to the object store." |node| node.traffic(|now| now.put_bytes);
    Counter "holdfast_cold_ahead_total" "Large request bodies uploaded before their log entry."
        |node| node.traffic(|now| now.ahead);
    Counter "holdfast_cold_gets_total" "Range reads from the object store, including retries."
        |node| node.traffic(|now| now.gets);
    Counter "holdfast_cold_get_bytes_total" "Bytes downloaded from the object store." |node| node.traffic(|now| now.get_bytes);
    Counter "holdfast_cold_cache_hits_total" "Runs served from the memory cache." |node| node.traffic(|now| now.hits);
    Counter "holdfast_cold_disk_hits_total" "Runs served from the disk cache." |node| node.traffic(|now| now.disk_hits);
    Counter "holdfast_cold_failures_total" "Failed object store requests, including retries."
        |node| node.traffic(|now| now.failures);
    Counter "holdfast_cold_hedges_total" "Hedged reads: slow reads that were sent a second time."
        |node| node.traffic(|now| now.hedges);
    Counter "holdfast_cold_damaged_total" "Object reads with a checksum mismatch or malformed content."
        |node| node.traffic(|now| now.damaged);
    Counter "holdfast_cold_missing_total" "Reads of missing objects." |node| node.traffic(|now| now.missing);
    Counter "holdfast_cold_deletes_total" "Objects deleted from the object store." |node| node.traffic(|now| now.deletes);
    Counter "holdfast_cold_lists_total" "Listing pages fetched from the object store." |node| node.traffic(|now| now.lists);
    Gauge "holdfast_cold_recorded_entries"
        "Last log index in the backup plus 1, for groups that this node leads."
        |node| node.backed_up_entries();
    Gauge "holdfast_cold_audit_failed"
        "1 if referenced objects are missing, or the backup is incomplete or failing, for groups that this node leads."
        |node| node.failed_audits();
    Gauge "holdfast_cold_cache_bytes" "Size of the memory cache for objects, in bytes."
        |node| Samples::optional(node.service.cold.as_ref().map(|store| store.cached_bytes()));

    Gauge "holdfast_subscriptions" "Subscriptions in the groups that this node leads." |node| node.subscriptions.subscriptions;
    Gauge "holdfast_subscriptions_failing" "Subscriptions whose last delivery or wake failed, or that of one of their streams."
        |node| node.subscriptions.failing;
    Gauge "holdfast_subscription_pending_links" "Streams with unacknowledged data, counted once per subscription."
        |node| node.subscriptions.pending_links;
    Gauge "holdfast_subscription_pending_bytes" "Unacknowledged data, counted once per subscription."
        |node| node.subscriptions.pending_bytes;
    Gauge "holdfast_subscription_backlog_age_seconds" "An upper bound on how long the oldest unacknowledged data has waited."
        |node| node.subscriptions.backlog_age_ms as f64 / 1e3;
    Gauge "holdfast_subscription_parked_streams" "Streams that have reached max_attempts, and wait for an operator."
        |node| node.subscriptions.parked_links;
    Gauge "holdfast_subscription_wakes_in_flight" "Wakes that a worker or a webhook receiver holds." |node| node.subscriptions.leases;
    Gauge "holdfast_subscription_outbox_rows" "Stream changes that are not yet reported to their subscriptions."
        |node| node.subscriptions.outbox_rows;
    Gauge "holdfast_subscription_outbox_age_seconds" "How long the oldest unreported stream change has waited."
        |node| node.subscriptions.outbox_age_ms as f64 / 1e3;
    Counter "holdfast_subscription_deliveries_total" "Delivery attempts of wakes." |node| node.deliveries();
    Counter "holdfast_subscription_leases_expired_total" "Leases that expired before their wake was completed or released."
        |node| node.subscriptions.leases_expired;
};

/// What the metrics are sampled from.
struct Node {
    service: Arc<Service>,
    groups: Vec<GroupStatus>,
    /// Of the groups that have a replica here.
    tiers: Vec<(GroupId, TierSizes)>,
    /// The latest member of each node. While a node is replaced, there are links to two, whose samples would have the same label.
    peers: BTreeMap<NodeId, PeerStatus>,
    integrity: IntegrityStatus,
    subscriptions: Figures,
    /// Absent without a cold store.
    traffic: Option<TrafficNow>,
}

/// Adds the metrics of a node to a page.
pub fn write(service: &Arc<Service>, subscriptions: &Subscriptions, page: &mut String) {
    let local = service.groups.ids().filter(|group| service.groups.is_local(*group));
    let tier = |group| (group, service.groups.view(group).tier_sizes());
    let peers = service.peers.status().into_iter();
    let node = Node {
        groups: service.groups.status(),
        tiers: local.map(tier).collect(),
        peers: peers.map(|peer| (peer.member_id.node(), peer)).collect(),
        integrity: service.groups.integrity(),
        subscriptions: subscriptions.figures(),
        traffic: service.cold.as_ref().map(|store| store.traffic().now()),
        service: service.clone(),
    };
    exposition::write(page, METRICS, &node);
    super::duties::write_metrics(service, page);
}

impl Node {
    fn journal(&self) -> &Journal {
        self.service.groups.journal()
    }

    fn each_group<V: Display>(&self, value: impl Fn(&GroupStatus) -> V) -> Samples {
        let groups = self.groups.iter();
        Samples::labelled(groups.map(|group| (vec![("group", group.group.to_string())], value(group))))
    }

    /// One value for each group that has a replica here. The log of another group stands still, which would look like lag.
    fn each_replica<V: Display>(&self, value: impl Fn(&GroupStatus) -> V) -> Samples {
        let local = self.groups.iter().filter(|group| group.is_local);
        Samples::labelled(local.map(|group| (vec![("group", group.group.to_string())], value(group))))
    }

    /// One value for each group whose voters are known, from the number of connected voters beyond its quorum.
    fn each_quorum(&self, value: fn(Option<usize>) -> usize) -> Samples {
        let reachable = self.service.leaders.reachable();
        Samples::labelled(self.service.groups.ids().filter_map(|group| {
            let voters = self.service.groups.voter_sets(group);
            let spare = tolerated_failures(&voters, &reachable);
            (!voters.is_empty()).then(|| (vec![("group", group.to_string())], value(spare)))
        }))
    }

    fn each_tier(&self, value: fn(&TierSizes) -> u64) -> Samples {
        let tiers = self.tiers.iter();
        Samples::labelled(tiers.map(|(group, tier)| (vec![("group", group.to_string())], value(tier))))
    }

    /// One value for each peer that has one.
    fn each_peer<V: Display>(&self, value: fn(&PeerStatus) -> Option<V>) -> Samples {
        let peers = self.peers.iter();
        Samples::labelled(peers.filter_map(|(node, peer)| Some((vec![("peer", node.to_string())], value(peer)?))))
    }

    fn traffic(&self, value: fn(&TrafficNow) -> u64) -> Samples {
        Samples::optional(self.traffic.as_ref().map(value))
    }

    fn deliveries(&self) -> Samples {
        let figures = &self.subscriptions;
        let labels = |kind: &str, result: &str| vec![("type", kind.to_owned()), ("result", result.to_owned())];
        Samples::labelled([
            (labels("webhook", "delivered"), figures.webhooks_delivered),
            (labels("webhook", "failed"), figures.webhooks_failed),
            (labels("pull-wake", "delivered"), figures.wake_events_delivered),
            (labels("pull-wake", "failed"), figures.wake_events_failed),
        ])
    }

    fn failed_audits(&self) -> Samples {
        let Some(store) = &self.service.cold else {
            return Samples::optional(None::<u64>);
        };
        let groups = &self.service.groups;
        let led = groups.ids().filter(|group| groups.leading_term(*group).is_some());
        Samples::labelled(led.map(|group| {
            let audit = store.audit(group);
            let has_failed = audit.backup.is_some() || audit.objects.has_failed();
            (vec![("group", group.to_string())], u64::from(has_failed))
        }))
    }

    fn backed_up_entries(&self) -> Samples {
        let Some(store) = &self.service.cold else {
            return Samples::optional(None::<u64>);
        };
        let groups = self
            .service
            .groups
            .ids()
            .filter(|_| self.service.config.cold.has_backup());
        Samples::labelled(groups.filter_map(|group| {
            let report = store.report(group)?;
            Some((vec![("group", group.to_string())], report.recorded_entries))
        }))
    }
}

/// Entries count from 1 here: 0 is none.
fn one_past(entry: Option<EntryId>) -> u64 {
    entry.map_or(0, |entry| entry.index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../docs/reference/metrics.md"));
    }
}
