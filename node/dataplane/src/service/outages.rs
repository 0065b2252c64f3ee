//! The groups that this node does not reach, and since when. `reachability` keeps this up to date.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use net::rt::{Instant, Mutex, MutexGuard};
use node_model::ids::GroupId;

/// The groups that are unreachable.
#[derive(Default)]
pub(super) struct Outages {
    by_group: Mutex<BTreeMap<GroupId, Outage>>,
    /// How many there are: mostly none, which costs requests no lock.
    count: AtomicUsize,
}

#[derive(Debug, Clone)]
pub(super) struct Outage {
    pub(super) since: Instant,
    pub(super) because: String,
    pub(super) is_logged: bool,
}

impl Outage {
    pub(super) fn new(since: Instant, because: &str) -> Self {
        Self {
            since,
            because: because.to_owned(),
            is_logged: false,
        }
    }
}

impl Outages {
    #[track_caller]
    pub(super) fn by_group(&self) -> MutexGuard<'_, BTreeMap<GroupId, Outage>> {
        self.by_group.acquire()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    pub(super) fn of(&self, group: GroupId) -> Option<Outage> {
        if self.is_empty() {
            return None;
        }
        self.by_group().get(&group).cloned()
    }

    pub(super) fn begin(&self, group: GroupId, outage: Outage) {
        let mut outages = self.by_group();
        match outages.get_mut(&group) {
            Some(known) => {
                // An attempt that fails late may have begun before the one that was noted first.
                known.since = known.since.min(outage.since);
                // What went wrong last says most.
                known.because = outage.because;
            }
            None => drop(outages.insert(group, outage)),
        }
        self.count.store(outages.len(), Ordering::Relaxed);
    }

    pub(super) fn end(&self, group: GroupId) -> Option<Outage> {
        if self.is_empty() {
            return None;
        }
        let mut outages = self.by_group();
        let ended = outages.remove(&group);
        self.count.store(outages.len(), Ordering::Relaxed);
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_begins_with_the_earliest_attempt_that_failed() {
        let (outages, group) = (Outages::default(), GroupId(0));
        for (since_ns, because) in [(20, "probe"), (10, "write"), (30, "read")] {
            outages.begin(group, Outage::new(Instant::from_nanos(since_ns), because));
        }
        let outage = outages.of(group).unwrap();
        assert_eq!(
            (outage.since, outage.because.as_str()),
            (Instant::from_nanos(10), "read")
        );
    }
}
