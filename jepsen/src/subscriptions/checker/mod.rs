//! Properties of a subscription history: one per file.

mod ack_coverage;
mod drain;
mod exclusion;
mod fencing;
mod generations;
#[cfg(test)]
mod history_builder;
mod jobs;
mod link_start;
mod links;
mod maxima;
mod order;
mod rejections;
mod seeks;
mod single_delivery;
mod subjects;
mod wake_delivery;

pub use self::rejections::{EarlyEnd, early_lease_ends};
use super::history::History;
use crate::verdict::{CheckResult, Verdict};

/// A property of subscription histories.
#[derive(Clone, Copy, Debug)]
pub struct Property {
    /// The name in reports.
    pub name: &'static str,
    /// The checker. It returns the description of a violation.
    pub check: fn(&History) -> Result<(), String>,
}

impl Property {
    const fn new(name: &'static str, check: fn(&History) -> Result<(), String>) -> Self {
        Self { name, check }
    }
}

/// All properties. Lost work comes last, because it is often a consequence of another violation.
pub const PROPERTIES: [Property; 16] = [
    Property::new("generations-grow", generations::check),
    Property::new("stale-workers-are-fenced", fencing::check),
    Property::new("no-stream-has-two-leases", exclusion::check),
    Property::new("leases-are-delivered-once", single_delivery::check),
    Property::new("only-own-failures-count", jobs::check_attempts),
    Property::new("pausing-and-parking-stop-wakes", jobs::check_stops),
    Property::new("acks-cover-only-delivered-bytes", ack_coverage::check),
    Property::new("streams-are-handed-out-in-order", order::check),
    Property::new("links-start-at-the-tail", link_start::check),
    Property::new("subscription-rejections-have-a-reason", rejections::check),
    Property::new("cursors-follow-seeks", seeks::check),
    Property::new("failing-streams-delay-no-other", drain::check_isolation),
    Property::new("subscriptions-drain", drain::check),
    Property::new("no-wake-is-lost", wake_delivery::check),
    Property::new("jobs-and-closes-complete", jobs::check_completion),
    Property::new("hanging-jobs-are-parked", jobs::check_hangs),
];

/// Checks all [`PROPERTIES`] of the history of a finished run.
#[must_use]
pub fn check(history: &History) -> Vec<CheckResult> {
    let result = |property: &Property| CheckResult {
        property: property.name.into(),
        verdict: match (property.check)(history) {
            Ok(()) => Verdict::Holds,
            Err(because) => Verdict::violated(property.name, because, []),
        },
    };
    PROPERTIES.iter().map(result).collect()
}

/// Whether the final reads show that every record is acknowledged.
pub(super) fn is_drained(history: &History) -> bool {
    wake_delivery::check_final_state(history).is_ok()
}

/// Whether the job queue has no work left, or does not exist.
pub(super) fn are_jobs_finished(history: &History) -> bool {
    jobs::check_completion(history).is_ok()
}
