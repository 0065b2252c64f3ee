//! The worker's part of a [`Purge`]. Groups share files, so a file goes only when each of them has a newer state.

use std::collections::BTreeSet;

use super::BackupWorker;
use crate::backup::{BackupFiles, SectionContent, StateName, retained_from_now};
use crate::ids::GroupId;
use crate::objects::{Purge, Purged};

impl BackupWorker {
    /// Orders the states that the purge in progress needs, and publishes its progress.
    pub(super) fn review_purge(&mut self, files: &BackupFiles) {
        let (Some(purge), Some(own)) = (self.store.active_purge(), self.generation) else {
            return;
        };
        let superseded: BTreeSet<&str> = files.obsolete().map(String::as_str).collect();
        let affected: Vec<_> = files
            .files()
            .filter(|(_, generation, sections)| *generation < own || sections.iter().any(|it| precedes(it, &purge)))
            .collect();
        for (&group, progress) in &mut self.groups {
            let retained = retained_from_now(&self.service, group);
            let index = purge.indexes.get(group.index()).copied().unwrap_or(0);
            let Some(newest) = files.states(group).last().filter(|state| state.generation == own) else {
                continue;
            };
            let mut purged = Purged::Done;
            for (key, generation, sections) in &affected {
                for (_, holds) in sections.iter().filter(|(of, _)| *of == group) {
                    let is_retained = superseded.contains(key) && !self.obsolete.contains_key(*key);
                    purged = purged.max(if is_retained { retained } else { Purged::Pending });
                    let to_replace: Option<StateName> = match *holds {
                        _ if *generation != own || progress.next <= Some(index) => None,
                        SectionContent::State { state, .. } => (state >= newest.name).then_some(state),
                        SectionContent::Log { to, .. } => (to > newest.name.index).then_some(newest.name),
                    };
                    progress.renews = progress.renews.max(to_replace);
                }
            }
            self.store
                .update_purge(&purge, group, |progress| progress.files = purged);
        }
    }
}

/// Whether a section may hold data that a purge removes.
fn precedes((group, holds): &(GroupId, SectionContent), purge: &Purge) -> bool {
    purge.indexes.get(group.index()).is_some_and(|index| match holds {
        SectionContent::State { state, .. } => state.index < *index,
        SectionContent::Log { from, .. } => from <= index,
    })
}
