//! The scenarios by name. Each pins some rows of the [table], and the seed draws the rest.

use net::rng::RngSource;

use crate::scenario::Scenario;
use crate::table;

/// The end of the name of any scenario in which RocksDB runs beside the index of each node. It needs the feature
/// `rocks`.
pub const BESIDE_ROCKS: &str = "-rocks";

/// The end of the names of scenarios in which nodes use the AWS SDK. They need the feature `sdk`.
pub const OVER_SDK: &str = "-sdk";

/// The scenario that costs as much as dozens of others. One seed of it is a test; whatever runs all scenarios omits it.
pub const LONG: &str = "one-to-thirty";

/// A scenario in the list.
#[derive(Clone, Copy)]
pub struct Entry {
    /// Its name. Corpus files refer to it.
    pub name: &'static str,
    /// What it tests, in one sentence.
    pub about: &'static str,
    /// Its name with RocksDB beside the index of each node, see [`BESIDE_ROCKS`].
    pub beside_rocks: &'static str,
}

/// Defines the list of scenarios: the name, and what it tests. What it pins is in `table/scenarios.toml`.
macro_rules! scenarios {
    ($($(#[$feature:meta])? $name:literal: $about:literal;)*) => {
        /// All of them.
        pub const ALL: &[Entry] = &[$(
            $(#[$feature])?
            Entry {
                name: $name,
                about: $about,
                beside_rocks: concat!($name, "-rocks"),
            },
        )*];
    };
}

scenarios! {
    "lock-interleaving": "tasks are suspended at lock acquisitions, to expose races between them";
    "no-faults": "ten kinds of clients, without faults";
    "request-costs": "the latency, messages, syncs and bytes of each kind of request, in an idle cluster";
    "leader-churn": "leaders change while clients write and read";
    "power-loss-one": "single machines lose power and their unsynced data";
    "power-loss-all": "all machines lose power at once";
    "minority-partition": "a partition with clients on both sides";
    "asymmetric-partition": "one node can receive but not send, or the reverse";
    "unreliable-network": "slow links, lost responses, connection resets and suspended processes";
    "slow-network": "a replica catches up over a link that all groups share, and nodes restart while name lookups are slow";
    "slow-disk": "slow disks and indexes";
    "failing-disk": "failed syncs, full disks and bit flips on reads";
    "full-disks": "disks fill up during writes, and space is freed again";
    "disk-corruption": "bit rot, misdirected writes, lost disks and IOPS limits; a majority of the disks stays intact";
    "corrupt-records": "different records are corrupted on all nodes, and repaired from the other replicas";
    "index-corruption": "rows in the indexes of one or two running nodes become unreadable, and the indexes are replaced";
    "index-loss": "all nodes lose their indexes, and rebuild them from the backup";
    "damaged-copies": "corrupted copies of nodes are salvaged, and damaged copies of the backup verified";
    "bad-sectors": "a page of a journal cannot be read, and is repaired from other replicas";
    "partial-replay": "nodes restart with a lagging index, and replay only the end of a journal that may have corrupt records";
    "majority-disk-corruption": "a majority of the disks is corrupted: the loss must be reported, and no stream appear truncated";
    "rolling-restart": "nodes are restarted one at a time under load";
    "rolling-upgrade": "a cluster with an earlier log format is upgraded one node at a time, running mixed versions";
    "snapshot-catch-up": "a follower falls behind the purged log, and needs a Raft snapshot";
    "snapshot-receiver-restarts": "a follower restarts between two pieces of a Raft snapshot";
    "clock-chaos": "clock skew, drift and jumps";
    "expiry-with-bounded-skew": "stream expiry during leader changes, with bounded clock skew";
    "expiry-under-clock-chaos": "stream expiry with unbounded clock skew; no expired stream may reappear";
    "retention": "retention by size and age during leader changes, with bounded clock skew";
    "journal-compaction": "journal compaction during power losses and Raft snapshot transfers";
    "joining": "short appends are joined during trims, tiering, corruption and power losses";
    "erasure": "deleted data is erased during power losses, leader changes and moves of replicas";
    "election-power-loss": "power loss during an election";
    "restart-within-a-lease": "followers restart while an isolated leader holds a read lease";
    "deposed-leader": "power loss just after a deposed leader has rejoined";
    "combined-faults": "two or three simultaneous faults on one node, such as a slow link and a suspended process";
    "overload": "readers, request bodies and connections exceed the limits of the nodes";
    "greedy-tenant": "one tenant exhausts the budgets of a node, and another must be served";
    "unauthorized-requests": "requests with a missing or insufficient token";
    "access-control": "tenants with restricted, expiring and revoked tokens and full quotas, while leaders change";
    "token-revocation": "static tokens are revoked while nodes are down, cut off or replaced";
    "bucket-deletion-race": "buckets are deleted while clients create streams in them";
    "snapshot-trim-race": "stream snapshots are published, read and replaced while streams are appended to, trimmed and recreated";
    "close-append-race": "streams are closed while clients append and wait at the tail";
    "tailing-readers": "live readers, while leaders change and nodes fail";
    "idle-stream-tailing": "live readers of mostly idle streams must receive every append";
    "tailing-across-raft-snapshot": "live readers on a follower must receive appends that arrive in a Raft snapshot";
    "recreation-while-tailing": "streams are deleted and recreated while readers wait at their tails";
    "stream-endings": "idle streams close themselves, and nodes repeat creates and closes, across failovers and outages";
    "extended-reads": "paging, commit times, resumption and /v1/follow, across tiering, Raft snapshots, restores and forced recoveries";
    "subscriptions":
        "webhook and pull-wake subscriptions with failing workers, across failovers, membership changes, restores and forced recoveries";
    "job-attempts": "which failures of a job count: failovers, receiver outages, lost claims, time limits and hangs";
    "tiering": "tiering to an object store that is slow, unavailable or corrupt, while leaders change";
    "stale-leader-upload": "a leader is suspended during an upload until its successor has uploaded the same data";
    "cluster-restore": "all nodes and disks are lost, and the cluster is restored from the object store";
    "backup-retention": "copies of the backup are restored to random times, while leaders change and machines lose power";
    "backup-gaps": "the log is purged while the object store is unreachable, and the times around the gaps are restored";
    "backup-during-moves": "replicas and leaders move, which must leave no gap in the restorable period";
    "point-in-time-restore": "the cluster is stopped, restored to a wrong time, and restored again";
    "transfers": "streams are copied, mirrored, exported, imported and undeleted beside writers and a worker";
    "concurrent-restores": "two operators restore a lost cluster concurrently; one must be rejected";
    "cluster-loss-under-load": "all nodes are lost under load, and the cluster is restored to an earlier state";
    #[cfg(feature = "sdk")]
    "tiering-sdk": "tiering with the AWS SDK and a simulated S3";
    #[cfg(feature = "sdk")]
    "cluster-restore-sdk": "cluster-restore with the AWS SDK and a simulated S3";
    #[cfg(feature = "sdk")]
    "cluster-loss-under-load-sdk": "cluster-loss-under-load with the AWS SDK and a simulated S3";
    "stream-options": "streams with random options, checked against the single-client model";
    "long-term-expiry": "all clocks advance by minutes, days and years, so that long TTLs expire";
    "steady-state": "one minute of moderate load with occasional faults; the default of `bench`";
    "swarm": "actors, faults, procedures and settings, all drawn from the seed";
    "swarm-spread": "the swarm, with more nodes than replicas in every seed";
    "edge-nodes": "all kinds of clients use nodes without replicas, while leaders change and nodes fail";
    "edge-tailing": "live readers of mostly idle streams on edge nodes must receive every append";
    "replicas-move": "replicas are moved, nodes added and the number of voters changed under load, while nodes fail and rosters are stale";
    "zone-loss": "one of three zones loses power; the others must serve after an election";
    "self-repair": "a node stays down until its replicas are rebuilt elsewhere, and then returns";
    "learner": "a learner never votes, and the cluster is recovered from it after the loss of all voters";
    "spread-recovery": "a cluster with spread groups is recovered from several directories and its backup, or restored, and grows again";
    "one-to-thirty": "a cluster grows from 3 to 30 nodes under load, and shrinks again";
    "forks-under-partitions": "streams and forks are forked while leaders are partitioned and nodes crash";
    "membership-churn": "lost disks are replaced, and nodes leave and rejoin, while leaders change";
    "truncated-journal": "a journal loses its end; the node must not start with it, and is rebuilt from its peers";
    "admin-operations": "nodes are drained, restarted, moved and replaced, and operations cancelled, while machines fail";
    "admin-guards": "invalid admin requests, paused operations, older copies of data directories, and the removal of a lost node";
    "few-large-entries": "a lost disk is replaced over a slow network while a few log entries hold all data";
    "lifecycle":
        "a single node with tiered data is scaled out and in, restored and recovered, with crashes, corruption and operator mistakes";
    "disk-rollback": "a node restarts from an older copy of its disk: the loss must be reported, and only one history served";
    "degraded-operation":
        "a leader's disk stalls, a majority is down, a quarantine is denied, and the journal of a stopped node is inspected";
    "misconfiguration": "Raft timeouts and object stores differ between nodes; empty and stale nodes must not create a second history";
    "backup-loss": "objects vanish from the store, a supervisor restarts empty nodes, and a restored copy meets its original";
    "cold-corruption": "a bit flips in the local object store or the S3 bucket, and the status names the stream until it is repaired";
    "shared-bucket": "a second single node starts beside a running one, but the replacement of a lost one waits for its restore";
    "damaged-recovery": "a recovery rebuilds a directory whose journal is truncated, and keeps the old one";
    "corrupt-recovery": "a forced recovery, in some seeds from two directories with different corrupt records";
    "redeployment": "a renamed bootstrap node starts behind the Service of the cluster, and a node loses its access rules";
    "cut-off-readers": "a node with live readers loses its peers";
    "needless-recovery": "a cluster that has lost nothing is recovered, also from a flaky disk, and a member loses a small file";
    "copied-directory": "copies of the directory of a single node are started beside it, and in its place";
    "lost-rules": "protected data comes back on a node without access rules, by a restart, a join or a restore";
    "impeded-joins": "nodes join while all disks are below their reserve, and after another has failed while it joined";
    "impaired-leader": "a leader with a slow disk or without the object store hands over, unless all nodes share the fault";
    "stalled-duties": "the object store denies uploads, listings or deletions, and the duties that stall are reported within their period";
    "load-balancer": "a load balancer routes by /readyz/serving while nodes and links fail, and an evictor obeys a disruption budget";
    "tiering-thresholds": "data is tiered once it exceeds the limit on its age, its stream or its group, and not before";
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

/// A scenario by its name, with the random numbers of this seed.
#[must_use]
pub fn by_name(name: &str, seed: u64) -> Option<Scenario> {
    let rng = RngSource::from_seed(seed).fork("scenario");
    #[cfg(feature = "rocks")]
    if let Some(entry) = ALL.iter().find(|entry| entry.beside_rocks == name) {
        let mut scenario = table::build(entry.name, &rng);
        scenario.name = entry.beside_rocks;
        scenario.shape.index = sim::cluster::IndexLevel::ComparedWithRocksDb;
        return Some(scenario);
    }
    let entry = ALL.iter().find(|entry| entry.name == name)?;
    Some(table::build(entry.name, &rng))
}

#[cfg(test)]
mod tests {
    use jepsen::checker::availability_after_recovery::GRACE_NS;

    use super::*;

    #[test]
    fn every_recovery_phase_is_long_enough_to_check_that_clients_are_answered() {
        for entry in ALL {
            for seed in 0..5 {
                let (name, scenario) = (entry.name, by_name(entry.name, seed).expect("it is in the list"));
                assert!(scenario.recovery_phase.as_nanos() > GRACE_NS.into(), "{name} {seed}");
            }
        }
    }
}
