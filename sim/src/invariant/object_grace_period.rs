//! Cold store grace period: an object that nothing refers to any more is kept for a while, as reads may be in progress,
//! and replicas behind.

use std::collections::{BTreeMap, BTreeSet};

use node::stream::ObjectId;

use super::{Violation, violated};

/// Replicas that are less than this many entries apart may differ only in how far they have cleaned up: an object
/// counts as referred to only if all of them refer to it.
const NEAR: u64 = 100;

/// An object and its group. Names would have to be formatted anew for each check.
pub type OfGroup = (u32, ObjectId);

/// The references of one replica of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Referring {
    /// Which group.
    pub group: u32,
    /// The last entry applied.
    pub applied: u64,
    /// The objects of the group.
    pub objects: BTreeSet<ObjectId>,
}

/// The property. Times are simulated nanoseconds.
#[derive(Debug, Default)]
pub struct ObjectGracePeriod {
    /// The highest entry that any replica was seen to have applied, by group.
    applied: BTreeMap<u32, u64>,
    /// The objects in the store.
    seen: BTreeMap<OfGroup, Seen>,
}

/// What is known of an object.
#[derive(Debug)]
struct Seen {
    /// When it was last seen to be referred to, or first seen at all.
    last: u64,
    state: ObjectState,
}

#[derive(Debug, PartialEq, Eq)]
enum ObjectState {
    /// Nothing has referred to it yet.
    Uploaded,
    Referenced,
    /// Nothing refers to it any more, nor ever will.
    Garbage,
}

impl ObjectGracePeriod {
    /// Takes the references of replicas and the objects that exist, at one time. The last `slack_ns` of the grace
    /// period are not checked, as changes between two checks are not seen.
    ///
    /// # Errors
    /// An object was deleted too early.
    pub fn observe(
        &mut self,
        at_ns: u64,
        replicas: &[Referring],
        stored: &BTreeSet<OfGroup>,
        grace_ns: u64,
        slack_ns: u64,
    ) -> Result<(), Violation> {
        for object in stored {
            self.seen.entry(*object).or_insert(Seen {
                last: at_ns,
                state: ObjectState::Uploaded,
            });
        }
        for replica in replicas {
            let applied = self.applied.entry(replica.group).or_default();
            *applied = replica.applied.max(*applied);
        }
        for (group, applied) in &self.applied {
            let of_group = replicas.iter().filter(|replica| replica.group == *group);
            let near: Vec<&Referring> = of_group.filter(|replica| replica.applied + NEAR >= *applied).collect();
            if near.iter().all(|replica| replica.applied < *applied) {
                continue;
            }
            let name = |number| {
                let (term, sequence) = (number, number);
                (*group, ObjectId { term, sequence })
            };
            for ((_, object), seen) in self.seen.range_mut(name(0)..=name(u64::MAX)) {
                if seen.state == ObjectState::Garbage {
                    continue;
                }
                if near.iter().all(|replica| replica.objects.contains(object)) {
                    (seen.last, seen.state) = (at_ns, ObjectState::Referenced);
                    continue;
                }
                let is_without =
                    |replica: &&Referring| replica.applied == *applied && !replica.objects.contains(object);
                if seen.state == ObjectState::Referenced && near.iter().any(is_without) {
                    seen.state = ObjectState::Garbage;
                }
            }
        }
        let mut gone = self.seen.extract_if(.., |object, _| !stored.contains(object));
        let early = gone.find(|(_, seen)| at_ns - seen.last + slack_ns < grace_ns);
        drop(gone);
        let Some(((group, ObjectId { term, sequence }), Seen { last, .. })) = early else {
            return Ok(());
        };
        let (kept_ms, grace_ms) = ((at_ns - last) / 1_000_000, grace_ns / 1_000_000);
        let because = format_args!(
            "object {term:x}-{sequence:x} of group {group} was deleted {kept_ms} ms after its upload or last reference; the \
            grace period is {grace_ms} ms"
        );
        violated("object-grace-period", because)
    }

    /// All nodes were lost; new ones have the references of the backup.
    pub fn all_lost(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const GRACE: u64 = 1000 * MS;
    const SLACK: u64 = 100 * MS;

    const GROUP: u32 = 3;
    const A: ObjectId = ObjectId { term: 1, sequence: 10 };
    const B: ObjectId = ObjectId { term: 1, sequence: 11 };

    fn stored(objects: &[ObjectId]) -> BTreeSet<OfGroup> {
        objects.iter().map(|object| (GROUP, *object)).collect()
    }

    fn refers(applied: u64, to: &[ObjectId]) -> Referring {
        Referring {
            group: GROUP,
            applied,
            objects: to.iter().copied().collect(),
        }
    }

    /// Time, references of replicas, objects that exist.
    type Look<'a> = (u64, &'a [Referring], &'a [ObjectId]);

    fn verdict_of(property: &mut ObjectGracePeriod, looks: &[Look<'_>]) -> Option<String> {
        looks.iter().find_map(|(at_ms, replicas, there)| {
            let seen = property.observe(at_ms * MS, replicas, &stored(there), GRACE, SLACK);
            seen.err().map(|broken| broken.to_string())
        })
    }

    fn verdict(looks: &[Look<'_>]) -> Option<String> {
        verdict_of(&mut ObjectGracePeriod::default(), looks)
    }

    #[test]
    fn an_object_may_be_deleted_after_the_grace_period() {
        let table: [&[Look<'_>]; 3] = [
            &[
                (100, &[refers(1, &[A])], &[A]),
                (200, &[refers(2, &[])], &[A]),
                (1100, &[refers(2, &[])], &[]),
            ],
            // It stays unreferenced when a replica that still refers to it is ahead.
            &[
                (100, &[refers(1, &[A]), refers(1, &[A])], &[A]),
                (200, &[refers(2, &[]), refers(2, &[A])], &[A]),
                (900, &[refers(3, &[]), refers(4, &[A])], &[A]),
                (1100, &[refers(5, &[]), refers(5, &[A])], &[]),
            ],
            // A replica that is behind does not count, even if the first is down.
            &[
                (100, &[refers(1, &[A])], &[A]),
                (200, &[refers(2, &[]), refers(1, &[A])], &[A]),
                (1100, &[refers(1, &[A])], &[A]),
                (1200, &[], &[]),
            ],
        ];
        assert_eq!(table.map(verdict), [None, None, None]);
    }

    #[test]
    fn an_object_deleted_too_early_is_found_whether_it_was_referred_to_or_not() {
        let because = verdict(&[(100, &[refers(1, &[A])], &[A]), (900, &[refers(2, &[])], &[])]).unwrap();
        assert!(because.contains("1-a of group 3 was deleted 800 ms after"), "{because}");
        assert!(verdict(&[(100, &[refers(1, &[])], &[B]), (900, &[refers(1, &[])], &[])]).is_some());
    }

    #[test]
    fn a_replica_that_cleans_up_late_does_not_count() {
        // As far as the other, or an entry behind it; whichever comes first.
        for late in [2, 1] {
            let looks: [Look<'_>; 3] = [
                (100, &[refers(late, &[A]), refers(late, &[A])], &[A]),
                (1000, &[refers(late, &[A]), refers(2, &[])], &[A]),
                (1100, &[refers(late, &[A]), refers(2, &[])], &[]),
            ];
            assert_eq!(verdict(&looks), None, "{late}");
        }
    }

    #[test]
    fn after_the_loss_of_all_nodes_checks_start_anew() {
        let property = &mut ObjectGracePeriod::default();
        assert_eq!(verdict_of(property, &[(100, &[refers(9, &[A])], &[A])]), None);
        property.all_lost();
        assert_eq!(verdict_of(property, &[(200, &[refers(2, &[A])], &[A])]), None);
        assert!(verdict_of(property, &[(300, &[refers(2, &[A])], &[])]).is_some());
    }
}
