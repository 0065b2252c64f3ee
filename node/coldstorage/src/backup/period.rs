//! The length of the restorable period. Any member can extend it, but only all members together can shorten it: a
//! shorter period deletes history for good, and one node's configuration may be a mistake.

use std::time::Duration;

use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_policy::config::{BACKUP_RETENTION_MAX, shared_duration};

/// A member's `cold.backup_retention`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setting {
    /// The member has not connected since this node started.
    Unknown,
    Omitted,
    Set(Duration),
}

/// The length of a period that 0.4.0 began, until the settings tell it.
pub(super) const UNDECIDED: Duration = BACKUP_RETENTION_MAX;

/// The length of a new period if no member sets one.
const DEFAULT: Duration = Duration::from_hours(7 * 24);

/// The length that follows from the stored one and the members' settings. `None` stands for a period whose length is
/// unknown, because 0.4.0 stored none.
pub(super) fn length(service: &Service, stored: Option<Duration>) -> Option<Duration> {
    let declared = service.membership.declared("cold.backup_retention");
    // An omitted setting is declared as 0s too.
    let is_zero_explicit = service.membership.declared("cold.backup_retention.is_set").len() == declared.len();
    let settings = declared
        .iter()
        .map(|value| match value.as_deref().map(shared_duration) {
            None => Setting::Unknown,
            Some(Some(length)) if is_zero_explicit || !length.is_zero() => Setting::Set(length),
            Some(_) => Setting::Omitted,
        });
    decide(stored, &settings.collect::<Vec<_>>())
}

/// The length for a group that this node leads, by its last audit.
pub fn retention_of(service: &Service, group: GroupId) -> Duration {
    let period = service.cold.as_ref().and_then(|store| store.audit(group).period);
    let stored = Duration::from_millis(period.map_or(0, |period| period.retention_ms));
    length(service, Some(stored)).unwrap_or(stored)
}

fn decide(stored: Option<Duration>, settings: &[Setting]) -> Option<Duration> {
    let set = settings.iter().filter_map(|setting| match setting {
        Setting::Set(length) => Some(*length),
        Setting::Unknown | Setting::Omitted => None,
    });
    let longest = set.clone().max();
    let is_omitted = !settings.is_empty() && settings.iter().all(|setting| *setting == Setting::Omitted);
    match stored {
        Some(Duration::ZERO) if is_omitted => Some(DEFAULT),
        _ if longest.is_some() && set.count() == settings.len() => longest,
        Some(_) => stored.max(longest),
        None => longest.filter(|length| !length.is_zero() && !settings.contains(&Setting::Unknown)),
    }
}

#[cfg(test)]
mod tests {
    use super::Setting::{Omitted, Unknown};
    use super::*;

    #[test]
    fn the_period_shrinks_only_if_every_member_sets_a_shorter_one() {
        let secs = Duration::from_secs;
        let set = |seconds| Setting::Set(secs(seconds));
        let table = [
            // The stored length, the settings, and the result.
            (Some(7), vec![], Some(7)),
            (Some(7), vec![Omitted], Some(7)),
            (Some(7), vec![set(0)], Some(0)),
            (Some(7), vec![set(1), set(2)], Some(2)),
            (Some(7), vec![set(0), set(7)], Some(7)),
            (Some(7), vec![set(1), Omitted], Some(7)),
            (Some(7), vec![set(1), Unknown], Some(7)),
            (Some(7), vec![set(9), Omitted, Unknown], Some(9)),
            (Some(0), vec![Omitted, Unknown], Some(0)),
            (Some(0), vec![Omitted, Omitted], Some(DEFAULT.as_secs())),
            (Some(0), vec![set(1), Omitted], Some(1)),
            (Some(0), vec![set(0)], Some(0)),
            (None, vec![Omitted], None),
            (None, vec![set(0), Omitted], None),
            (None, vec![set(1), Unknown], None),
            (None, vec![set(7), Omitted], Some(7)),
            (None, vec![set(0), set(0)], Some(0)),
        ];
        for (stored, settings, expected) in table {
            assert_eq!(
                decide(stored.map(secs), &settings),
                expected.map(secs),
                "{stored:?} {settings:?}"
            );
        }
    }
}
