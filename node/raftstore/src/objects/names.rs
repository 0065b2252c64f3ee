//! Names of objects, and which of them the log may yet refer to.
//!
//! Each leader counts in its own term, so no two choose the same name. An object that is uploaded, and that nothing
//! refers to yet, must not be taken for garbage while a command that refers to it may still be committed. So a name is
//! open from before the upload until the log has answered. If the answer is unknown, the name is doubtful until a later
//! command of the same leader is answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use net::rng::RngStream;
use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use rand::Rng;

/// The names that this node has given as the leader of its groups. Clones are the same.
#[derive(Debug, Clone)]
pub struct Names(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    rng: RngStream,
    groups: BTreeMap<GroupId, TermNames>,
}

/// The names of one group in one term.
#[derive(Debug, Default)]
struct TermNames {
    term: u64,
    next: u64,
    open: BTreeSet<ObjectId>,
    doubtful: BTreeSet<ObjectId>,
}

/// A new name. Dropped without [`Name::close`], it becomes doubtful.
#[derive(Debug)]
pub struct Name {
    names: Names,
    group: GroupId,
    pub object: ObjectId,
    /// A random number by which the writer recognises the object.
    pub nonce: u64,
    known: bool,
}

impl Names {
    /// No names yet. `rng` gives the numbers that tell objects apart.
    pub fn new(rng: RngStream) -> Self {
        let groups = BTreeMap::new();
        Self(Arc::new(Mutex::new(State { rng, groups })))
    }

    /// The next name in a group that this node leads in this term; none if it has led in a later one since.
    pub fn open(&self, group: GroupId, term: u64) -> Option<Name> {
        let mut state = self.state();
        let State { rng, groups } = &mut *state;
        let term_names = groups.entry(group).or_default();
        if term_names.term < term {
            *term_names = TermNames {
                term,
                ..TermNames::default()
            };
        } else if term_names.term > term {
            return None;
        }
        let object = ObjectId {
            term,
            sequence: term_names.next,
        };
        term_names.next += 1;
        term_names.open.insert(object);
        Some(Name {
            names: self.clone(),
            group,
            object,
            nonce: rng.next_u64(),
            known: false,
        })
    }

    /// How many names are open, over all groups.
    pub fn open_count(&self) -> u64 {
        self.state().groups.values().map(|names| names.open.len() as u64).sum()
    }

    /// The objects of this term that the log may yet refer to.
    pub fn unsettled(&self, group: GroupId, term: u64) -> BTreeSet<ObjectId> {
        self.term_names(group, term, |term_names| &term_names.open | &term_names.doubtful)
    }

    /// The objects of this term for which it is unknown whether the log refers to them.
    pub fn doubtful(&self, group: GroupId, term: u64) -> BTreeSet<ObjectId> {
        self.term_names(group, term, |term_names| term_names.doubtful.clone())
    }

    /// Resolves doubtful names: the commands that refer to them are applied, or never will be.
    pub fn resolve(&self, group: GroupId, doubtful: &BTreeSet<ObjectId>) {
        if let Some(term_names) = self.state().groups.get_mut(&group) {
            term_names.doubtful.retain(|object| !doubtful.contains(object));
        }
    }

    /// Some names of this term; none if the group is in another.
    fn term_names(
        &self,
        group: GroupId,
        term: u64,
        select: impl FnOnce(&TermNames) -> BTreeSet<ObjectId>,
    ) -> BTreeSet<ObjectId> {
        let state = self.state();
        let term_names = state.groups.get(&group).filter(|term_names| term_names.term == term);
        term_names.map_or_else(BTreeSet::new, select)
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.acquire()
    }
}

impl Name {
    /// The command's outcome is known, or it was never proposed.
    pub fn close(mut self) {
        self.known = true;
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        let mut state = self.names.state();
        if let Some(term_names) = state.groups.get_mut(&self.group)
            && term_names.open.remove(&self.object)
            && !self.known
        {
            term_names.doubtful.insert(self.object);
        }
    }
}

#[cfg(test)]
mod tests {
    use net::rng::RngSource;

    use super::*;

    fn names() -> Names {
        Names::new(RngSource::from_seed(1).stream("names"))
    }

    fn object(term: u64, sequence: u64) -> ObjectId {
        ObjectId { term, sequence }
    }

    #[test]
    fn each_name_is_given_once_in_a_term_and_a_later_term_counts_anew() {
        let names = names();
        let given: Vec<ObjectId> = [(3, 7), (3, 7), (4, 7), (3, 8)]
            .iter()
            .map(|(group, term)| names.open(GroupId(*group), *term).expect("a name").object)
            .collect();
        assert_eq!(given, [object(7, 0), object(7, 1), object(7, 0), object(8, 0)]);
        assert!(names.open(GroupId(3), 7).is_none(), "who led then leads no longer");
    }

    #[test]
    fn a_name_is_unsettled_until_it_is_closed_and_doubtful_when_it_is_dropped() {
        let names = names();
        let (closed, dropped) = (
            names.open(GroupId(0), 1).expect("a name"),
            names.open(GroupId(0), 1).expect("a name"),
        );
        assert_eq!(
            names.unsettled(GroupId(0), 1),
            BTreeSet::from([object(1, 0), object(1, 1)])
        );
        assert_eq!(names.doubtful(GroupId(0), 1), BTreeSet::new());
        closed.close();
        drop(dropped);
        assert_eq!(names.unsettled(GroupId(0), 1), BTreeSet::from([object(1, 1)]));
        let doubtful = names.doubtful(GroupId(0), 1);
        let open = names.open(GroupId(0), 1).expect("a name");
        drop(names.open(GroupId(0), 1));
        names.resolve(GroupId(0), &doubtful);
        assert_eq!(
            names.unsettled(GroupId(0), 1),
            BTreeSet::from([object(1, 2), object(1, 3)])
        );
        open.close();
        assert_eq!(
            names.unsettled(GroupId(0), 2),
            BTreeSet::new(),
            "that term has no names"
        );
    }

    #[test]
    fn what_is_left_of_an_earlier_term_says_nothing_about_this_one() {
        let names = names();
        let old = names.open(GroupId(0), 1).expect("a name");
        let new = names.open(GroupId(0), 2).expect("a name");
        drop(old);
        assert_eq!(names.unsettled(GroupId(0), 2), BTreeSet::from([new.object]));
    }
}
