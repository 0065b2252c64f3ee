//! A restore to any time in the restorable period equals the state at that time, group by group.
//!
//! The model is what the running replicas held. They apply entries in batches, so it lacks the states within a batch.

use std::collections::BTreeMap;
use std::ops::Range;

use node::stream::StreamName;

/// The name of the invariant.
pub const NAME: &str = "point-in-time-restore";

/// The incarnation of each stream, the offsets of its own data, and whether it is closed.
pub type Streams = BTreeMap<StreamName, (u64, Range<u64>, bool)>;

/// A group after an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupState {
    /// The index of the entry.
    pub index: u64,
    /// The group's time, in Unix milliseconds.
    pub time_ms: u64,
    /// Its streams.
    pub streams: Streams,
}

/// Checks a group that was restored to `at_ms`. `model` has its observed states in log order, and `backed_up` is the
/// last entry in the backup.
///
/// # Errors
/// The difference from the model.
pub fn check(model: &[GroupState], at_ms: u64, backed_up: u64, restored: &GroupState) -> Result<(), String> {
    let (earlier, later) = model.split_at(model.partition_point(|state| state.time_ms <= at_ms));
    let index = restored.index;
    if restored.time_ms > at_ms || later.first().is_some_and(|state| state.index <= index) {
        return Err(format!(
            "it has later entries: it ends at {index}, at time {}",
            restored.time_ms
        ));
    }
    if let Some(last) = earlier.last().filter(|state| state.index.min(backed_up) > index) {
        return Err(format!(
            "it ends at entry {index}, but entry {} is from {}",
            last.index, last.time_ms
        ));
    }
    match earlier.iter().rfind(|state| state.index == index) {
        Some(state) if state != restored => Err(format!("it is {restored:?} instead of {state:?}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(index: u64, time_ms: u64, tail: u64) -> GroupState {
        let streams = [(StreamName::from_parts("b", "s"), (1, 0..tail, false))].into();
        GroupState {
            index,
            time_ms,
            streams,
        }
    }

    #[test]
    fn only_the_last_backed_up_state_before_the_time_is_accepted() {
        let model = [state(1, 10, 0), state(2, 20, 5), state(4, 30, 9)];
        for (backed_up, restored, is_valid) in [
            (4, state(2, 20, 5), true),
            (4, state(3, 25, 7), true),
            (1, state(1, 10, 0), true),
            (4, state(1, 10, 0), false),
            (4, state(2, 20, 4), false),
            (4, state(3, 26, 7), false),
            (4, state(4, 25, 9), false),
        ] {
            let checked = check(&model, 25, backed_up, &restored);
            assert_eq!(checked.is_ok(), is_valid, "{restored:?}");
        }
    }
}
