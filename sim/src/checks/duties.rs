//! What the leaders have to do in the object store, for [`stall_reporting`](crate::invariant::stall_reporting).

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;
use node::config::ColdBackend;
use node::objects::named;
use node::replication::Duty;

use crate::cluster::Cluster;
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
}

/// Checks that stalled duties are reported.
pub(super) fn check_duties(cluster: &Cluster) -> Result<(), Violation> {
    let samples = cluster
        .machines()
        .iter()
        .flat_map(|machine| sample_duties(cluster, machine))
        .collect();
    let is_undone = |seen: &Sample, work: &Work| match work {
        Work::BackUp(entry) => cluster.backup_gap(&BTreeMap::from([(seen.group, *entry)])).is_some(),
        Work::Delete(key) => cluster.cold_names().contains(key),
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

fn sample_duties(cluster: &Cluster, machine: &Machine) -> Vec<(Sample, Work)> {
    // Requests to another store are not counted, and a store is not used while it is being added node by node.
    let has_the_store = |machine: &Machine| {
        let state = machine.state();
        state.backend == Some(ColdBackend::S3) && state.other_store.is_none()
    };
    let is_shared = cluster
        .storage_nodes()
        .into_iter()
        .all(|id| has_the_store(cluster.machine(id)));
    let incarnation = machine.incarnation();
    let is_frozen = machine.state().frozen == Some(incarnation);
    let is_running = !is_frozen && !machine.state().is_stopping;
    // Vanished files are a matter for the next audit.
    let is_judged = is_shared && is_running && has_the_store(machine) && cluster.state().lifecycle.vanished.is_empty();
    let Some(node) = machine.node().filter(|_| is_judged) else {
        return Vec::new();
    };
    let (mut now, mut reports) = (Duration::ZERO, Vec::new());
    cluster.engine().as_host(machine.host, &mut || {
        now = Duration::from_nanos(Instant::now().as_nanos());
        reports = node::duty_reports(node.service());
    });
    let (config, groups, requests) = (&node.service().config, node.groups(), machine.store_access.requests());
    let mut samples = Vec::new();
    for group in groups.ids() {
        let Some(term) = groups.leading_term(group) else {
            continue;
        };
        let sample = |duty: Duty, accepted: u64| Sample {
            node: machine.id,
            group: group.0,
            duty,
            progress: (incarnation, term, accepted),
            now,
            period: duty.period(config),
            is_reported: reports
                .iter()
                .any(|it| it.duty == duty && it.group == Some(group) && it.overdue),
        };
        if let Some(applied) = groups.applied(group).filter(|_| config.cold.has_backup()) {
            samples.push((
                sample(Duty::Backup, requests.backup_changes),
                Work::BackUp(applied.index),
            ));
        }
        // A later leader begins the grace period of the object again.
        let mut denied = requests
            .denied_deletions
            .iter()
            .filter(|key| named(key).is_some_and(|(_, of, object)| of == group && object.term == term));
        if let Some(key) = denied.next() {
            samples.push((
                sample(Duty::Collection, requests.object_changes),
                Work::Delete(key.clone()),
            ));
        }
    }
    samples
}
