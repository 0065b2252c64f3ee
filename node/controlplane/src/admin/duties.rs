//! The duties of this node: which it is responsible for, and their reports, metrics and log events.
//!
//! Responsibility follows from the configuration and from leadership alone, so a duty is overdue even if its worker has never run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use crate::admin_api::DutyReport;
use net::rt::Instant;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_model::stream::{StreamName, group_of};
use node_raftstore::replication::Duty;

use super::exposition::{self, Metric, Samples, metric_table};

/// How often the responsibilities are updated.
const INTERVAL: Duration = Duration::from_secs(1);

const METRICS: &[Metric<Vec<DutyReport>>] = metric_table! {
    Gauge "holdfast_duty_overdue" "1 if a duty of this node has made no progress within its period, or has found damage."
        |duties| each(duties, |duty| Some(u8::from(duty.overdue)));
    Gauge "holdfast_duty_stalled_seconds" "Time since the duty last made progress, or found nothing to do."
        |duties| each(duties, |duty| Some(duty.stalled_ms as f64 / 1e3));
    Gauge "holdfast_duty_period_seconds" "The longest time without progress that is not reported."
        |duties| each(duties, |duty| Some(duty.period_ms as f64 / 1e3));
    Gauge "holdfast_duty_last_success_age_seconds" "Time since the duty last did work; absent before the first."
        |duties| each(duties, |duty| Some(duty.last_success_age_ms? as f64 / 1e3));
    Gauge "holdfast_duty_backlog" "Work that is due, in the unit of the duty." |duties| each(duties, |duty| Some(duty.backlog));
    Gauge "holdfast_duty_blocked" "1 if the last attempt of the duty made no progress."
        |duties| each(duties, |duty| Some(u8::from(duty.blocker.is_some())));
    Gauge "holdfast_erasure_overdue" "1 if an erasure makes no progress; only on the node that coordinates erasures." |duties| {
        let erasure = duties.iter().find(|duty| duty.duty == Duty::Erasure);
        Samples::optional(erasure.map(|duty| u8::from(duty.overdue)))
    };
};

/// The duties that this node is responsible for.
pub fn reports(service: &Service) -> Vec<DutyReport> {
    let (node, now) = (service.config.server.node_id, Instant::now());
    let states = service.groups.duties().states(now).into_iter();
    states.map(|state| DutyReport::new(node, state, now)).collect()
}

/// Adds the metrics of the duties to a page.
pub(super) fn write_metrics(service: &Service, page: &mut String) {
    exposition::write(page, METRICS, &reports(service));
}

/// One value for each duty that has one.
fn each<V: Display>(duties: &[DutyReport], value: fn(&DutyReport) -> Option<V>) -> Samples {
    Samples::labelled(duties.iter().filter_map(|duty| {
        let mut labels = vec![("duty", duty.duty.to_string())];
        labels.extend(duty.group.map(|group| ("group", group.to_string())));
        Some((labels, value(duty)?))
    }))
}

/// Keeps the responsibilities up to date, and logs the duties that become overdue or recover, until it is dropped.
pub(super) async fn watch(service: &Service) {
    let duties = service.groups.duties();
    let mut logged = BTreeSet::new();
    loop {
        let periods = responsibilities(service);
        duties.assign(Instant::now(), &periods);
        logged.retain(|key| periods.contains_key(key));
        for state in duties.states(Instant::now()) {
            let (key, duty, group) = ((state.duty, state.group), state.duty, state.group.map(|group| group.0));
            if state.is_overdue && logged.insert(key) {
                let because = state.defects.first().or(state.blocker.as_ref().map(|(cause, _)| cause));
                tracing::warn!(event = "duty_overdue", %duty, group, because, "background work is overdue");
            } else if !state.is_overdue && logged.remove(&key) {
                tracing::info!(event = "duty_recovered", %duty, group, "background work is no longer overdue");
            }
        }
        service.groups.ticks().wait(INTERVAL).await;
    }
}

/// The duties that this node must perform now, with their periods.
fn responsibilities(service: &Service) -> BTreeMap<(Duty, Option<GroupId>), Duration> {
    let (config, groups) = (&service.config, &service.groups);
    let led: Vec<GroupId> = groups
        .ids()
        .filter(|group| groups.leading_term(*group).is_some())
        .collect();
    // While an object store is being added node by node, its duties wait by design, and the status has a warning.
    let awaits_members = || {
        let reachable = service.leaders.reachable();
        let member = service
            .membership
            .member_without_store(&reachable, groups.has_objects());
        member.is_some() && !groups.has_objects()
    };
    let has_store = service.cold.is_some() && !led.is_empty() && !awaits_members();
    let mut periods = BTreeMap::new();
    for duty in Duty::ALL {
        let is_enabled = match duty {
            Duty::Backup => has_store && config.cold.has_backup(),
            Duty::Audit | Duty::Tiering | Duty::Collection => has_store,
            Duty::Compaction | Duty::Joining => true,
            Duty::Scrub => config.journal.scrub_rate > 0,
            Duty::Erasure => led.contains(&group_of(&StreamName::erasure(), groups.count())),
        };
        if is_enabled && duty.is_per_group() {
            periods.extend(led.iter().map(|group| ((duty, Some(*group)), duty.period(config))));
        } else if is_enabled {
            periods.insert((duty, None), duty.period(config));
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../docs/reference/metrics.md"));
    }
}
