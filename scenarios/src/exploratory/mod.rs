//! The scenarios by name. Every seed samples the faults anew; for the swarm, it samples everything.

use net::rng::RngSource;

use self::variations::varied;
pub use crate::names::BESIDE_ROCKS;
use crate::scenario::Scenario;

mod access_control;
mod asymmetric_partition;
#[cfg(feature = "rocks")]
mod beside_rocks;
mod bucket_deletion_race;
mod clock_chaos;
mod close_append_race;
mod combined_faults;
mod degraded_operation;
mod disk_rollback;
mod disks;
mod elections;
mod erasure;
mod expiry;
mod extended_reads;
mod extremes;
mod forks_under_partitions;
mod job_attempts;
mod leader_churn;
mod lifecycle;
mod load_balancer;
mod lock_interleaving;
mod members;
mod minority_partition;
mod misconfiguration;
mod no_faults;
#[cfg(feature = "sdk")]
mod over_sdk;
mod overload;
mod placement;
mod power_loss;
mod request_costs;
mod retention;
mod rolling_restart;
mod rolling_upgrade;
mod slow_network;
mod snapshot_catch_up;
mod snapshot_trim_race;
mod steady_state;
mod stream_endings;
mod stream_options;
mod subscriptions;
mod swarm;
mod tailing;
mod tiering;
mod unauthorized_requests;
mod unreliable_network;
mod variations;

/// The end of the names of scenarios in which nodes use the AWS SDK. They need the feature `sdk`.
pub const OVER_SDK: &str = "-sdk";

/// The scenario that costs as much as dozens of others. One seed of it is a test; whatever runs all scenarios omits it.
pub const LONG: &str = "one-to-thirty";

/// A scenario in the list.
#[derive(Clone, Copy)]
pub struct Entry {
    /// Its name. Corpus files refer to it, so a renamed scenario needs a row in [`SCENARIO_NAMES`](crate::names::SCENARIO_NAMES).
    pub name: &'static str,
    /// What it tests, in one sentence.
    pub about: &'static str,
    /// Builds it with the random numbers of a seed.
    pub scenario: fn(&RngSource) -> Scenario,
    /// Its name with RocksDB beside the index of each node, see [`BESIDE_ROCKS`].
    pub beside_rocks: &'static str,
}

/// Defines the list of scenarios: the name, how it is built, and what it tests.
macro_rules! scenarios {
    ($($(#[$feature:meta])? $name:literal = $scenario:expr, $about:literal;)*) => {
        /// All of them.
        pub const ALL: &[Entry] = &[$(
            $(#[$feature])?
            Entry {
                name: $name,
                about: $about,
                scenario: $scenario,
                beside_rocks: concat!($name, "-rocks"),
            },
        )*];
    };
}

scenarios! {
    "lock-interleaving" = lock_interleaving::lock_interleaving,
        "tasks are suspended at lock acquisitions, to expose races between them";
    "no-faults" = |_| no_faults::no_faults(), "ten kinds of clients, without faults";
    "request-costs" = request_costs::request_costs, "the latency, messages, syncs and bytes of each kind of request, in an idle cluster";
    "leader-churn" = |_| leader_churn::leader_churn(), "leaders change while clients write and read";
    "power-loss-one" = |_| power_loss::power_loss_one(),
        "single machines lose power and their unsynced data";
    "power-loss-all" = |_| power_loss::power_loss_all(), "all machines lose power at once";
    "minority-partition" = |_| minority_partition::minority_partition(), "a partition with clients on both sides";
    "asymmetric-partition" = |_| asymmetric_partition::asymmetric_partition(),
        "one node can receive but not send, or the reverse";
    "unreliable-network" = |_| unreliable_network::unreliable_network(),
        "slow links, lost responses, connection resets and suspended processes";
    "slow-network" = slow_network::slow_network,
        "a replica catches up over a link that all groups share, and nodes restart while name lookups are slow";
    "slow-disk" = |_| disks::slow_disk(), "slow disks and indexes";
    "failing-disk" = |_| disks::failing_disk(), "failed syncs, full disks and bit flips on reads";
    "full-disks" = |_| disks::full_disks(), "disks fill up during writes, and space is freed again";
    "disk-corruption" = |_| disks::disk_corruption(),
        "bit rot, misdirected writes, lost disks and IOPS limits; a majority of the disks stays intact";
    "corrupt-records" = |_| disks::corrupt_records(),
        "different records are corrupted on all nodes, and repaired from the other replicas";
    "index-corruption" = |_| degraded_operation::index_corruption(),
        "a row in the index of a running node becomes unreadable, and the node is rebuilt from its peers";
    "partial-replay" = disks::partial_replay,
        "nodes restart with a lagging index, and replay only the end of a journal that may have corrupt records";
    "majority-disk-corruption" = |_| disks::majority_disk_corruption(),
        "a majority of the disks is corrupted: the loss must be reported, and no stream appear truncated";
    "rolling-restart" = |_| rolling_restart::rolling_restart(), "nodes are restarted one at a time under load";
    "rolling-upgrade" = rolling_upgrade::rolling_upgrade,
        "a cluster with log format 1 or 4 to 7 is upgraded one node at a time, running mixed versions";
    "snapshot-catch-up" = snapshot_catch_up::snapshot_catch_up, "a follower falls behind the purged log, and needs a Raft snapshot";
    "clock-chaos" = |_| clock_chaos::clock_chaos(), "clock skew, drift and jumps";
    "expiry-with-bounded-skew" = |_| expiry::expiry_with_bounded_skew(),
        "stream expiry during leader changes, with bounded clock skew";
    "expiry-under-clock-chaos" = |_| expiry::expiry_under_clock_chaos(),
        "stream expiry with unbounded clock skew; no expired stream may reappear";
    "retention" = |_| retention::retention_policies(),
        "retention by size and age during leader changes, with bounded clock skew";
    "journal-compaction" = |rng| varied(retention::journal_compaction(rng), rng),
        "journal compaction during power losses and Raft snapshot transfers";
    "joining" = retention::joining,
        "short appends are joined during trims, tiering, corruption and power losses";
    "erasure" = erasure::erasure, "deleted data is erased during power losses, leader changes and moves of replicas";
    "election-power-loss" = |_| elections::election_power_loss(), "power loss during an election";
    "restart-within-a-lease" = |_| elections::restart_within_a_lease(),
        "followers restart while an isolated leader holds a read lease";
    "deposed-leader" = |_| elections::deposed_leader(), "power loss just after a deposed leader has rejoined";
    "combined-faults" = combined_faults::combined_faults, "two or three simultaneous faults on one node, such as a slow link and a suspended process";
    "overload" = |_| overload::overload(),
        "readers, request bodies and connections exceed the limits of the nodes";
    "greedy-tenant" = |_| overload::greedy_tenant(), "one tenant exhausts the budgets of a node, and another must be served";
    "unauthorized-requests" = |_| unauthorized_requests::unauthorized_requests(),
        "requests with a missing or insufficient token";
    "access-control" = |_| access_control::access_control(),
        "tenants with restricted, expiring and revoked tokens and full quotas, while leaders change";
    "token-revocation" = |_| access_control::token_revocation(),
        "static tokens are revoked while nodes are down, cut off or replaced";
    "bucket-deletion-race" = |_| bucket_deletion_race::bucket_deletion_race(), "buckets are deleted while clients create streams in them";
    "snapshot-trim-race" = snapshot_trim_race::snapshot_trim_race,
        "stream snapshots are published, read and replaced while streams are appended to, trimmed and recreated";
    "close-append-race" = |_| close_append_race::close_append_race(),
        "streams are closed while clients append and wait at the tail";
    "tailing-readers" = |_| tailing::tailing_readers(), "live readers, while leaders change and nodes fail";
    "idle-stream-tailing" = |_| tailing::idle_stream_tailing(), "live readers of mostly idle streams must receive every append";
    "tailing-across-raft-snapshot" = |_| tailing::tailing_across_raft_snapshot(),
        "live readers on a follower must receive appends that arrive in a Raft snapshot";
    "recreation-while-tailing" = |_| tailing::recreation_while_tailing(),
        "streams are deleted and recreated while readers wait at their tails";
    "stream-endings" = stream_endings::stream_endings,
        "idle streams close themselves, and nodes repeat creates and closes, across failovers and outages";
    "extended-reads" = |rng| varied(extended_reads::extended_reads(rng), rng),
        "paging, commit times, resumption and /v1/follow, across tiering, Raft snapshots, restores and forced recoveries";
    "subscriptions" = |rng| varied(subscriptions::subscriptions(rng), rng),
        "webhook and pull-wake subscriptions with failing workers, across failovers, membership changes, restores and forced recoveries";
    "job-attempts" = job_attempts::job_attempts,
        "which failures of a job count: failovers, receiver outages, lost claims, time limits and hangs";
    "tiering" = |rng| varied(tiering::tiering(rng), rng),
        "tiering to an object store that is slow, unavailable or corrupt, while leaders change";
    "stale-leader-upload" = tiering::stale_leader_upload,
        "a leader is suspended during an upload until its successor has uploaded the same data";
    "cluster-restore" = tiering::cluster_restore,
        "all nodes and disks are lost, and the cluster is restored from the object store";
    "backup-retention" = tiering::backup_retention,
        "copies of the backup are restored to random times, while leaders change and machines lose power";
    "point-in-time-restore" = tiering::point_in_time_restore,
        "the cluster is stopped, restored to a wrong time, and restored again";
    "concurrent-restores" = tiering::concurrent_restores,
        "two operators restore a lost cluster concurrently; one must be rejected";
    "cluster-loss-under-load" = |rng| varied(tiering::cluster_loss_under_load(rng), rng),
        "all nodes are lost under load, and the cluster is restored to an earlier state";
    #[cfg(feature = "sdk")]
    "tiering-sdk" = |rng| over_sdk::over_sdk("tiering-sdk", tiering::tiering(rng)),
        "tiering with the AWS SDK and a simulated S3";
    #[cfg(feature = "sdk")]
    "cluster-restore-sdk" = |rng| over_sdk::over_sdk("cluster-restore-sdk", tiering::cluster_restore(rng)),
        "cluster-restore with the AWS SDK and a simulated S3";
    #[cfg(feature = "sdk")]
    "cluster-loss-under-load-sdk" = |rng| over_sdk::over_sdk("cluster-loss-under-load-sdk", tiering::cluster_loss_under_load(rng)),
        "cluster-loss-under-load with the AWS SDK and a simulated S3";
    "stream-options" = stream_options::stream_options,
        "streams with random options, checked against the single-client model";
    "long-term-expiry" = |_| stream_options::long_term_expiry(), "all clocks advance by minutes, days and years, so that long TTLs expire";
    "steady-state" = |_| steady_state::steady_state(),
        "one minute of moderate load with occasional faults; the default of `bench`";
    "swarm" = swarm::swarm, "nodes, groups, clients, faults and settings, all sampled from the seed";
    "swarm-spread" = swarm::swarm_spread, "the swarm, with more nodes than replicas in every seed";
    "edge-nodes" = |rng| varied(placement::edge_nodes(rng), rng), "all kinds of clients use nodes without replicas, while leaders change and nodes fail";
    "edge-tailing" = |_| placement::edge_tailing(), "live readers of mostly idle streams on edge nodes must receive every append";
    "replicas-move" = placement::replicas_move,
        "replicas are moved, nodes added and the number of voters changed under load, while nodes fail and rosters are stale";
    "zone-loss" = |_| placement::zone_loss(), "one of three zones loses power; the others must serve after an election";
    "self-repair" = placement::self_repair, "a node stays down until its replicas are rebuilt elsewhere, and then returns";
    "learner" = |_| placement::learner(), "a learner never votes, and the cluster is recovered from it after the loss of all voters";
    "spread-recovery" = placement::spread_recovery,
        "a cluster with spread groups is recovered from several directories and its backup, or restored, and grows again";
    "one-to-thirty" = |_| placement::one_to_thirty(), "a cluster grows from 3 to 30 nodes under load, and shrinks again";
    "forks-under-partitions" = |_| forks_under_partitions::forks_under_partitions(),
        "streams and forks are forked while leaders are partitioned and nodes crash";
    "membership-churn" = |_| members::membership_churn(),
        "lost disks are replaced, and nodes leave and rejoin, while leaders change";
    "admin-operations" = |_| members::admin_operations(),
        "nodes are drained, restarted, moved and replaced, and operations cancelled, while machines fail";
    "admin-guards" = members::admin_guards,
        "invalid admin requests, paused operations, older copies of data directories, and the removal of a lost node";
    "few-large-entries" = |_| members::few_large_entries(),
        "a lost disk is replaced over a slow network while a few log entries hold all data";
    "lifecycle" = |rng| varied(lifecycle::lifecycle(rng), rng),
        "a single node with tiered data is scaled out and in, restored and recovered, with crashes, corruption and operator mistakes";
    "disk-rollback" = disk_rollback::disk_rollback,
        "a node restarts from an older copy of its disk: the loss must be reported, and only one history served";
    "degraded-operation" = degraded_operation::degraded_operation,
        "a leader's disk stalls, a majority is down, a quarantine is denied, and the journal of a stopped node is inspected";
    "misconfiguration" = misconfiguration::misconfiguration,
        "Raft timeouts and object stores differ between nodes; empty and stale nodes must not create a second history";
    "backup-loss" = misconfiguration::backup_loss,
        "objects vanish from the store, a supervisor restarts empty nodes, and a restored copy meets its original";
    "corrupt-recovery" = |_| misconfiguration::corrupt_recovery(),
        "a forced recovery, in some seeds from two directories with different corrupt records";
    "redeployment" = |_| misconfiguration::redeployment(),
        "a renamed bootstrap node starts behind the Service of the cluster, and a node loses its access rules";
    "impeded-joins" = |_| misconfiguration::impeded_joins(),
        "nodes join while all disks are below their reserve, and after another has failed while it joined";
    "impaired-leader" = degraded_operation::impaired_leader,
        "a leader with a slow disk or without the object store hands over, unless all nodes share the fault";
    "load-balancer" = load_balancer::load_balancer,
        "a load balancer routes by /readyz/serving while nodes and links fail, and an evictor obeys a disruption budget";
    "tiering-thresholds" = |_| degraded_operation::tiering_thresholds(),
        "data is tiered once it exceeds the limit on its age, its stream or its group, and not before";
}

/// The command that has a scenario.
#[must_use]
pub fn command(name: &str) -> &'static str {
    if name.ends_with(OVER_SDK) {
        "cargo sim-sdk"
    } else if name.ends_with(BESIDE_ROCKS) {
        "cargo sim-rocks"
    } else {
        "cargo sim"
    }
}

/// A scenario by its current or original name, with the random numbers of this seed.
#[must_use]
pub fn by_name(name: &str, seed: u64) -> Option<Scenario> {
    let name = crate::names::current_scenario(name);
    let rng = RngSource::from_seed(seed).fork("scenario");
    #[cfg(feature = "rocks")]
    if let Some(entry) = ALL.iter().find(|entry| entry.beside_rocks == name) {
        return Some(beside_rocks::beside_rocks(entry.beside_rocks, (entry.scenario)(&rng)));
    }
    let entry = ALL.iter().find(|entry| entry.name == name)?;
    Some((entry.scenario)(&rng))
}

#[cfg(test)]
mod tests {
    use jepsen::checker::availability_after_recovery::GRACE_NS;

    use super::*;

    #[test]
    fn every_recovery_phase_is_long_enough_to_check_that_clients_are_answered() {
        for entry in ALL {
            for seed in 0..5 {
                let lasts = by_name(entry.name, seed).map(|scenario| scenario.recovery_phase.as_nanos());
                assert!(
                    lasts > Some(GRACE_NS.into()),
                    "{} seed {seed}: {lasts:?} ns",
                    entry.name
                );
            }
        }
    }

    #[test]
    fn every_scenario_has_the_name_it_is_listed_by() {
        for entry in ALL {
            assert_eq!(by_name(entry.name, 1).map(|scenario| scenario.name), Some(entry.name));
        }
    }
}
