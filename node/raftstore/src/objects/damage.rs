//! Damaged objects: whichever read meets one, the client records it until a recheck finds it intact or unreferenced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use net::rt::Mutex;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use tokio::sync::Notify;

use super::error::ColdReadError;
use super::object::named;

/// The range of an object that is missing, or whose head is corrupt.
pub(super) const WHOLE: Range<u64> = 0..u64::MAX;

struct DamagedObject {
    /// What the next recheck reads.
    suspect: Range<u64>,
    /// The smallest range that covers the failed reads since the last recheck began.
    failed: Option<Range<u64>>,
    cause: String,
}

/// What is known to be damaged in an object store.
#[derive(Default)]
pub struct KnownDamage {
    objects: Mutex<BTreeMap<GroupId, BTreeMap<ObjectId, DamagedObject>>>,
    /// The keys of backup files.
    files: Mutex<BTreeSet<String>>,
    grown: Notify,
}

impl KnownDamage {
    /// Records a failed read of an object of cold data. Other keys are ignored.
    pub(super) fn record(&self, key: &str, range: Range<u64>, error: &ColdReadError) {
        if let Some((_, group, object)) = named(key) {
            self.insert(group, object, range, error.to_string());
        }
    }

    /// Records an object that an earlier process has found damaged.
    pub(crate) fn inherit(&self, group: GroupId, object: ObjectId) {
        let cause = "an object was unreadable before the restart, and has not been verified since";
        self.insert(group, object, WHOLE, cause.to_owned());
    }

    fn insert(&self, group: GroupId, object: ObjectId, range: Range<u64>, cause: String) {
        let cover = |known: &Range<u64>| known.start.min(range.start)..known.end.max(range.end);
        let mut objects = self.objects.acquire();
        let known = objects.entry(group).or_default().entry(object).or_insert_with(|| {
            self.grown.notify_one();
            // A truncation or a bad region also affects runs that nothing has read yet.
            DamagedObject {
                suspect: WHOLE,
                failed: None,
                cause: String::new(),
            }
        });
        known.suspect = cover(&known.suspect);
        if known.failed.is_none() {
            known.cause = cause;
        }
        known.failed = Some(cover(known.failed.as_ref().unwrap_or(&range)));
    }

    /// Whether the damage of this object is known, so that a recheck does not log it again.
    pub(super) fn contains(&self, key: &str) -> bool {
        named(key).is_some_and(|(_, group, object)| {
            let objects = self.objects.acquire();
            objects.get(&group).is_some_and(|known| known.contains_key(&object))
        })
    }

    /// The damaged objects of a group, each with the error of a read. The group may no longer refer to some.
    pub(crate) fn objects(&self, group: GroupId) -> Vec<(ObjectId, String)> {
        let objects = self.objects.acquire();
        let known = objects.get(&group).into_iter().flatten();
        known.map(|(object, known)| (*object, known.cause.clone())).collect()
    }

    /// Returns the ranges to read again. Those reads record the damage that remains.
    pub(crate) fn begin_recheck(&self, group: GroupId) -> BTreeMap<ObjectId, Range<u64>> {
        let mut objects = self.objects.acquire();
        let known = objects.get_mut(&group).into_iter().flatten();
        let ranges = known.map(|(object, known)| {
            known.failed = None;
            (*object, known.suspect.clone())
        });
        ranges.collect()
    }

    /// Forgets what has not failed again. All referenced runs in `rechecked` must have been read.
    pub(crate) fn finish_recheck(&self, group: GroupId, rechecked: &BTreeMap<ObjectId, Range<u64>>) {
        let mut objects = self.objects.acquire();
        let Some(known) = objects.get_mut(&group) else { return };
        known.retain(|object, known| {
            if let Some(failed) = known.failed.clone().filter(|_| rechecked.contains_key(object)) {
                known.suspect = failed;
            }
            known.failed.is_some()
        });
    }

    /// Waits until another object is damaged.
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }

    /// The backup files that a scrub has found corrupt. Some may have been deleted since.
    pub fn files(&self) -> BTreeSet<String> {
        self.files.acquire().clone()
    }

    /// Changes that set.
    pub fn update_files(&self, change: impl FnOnce(&mut BTreeSet<String>)) {
        change(&mut self.files.acquire());
    }
}

#[cfg(test)]
mod tests {
    use super::super::object::key_of;
    use super::*;

    #[test]
    fn an_object_stays_damaged_until_a_whole_recheck_has_no_failure() {
        net_testkit::run(async {
            let (damage, group) = (KnownDamage::default(), GroupId(1));
            let [first, second] = [1, 2].map(|sequence| ObjectId { term: 1, sequence });
            let fail = |object, range| damage.record(&key_of(7, group, object), range, &ColdReadError::NoCluster);
            fail(first, 20..30);
            assert_eq!(damage.begin_recheck(group), [(first, WHOLE)].into());
            // That recheck was abandoned.
            let ranges = damage.begin_recheck(group);
            assert_eq!(ranges, [(first, WHOLE)].into());
            fail(first, 50..60);
            fail(first, 20..30);
            fail(second, 20..30);
            damage.finish_recheck(group, &ranges);
            let ranges = damage.begin_recheck(group);
            assert_eq!(ranges, [(first, 20..60), (second, WHOLE)].into());
            damage.finish_recheck(group, &ranges);
            assert!(damage.objects(group).is_empty());
        });
    }
}
