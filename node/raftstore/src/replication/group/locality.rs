//! Locality: whether this node answers the reads of a group from its own replica, and what it knows of the group otherwise.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use net::rt::{Instant, Mutex, MutexGuard};
use node_model::ids::MemberId;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock, RwLockReadGuard};

use crate::replication::{adapter::types::StoredMembership, log::codec::next_index};

/// One uninterrupted period in which reads may use the replica on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalEpoch(u64);

/// A read of the replica on this node, which may be released at any time.
#[must_use]
pub struct LocalRead<'a> {
    locality: &'a Locality,
    began_in: LocalEpoch,
}

impl LocalRead<'_> {
    /// Returns what was read, if the group has been local all the time.
    pub fn finish<T>(self, result: T) -> Option<T> {
        (self.locality.local_epoch() == Some(self.began_in)).then_some(result)
    }
}

/// The members of a group according to one committed entry. Announcements contain it: the order of its fields is a format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// One past the index of that entry.
    pub(crate) since: u64,
    /// One set of voters, or two in a joint configuration.
    pub(crate) voters: Vec<BTreeSet<MemberId>>,
    /// Voters and learners.
    pub(crate) all: BTreeSet<MemberId>,
}

impl Members {
    pub(crate) fn of(stored: &StoredMembership) -> Self {
        let membership = stored.membership();
        Self {
            since: next_index(*stored.log_id()),
            voters: membership.get_joint_config().clone(),
            all: membership.nodes().map(|(member, _)| *member).collect(),
        }
    }
}

/// The newest that leaders have announced about a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Announced {
    pub(crate) leader: MemberId,
    pub(crate) term: u64,
    /// When that leader was last heard.
    pub(crate) at: Instant,
    /// How many entries are known to be committed.
    pub(crate) committed: u64,
    pub(crate) members: Members,
}

impl Announced {
    /// Adds another announcement. It may be late, or come from a new leader that has applied less than the last one.
    fn merge(&mut self, other: Self) {
        if other.term >= self.term {
            (self.leader, self.term, self.at) = (other.leader, other.term, other.at);
        }
        self.committed = self.committed.max(other.committed);
        if other.members.since > self.members.since {
            self.members = other.members;
        }
    }
}

/// Whether a replica that has applied these members is kept up to date by the leader, and has what was committed when it was added.
pub(crate) fn is_current(member: MemberId, applied: &Members, announced: Option<&Members>) -> bool {
    // Voters get no announcements, and neither do the nodes of a cluster in an earlier log format.
    announced.is_none_or(|announced| {
        applied.all.contains(&member) && (announced.all.contains(&member) || applied.since > announced.since)
    })
}

/// The locality of one group on this node.
pub(crate) struct Locality {
    /// Counts the changes between local and remote. Even while the group is local.
    changes: AtomicU64,
    /// Notified after each of them.
    changed: Notify,
    /// Also held while `changes` is updated.
    announced: Mutex<Option<Announced>>,
    /// How many entries a replica must have applied to answer this node's reads.
    pub(crate) floor: AtomicU64,
    /// Whether the roster places the group on other nodes only.
    pub(crate) is_unwanted: AtomicBool,
    /// Whether the roster moves a replica of the group, between any nodes.
    pub(crate) is_moving: AtomicBool,
    /// Notified when the replica may have to be released or refilled.
    pub(crate) attention: Notify,
    /// Set while the replica accepts nothing, because it is being released.
    is_closed: AtomicBool,
    /// Held by each AppendEntries that is being processed.
    appends: RwLock<()>,
}

impl Locality {
    pub(crate) fn new(is_local: bool) -> Self {
        Self {
            changes: AtomicU64::new((!is_local).into()),
            changed: Notify::new(),
            announced: Mutex::default(),
            floor: AtomicU64::new(0),
            is_unwanted: AtomicBool::new(false),
            is_moving: AtomicBool::new(false),
            attention: Notify::new(),
            is_closed: AtomicBool::new(false),
            appends: RwLock::new(()),
        }
    }

    pub(crate) fn local_epoch(&self) -> Option<LocalEpoch> {
        let changes = self.changes.load(Ordering::SeqCst);
        changes.is_multiple_of(2).then_some(LocalEpoch(changes))
    }

    pub(crate) fn begin_read(&self) -> Option<LocalRead<'_>> {
        let (locality, began_in) = (self, self.local_epoch()?);
        Some(LocalRead { locality, began_in })
    }

    /// Waits until the local epoch is another one than `seen`.
    pub(crate) async fn local_epoch_changed(&self, seen: Option<LocalEpoch>) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.local_epoch() != seen {
                return;
            }
            changed.await;
        }
    }

    /// Makes the group local or remote, as `decide` says given the announced members. Returns whether that is a change.
    pub(crate) fn update(&self, decide: impl FnOnce(Option<&Members>) -> bool) -> bool {
        let announced = self.announced();
        let is_local = decide(announced.as_ref().map(|announced| &announced.members)) && !self.is_closed();
        if is_local == self.local_epoch().is_some() {
            return false;
        }
        self.changes.fetch_add(1, Ordering::SeqCst);
        drop(announced);
        self.changed.notify_waiters();
        true
    }

    #[track_caller]
    pub(crate) fn announced(&self) -> MutexGuard<'_, Option<Announced>> {
        self.announced.acquire()
    }

    pub(crate) fn note(&self, new: Announced) {
        match &mut *self.announced() {
            Some(announced) => announced.merge(new),
            none => *none = Some(new),
        }
    }

    /// The term and the leader, if that has announced itself within this time.
    pub(crate) fn announced_leader(&self, age_max: Duration) -> Option<(u64, MemberId)> {
        let announced = self.announced();
        let recent = announced.as_ref().filter(|announced| announced.at.elapsed() <= age_max);
        recent.map(|announced| (announced.term, announced.leader))
    }

    /// The replica has received entries or a Raft snapshot. It may have become a voter, to which nothing is announced.
    pub(crate) fn note_progress(&self) {
        if self.local_epoch().is_none() {
            self.attention.notify_one();
        }
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Permission to process an AppendEntries, unless the replica is closed. It never waits, so requests keep their order.
    pub(crate) fn admit_append(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.appends.try_read().ok().filter(|_| !self.is_closed())
    }

    /// Admits no more AppendEntries, and waits for those in flight. If the caller is dropped, the replica stays closed.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        drop(self.appends.write().await);
    }

    pub(crate) fn reopen(&self) {
        self.is_closed.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: MemberId = MemberId(4);

    fn members(since: u64, all: &[u64]) -> Members {
        let all: BTreeSet<MemberId> = all.iter().copied().map(MemberId).collect();
        let voters = vec![all.clone()];
        Members { since, voters, all }
    }

    #[test]
    fn a_replica_is_current_once_it_has_applied_its_addition_and_until_its_removal_is_announced() {
        let (before, added, removed) = (members(1, &[1, 2]), members(5, &[1, 2, 4]), members(9, &[1, 2]));
        assert!(is_current(ME, &before, None));
        assert!(!is_current(ME, &before, Some(&before)));
        assert!(!is_current(ME, &before, Some(&added)));
        assert!(is_current(ME, &added, Some(&added)));
        assert!(is_current(ME, &added, Some(&before)), "the addition was not announced");
        assert!(!is_current(ME, &added, Some(&removed)));
        assert!(!is_current(ME, &removed, Some(&added)));
    }

    #[test]
    fn a_late_announcement_changes_neither_the_leader_nor_the_members() {
        let announced = |leader, term, committed, since| Announced {
            leader: MemberId(leader),
            term,
            at: Instant::from_nanos(term),
            committed,
            members: members(since, &[leader]),
        };
        let mut known = announced(1, 3, 20, 10);
        known.merge(announced(2, 2, 15, 5));
        assert_eq!(known, announced(1, 3, 20, 10));

        known.merge(announced(2, 4, 15, 5));
        assert_eq!((known.leader, known.term, known.committed), (MemberId(2), 4, 20));
        assert_eq!(known.members, members(10, &[1]));
    }

    #[test]
    fn a_local_epoch_never_returns() {
        let locality = Locality::new(true);
        let (first, read) = (locality.local_epoch(), locality.begin_read().unwrap());
        assert!(first.is_some() && !locality.update(|_| true));
        assert!(locality.update(|_| false) && locality.local_epoch().is_none());
        assert!(locality.update(|_| true));
        assert!(locality.local_epoch().is_some_and(|second| Some(second) != first));
        assert_eq!(read.finish(1), None);
        assert_eq!(locality.begin_read().unwrap().finish(2), Some(2));
    }
}
