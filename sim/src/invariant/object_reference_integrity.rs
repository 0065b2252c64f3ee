//! Cold store references: every object that a group refers to exists, and no other. Checked after recovery and the
//! grace period.

use std::collections::{BTreeMap, BTreeSet};

use node::backup::BackupFiles;
use node::ids::GroupId;
use node::keys::ObjectRow;
use node::objects::{MARK_PREFIX, key_of, object_of};
use node::stream::ObjectId;

/// Part of the names of ownership claims, and of no others.
const OWNER: &str = "/owner/";

/// The first problem found. `groups` holds the references of each group of one node, in order, and `stored` the names
/// in the store.
#[must_use]
pub fn object_reference_integrity(
    cluster: u128,
    groups: &[BTreeMap<ObjectId, ObjectRow>],
    stored: &BTreeSet<String>,
) -> Option<String> {
    let mut referred = BTreeSet::new();
    for (group, objects) in (0..).zip(groups) {
        for (object, &ObjectRow { live, len }) in objects {
            let key = key_of(cluster, GroupId(group), *object);
            if live == 0 {
                return Some(format!("group {group} keeps {key}, which has no live bytes"));
            }
            if live > len {
                return Some(format!(
                    "group {group} references {live} bytes of {key}, more than its size of {len}"
                ));
            }
            if live < len / 2 {
                return Some(format!(
                    "group {group} references only {live} bytes of {key}, which has {len}, but has not compacted it"
                ));
            }
            if !stored.contains(&key) {
                return Some(format!("group {group} references {key}, which does not exist"));
            }
            referred.insert(key);
        }
    }
    let is_object = |key: &str| GroupId::all(groups.len() as u32).any(|group| object_of(cluster, group, key).is_some());
    let orphan = stored.difference(&referred).find(|key| is_object(key))?;
    Some(format!("{orphan} is unreferenced"))
}

/// An object in a store without an ownership claim, if there is one. At no time may there be any.
#[must_use]
pub fn unowned_object(stored: &BTreeSet<String>) -> Option<&String> {
    let is_owned = stored.iter().any(|name| name.contains(OWNER));
    // Marks belong to no cluster.
    stored.iter().find(|name| !is_owned && !name.starts_with(MARK_PREFIX))
}

/// The first group that is not completely backed up. `applied` is the last applied entry of each group, in order.
#[must_use]
pub fn incomplete_backup(cluster: u128, applied: &[Option<u64>], stored: &BTreeSet<String>) -> Option<String> {
    let files = BackupFiles::among(cluster, stored.iter().cloned());
    (0..).zip(applied).find_map(|(group, applied)| {
        let end = files.chain(GroupId(group)).end();
        (end < *applied).then(|| {
            format!("group {group} has applied up to entry {applied:?}, but is backed up to entry {end:?} only")
        })
    })
}

#[cfg(test)]
mod tests {
    use node::backup::{SectionContent, StateName, file_key};

    use super::*;

    const OBJECT: ObjectId = ObjectId { term: 1, sequence: 2 };

    fn group(live: u64) -> Vec<BTreeMap<ObjectId, ObjectRow>> {
        vec![BTreeMap::from([(OBJECT, ObjectRow { live, len: 10 })])]
    }

    fn stored(keys: &[ObjectId]) -> BTreeSet<String> {
        keys.iter().map(|object| key_of(7, GroupId(0), *object)).collect()
    }

    #[test]
    fn an_object_with_a_reference_is_valid() {
        assert_eq!(object_reference_integrity(7, &group(5), &stored(&[OBJECT])), None);
        assert_eq!(object_reference_integrity(7, &[BTreeMap::new()], &stored(&[])), None);
    }

    #[test]
    fn a_group_is_backed_up_to_the_end_of_its_last_complete_snapshot_and_the_log_after_it() {
        let state = SectionContent::State {
            state: StateName { index: 5, nonce: 1 },
            part: 0,
            is_last: true,
        };
        let state = file_key(7, 0, 1, [(GroupId(0), state)]);
        let log = file_key(7, 0, 2, [(GroupId(0), SectionContent::Log { from: 6, to: 8 })]);
        let stored = BTreeSet::from([state, log]);
        assert_eq!(incomplete_backup(7, &[Some(8)], &stored), None);
        assert_eq!(incomplete_backup(7, &[None], &BTreeSet::new()), None);
        let wrong = incomplete_backup(7, &[Some(9)], &stored).unwrap_or_default();
        assert!(wrong.contains("up to entry Some(8)"), "{wrong}");
        assert!(incomplete_backup(7, &[Some(8), Some(0)], &stored).is_some());
    }

    #[test]
    fn objects_without_an_ownership_claim_are_found() {
        let mut stored = BTreeSet::new();
        assert_eq!(unowned_object(&stored), None);
        stored.insert("7/alive/1".to_owned());
        assert!(unowned_object(&stored).is_some());
        stored.insert("7/owner/0".to_owned());
        assert_eq!(unowned_object(&stored), None);
    }

    #[test]
    fn dangling_references_orphans_and_wrong_sizes_are_found() {
        let other = ObjectId { term: 2, sequence: 0 };
        for (groups, stored, what) in [
            (group(5), stored(&[]), "does not exist"),
            (group(5), stored(&[OBJECT, other]), "is unreferenced"),
            (group(0), stored(&[OBJECT]), "no live bytes"),
            (group(4), stored(&[OBJECT]), "not compacted"),
            (group(11), stored(&[OBJECT]), "more than its size"),
        ] {
            let wrong = object_reference_integrity(7, &groups, &stored).unwrap_or_default();
            assert!(wrong.contains(what), "{wrong}");
        }
    }
}
