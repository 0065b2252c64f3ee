//! The work that is due on each node, for [`stall_reporting`](crate::invariant::stall_reporting).

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;
use node::Node;
use node::config::ColdBackend;
use node::ids::GroupId;
use node::objects::named;
use node::replication::Duty;
use node::stream::{StreamName, group_of};

use super::chunks::hot_chunks;
use crate::cluster::Cluster;
use crate::cluster::chunks::ChunkId;
use crate::cluster::machine::Machine;
use crate::invariant::Violation;
use crate::invariant::stall_reporting::Sample;

/// Work that is due.
#[derive(Debug, PartialEq)]
pub(super) enum Work {
    /// The backup must reach this entry.
    BackUp(u64),
    /// This object must be deleted.
    Delete(String),
    /// This chunk must leave the journal.
    Tier(ChunkId),
    /// The store must be listed in every period.
    Audit,
    /// The node must begin to report a duty that it has.
    Report,
}

/// Checks that stalled duties are reported.
pub(super) fn check_duties(cluster: &Cluster) -> Result<(), Violation> {
    let samples = Vec::from_iter(cluster.machines().iter().flat_map(|it| sample_duties(cluster, it)));
    let is_undone = |seen: &Sample, work: &Work| match work {
        Work::BackUp(entry) => cluster.backup_gap(&BTreeMap::from([(seen.group, *entry)])).is_some(),
        Work::Delete(key) => cluster.cold_names().contains(key),
        Work::Tier(chunk) => hot_chunks(cluster.machine(seen.node)).contains(chunk),
        Work::Audit | Work::Report => true,
    };
    // Taken out, because `is_undone` needs the state too.
    let mut stalls = std::mem::take(&mut cluster.checks().stalls);
    let reported = stalls.observe(samples, is_undone)?;
    let mut state = cluster.checks();
    state.stalls = stalls;
    state.reported_stalls += reported;
    Ok(())
}

/// How often a stalled duty was found to be reported.
#[must_use]
pub fn reported_stalls(cluster: &Cluster) -> u64 {
    cluster.checks().reported_stalls
}

/// Whether all storage nodes have the store of the cluster, and this one too. Requests to another store are not
/// counted, and a store is not used while it is being added node by node.
fn uses_shared_store(cluster: &Cluster, id: u32) -> bool {
    let has_the_store = |id| {
        let state = cluster.machine(id).state();
        state.backend == Some(ColdBackend::S3) && state.other_store.is_none()
    };
    // Vanished files are a matter for the next audit.
    cluster.storage_nodes().into_iter().chain([id]).all(has_the_store) && cluster.state().lifecycle.vanished.is_empty()
}

/// The duties of a node according to the manual, each with its group if it has one, and the term of that.
fn duties_of(node: &Node, uses_store: bool) -> Vec<(Duty, Option<GroupId>, u64)> {
    let (config, groups) = (&node.service().config, node.groups());
    let mut duties = vec![(Duty::Compaction, None, 0), (Duty::Joining, None, 0)];
    duties.extend((config.journal.scrub_rate > 0).then_some((Duty::Scrub, None, 0)));
    for group in groups.ids() {
        let Some(term) = groups.leading_term(group) else {
            continue;
        };
        if group == group_of(&StreamName::erasure(), groups.count()) {
            duties.push((Duty::Erasure, None, term));
        }
        if uses_store {
            duties.extend([Duty::Audit, Duty::Tiering, Duty::Collection].map(|duty| (duty, Some(group), term)));
            duties.extend(config.cold.has_backup().then_some((Duty::Backup, Some(group), term)));
        }
    }
    duties
}

/// The work of a duty in the object store, and how many requests for that duty have succeeded.
fn work_of(cluster: &Cluster, machine: &Machine, duty: Duty, group: GroupId, term: u64) -> Option<(Work, u64)> {
    let (denied, requests) = (machine.store_access.denied(), machine.store_access.requests());
    match duty {
        Duty::Backup => {
            let applied = machine.node()?.groups().applied(group)?;
            Some((Work::BackUp(applied.index), requests.backup_changes))
        }
        Duty::Collection => {
            // A later leader begins the grace period of the object again.
            let is_own = |key: &String| named(key).is_some_and(|(_, of, object)| of == group && object.term == term);
            let key = requests.denied_deletions.into_iter().find(is_own)?;
            Some((Work::Delete(key), requests.object_changes))
        }
        // Age is measured by the time of a group, which does not go back with its leader's clock.
        Duty::Tiering if denied.puts && cluster.has_right_clocks() => {
            let chunk = hot_chunks(machine).into_iter().find(|(of, ..)| *of == group.0)?;
            Some((Work::Tier(chunk), requests.object_uploads))
        }
        Duty::Audit if denied.lists => Some((Work::Audit, requests.listings)),
        _ => None,
    }
}

fn sample_duties(cluster: &Cluster, machine: &Machine) -> Vec<(Sample, Work)> {
    let incarnation = machine.incarnation();
    let is_frozen = machine.state().frozen == Some(incarnation);
    let is_running = !is_frozen && !machine.state().is_stopping;
    let serves = |node: &Node| is_running && node.status().membership.bootstrapped;
    let Some(node) = machine.node().filter(serves) else {
        return Vec::new();
    };
    let observe = || (Instant::now().as_nanos(), node::duty_reports(node.service()));
    let (now_ns, reports) = cluster.engine().run_as(machine.host, observe);
    let config = &node.service().config;
    let sample = |(duty, group, term): (Duty, Option<GroupId>, u64)| {
        let report = reports.iter().find(|it| it.duty == duty && it.group == group);
        // Until the first object, the duties in the store may wait for a member that is configured without one.
        let (work, accepted) = match report {
            None if group.is_none() || node.groups().has_objects() => (Work::Report, 0),
            _ => work_of(cluster, machine, duty, group?, term)?,
        };
        let cold = &config.cold;
        let period = match work {
            Work::Report => Duration::ZERO,
            // The chunk may be new, and a small amount of data is tiered later.
            Work::Tier(_) => cold.hot_age + (cold.hot_age / 2).max(cold.every * 12) + duty.period(config),
            _ => duty.period(config),
        };
        let sample = Sample {
            node: machine.id,
            group: group.map_or(0, |group| group.0),
            duty,
            progress: (incarnation, term, accepted),
            now: Duration::from_nanos(now_ns),
            period,
            is_reported: report.is_some_and(|it| it.overdue),
        };
        Some((sample, work))
    };
    let duties = duties_of(&node, uses_shared_store(cluster, machine.id));
    duties.into_iter().filter_map(sample).collect()
}
