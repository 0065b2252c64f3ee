//! Subscription cleanup: no watch, change or link outlives its subscription. Checked after recovery, when no client writes: every
//! installation and deletion has finished, every outbox is drained, and the watches are exactly those that subscriptions have registered.

use std::collections::{BTreeMap, BTreeSet};

use node::stream::group_of;
use node::stream::subscription::{Phase, RegistrationState, SubscriptionId, SubscriptionRow, Target};

/// A watch: its group, its subscription, what it watches, and its version.
type WatchKey<'a> = (usize, &'a SubscriptionId, &'a Target, u64);

/// The first problem found. `groups` holds the rows of each group of one node, in order.
#[must_use]
pub fn no_subscription_leaks(groups: &[Vec<SubscriptionRow>]) -> Option<String> {
    let numbered = groups.iter().enumerate();
    let rows = numbered.flat_map(|(group, rows)| rows.iter().map(move |row| (group, row)));
    let phases = rows.clone().filter_map(|(_, row)| match row {
        SubscriptionRow::Subscription(subscription) => Some((&subscription.id, subscription.phase)),
        _ => None,
    });
    let phases: BTreeMap<&SubscriptionId, Phase> = phases.collect();
    let mut registered: BTreeSet<WatchKey<'_>> = BTreeSet::new();
    let mut installed: BTreeSet<WatchKey<'_>> = BTreeSet::new();
    for (group, row) in rows {
        let (id, what) = (row.owner(), kind(row));
        match phases.get(id) {
            None => return Some(format!("group {group} has {what} of the deleted subscription {id}")),
            Some(Phase::Active) => {}
            Some(phase) => return Some(format!("the subscription {id} is still in the phase {phase:?}")),
        }
        match row {
            SubscriptionRow::Registration(registration) => {
                let (target, state) = (&registration.target, registration.state);
                if state != RegistrationState::Installed {
                    return Some(format!(
                        "the watch of {id} on {target:?} is still in the state {state:?}"
                    ));
                }
                let watched = groups_of(target, groups.len());
                registered.extend(watched.map(|group| (group, id, target, registration.version)));
            }
            SubscriptionRow::Watch(watch) if !watch.is_confirmed => {
                return Some(format!(
                    "group {group}: the watch of {id} on {:?} is not confirmed",
                    watch.target
                ));
            }
            SubscriptionRow::Watch(watch) => drop(installed.insert((group, id, &watch.target, watch.version))),
            SubscriptionRow::Change(change) | SubscriptionRow::Closure(change) => {
                return Some(format!(
                    "group {group}: {id} is not notified of a change of {}",
                    change.stream
                ));
            }
            _ => {}
        }
    }
    let key @ (group, id, target, version) = installed.symmetric_difference(&registered).next()?;
    let problem = if installed.contains(key) {
        "not registered"
    } else {
        "missing"
    };
    Some(format!(
        "group {group}: version {version} of the watch of {id} on {target:?} is {problem}"
    ))
}

/// What a row is.
fn kind(row: &SubscriptionRow) -> &'static str {
    match row {
        SubscriptionRow::Subscription(_) => "the row",
        SubscriptionRow::Registration(_) => "a registration",
        SubscriptionRow::Link(_) => "a link",
        SubscriptionRow::Pending { .. } | SubscriptionRow::Place { .. } => "a pending link",
        SubscriptionRow::Snapshot { .. }
        | SubscriptionRow::Lease(_)
        | SubscriptionRow::Listing { .. }
        | SubscriptionRow::Hold { .. } => "a wake",
        SubscriptionRow::Watch(_) => "a watch",
        SubscriptionRow::Change(_) | SubscriptionRow::Closure(_) => "a change",
    }
}

/// The groups, of so many, in which a target is watched.
fn groups_of(target: &Target, count: usize) -> std::ops::Range<usize> {
    match target {
        Target::Pattern(_) => 0..count,
        Target::Stream(stream) => {
            let group = group_of(stream, u32::try_from(count).unwrap_or(u32::MAX)).index();
            group..group + 1
        }
    }
}

#[cfg(test)]
mod tests {
    use node::stream::subscription::{Change, Config, Delivery, Pattern, Registration, Secret, Subscription, Watch};
    use node::stream::{Offset, StreamName};

    use super::*;

    fn subscription() -> Subscription {
        Subscription {
            id: SubscriptionId::parse("s").unwrap(),
            incarnation: 1,
            config: Config {
                delivery: Delivery::Webhook { url: String::new() },
                pattern: Pattern::parse("a/*").ok(),
                lease_ttl_ms: 1000,
                description: None,
            },
            config_hash: [0; 32],
            base_url: String::new(),
            secret: Secret([0; 32]),
            created_ms: 0,
            phase: Phase::Active,
            exceeded: None,
            purged: None,
            pool: None,
            control: None,
            generation: 0,
            wake: None,
            attempts: 0,
            next_attempt_ms: 0,
            last_error: None,
            links: 0,
            explicit_links: 0,
            pending_links: 0,
            pending_bytes: 0,
            unsettled: 0,
            queue_head: 0,
            timer_index: 0,
        }
    }

    fn target() -> Target {
        Target::Pattern(subscription().config.pattern.unwrap())
    }

    fn registration(state: RegistrationState) -> SubscriptionRow {
        SubscriptionRow::Registration(Registration {
            id: subscription().id,
            target: target(),
            version: 1,
            state,
        })
    }

    fn watch(version: u64, is_confirmed: bool) -> SubscriptionRow {
        SubscriptionRow::Watch(Watch {
            subscription: subscription().reference(),
            target: target(),
            version,
            excluded: None,
            index: 2,
            installed_ms: 0,
            is_confirmed,
            start: None,
            reports_closes: false,
            triggers: None,
        })
    }

    /// A subscription with a pattern in the first of two groups, and these rows in the second.
    fn with(phase: Phase, state: RegistrationState, second: Vec<SubscriptionRow>) -> [Vec<SubscriptionRow>; 2] {
        let mut subscription = Box::new(subscription());
        subscription.phase = phase;
        let row = SubscriptionRow::Subscription(subscription);
        [vec![row, registration(state), watch(1, true)], second]
    }

    fn active(second: Vec<SubscriptionRow>) -> [Vec<SubscriptionRow>; 2] {
        with(Phase::Active, RegistrationState::Installed, second)
    }

    #[test]
    fn a_subscription_with_its_watches_is_valid_and_so_are_empty_groups() {
        assert_eq!(no_subscription_leaks(&active(vec![watch(1, true)])), None);
        assert_eq!(no_subscription_leaks(&[Vec::new(), Vec::new()]), None);
    }

    #[test]
    fn every_leak_is_found() {
        let stream = StreamName::flat("x").unwrap();
        let change = SubscriptionRow::Change(Change {
            subscription: subscription().reference(),
            stream: stream.clone(),
            incarnation: 3,
            from: Offset(0),
            version: 1,
            index: 4,
            since_ms: 0,
        });
        let pending = SubscriptionRow::Pending {
            id: subscription().id,
            index: 5,
            stream,
        };
        let deleting = with(Phase::Deleting, RegistrationState::Installed, Vec::new());
        let leaks = [
            ([Vec::new(), vec![watch(1, true)]], "a watch of the deleted"),
            ([vec![pending], Vec::new()], "a pending link of the deleted"),
            (deleting, "Deleting"),
            (with(Phase::Active, RegistrationState::Removing, Vec::new()), "Removing"),
            (active(vec![watch(1, false)]), "not confirmed"),
            (active(vec![watch(0, true)]), "not registered"),
            (active(Vec::new()), "missing"),
            (active(vec![watch(1, true), change]), "not notified"),
        ];
        for (groups, expected) in leaks {
            let found = no_subscription_leaks(&groups).unwrap_or_default();
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
