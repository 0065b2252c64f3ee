//! What a [`Purge`] has left of the backup. Groups share files, so a file goes only when each of them has a newer state.

use std::collections::{BTreeMap, BTreeSet};

use net::rt::Instant;
use node_model::ids::GroupId;
use node_raftstore::objects::{Purge, Purged};

use crate::backup::exchange::Led;
use crate::backup::{BackupFiles, SectionContent, StateName};

/// The files of a group that may hold purged data.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Whether the restorable period needs some, and whether there are others.
    has_retained: bool,
    has_pending: bool,
    /// A state is due that sorts after this one.
    pub(super) renews: Option<StateName>,
}

impl Rest {
    pub(super) fn progress(&self, retained: Purged) -> Purged {
        match (self.has_pending, self.has_retained) {
            (true, _) => Purged::Pending,
            (false, true) => retained,
            (false, false) => Purged::Done,
        }
    }
}

/// The rest of each group that has a state of the generation `own`. CPU-bound for a long history.
pub(super) fn rests(
    files: &BackupFiles,
    own: u64,
    purge: &Purge,
    led: &BTreeMap<GroupId, Led>,
    obsolete: &BTreeMap<String, Instant>,
) -> BTreeMap<GroupId, Rest> {
    let superseded: BTreeSet<&str> = files.obsolete().map(String::as_str).collect();
    let affected: Vec<_> = files
        .files()
        .filter(|(_, generation, sections)| *generation < own || sections.iter().any(|it| precedes(it, purge)))
        .collect();
    let mut rests = BTreeMap::<GroupId, Rest>::new();
    for (&group, progress) in led {
        let index = purge.indexes.get(group.index()).copied().unwrap_or(0);
        let Some(newest) = files.states(group).last().filter(|state| state.generation == own) else {
            continue;
        };
        let rest = rests.entry(group).or_default();
        for (key, generation, sections) in &affected {
            for (_, holds) in sections.iter().filter(|(of, _)| *of == group) {
                let is_retained = superseded.contains(key) && !obsolete.contains_key(*key);
                rest.has_retained |= is_retained;
                rest.has_pending |= !is_retained;
                let to_replace: Option<StateName> = match *holds {
                    _ if *generation != own || progress.next <= Some(index) => None,
                    SectionContent::State { state, .. } => (state >= newest.name).then_some(state),
                    SectionContent::Log { to, .. } => (to > newest.name.index).then_some(newest.name),
                };
                rest.renews = rest.renews.max(to_replace);
            }
        }
    }
    rests
}

/// Whether a section may hold data that a purge removes.
fn precedes((group, holds): &(GroupId, SectionContent), purge: &Purge) -> bool {
    purge.indexes.get(group.index()).is_some_and(|index| match holds {
        SectionContent::State { state, .. } => state.index < *index,
        SectionContent::Log { from, .. } => from <= index,
    })
}
