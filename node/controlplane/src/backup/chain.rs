//! Backup chains: what can be restored of each group, by the names of the backup files.

use std::collections::BTreeMap;

use super::format::{SectionContent, StateName, file_prefix, sections_in};
use crate::ids::GroupId;
use crate::objects::{Store, StoreError};

/// The backup files of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupFiles {
    files: Vec<File>,
    /// The newest complete state of each group, with its generation. Before and after a restore there are two
    /// histories: no log of the one follows a state of the other.
    newest: BTreeMap<GroupId, (u64, StateName)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    key: String,
    generation: u64,
    sections: Vec<(GroupId, SectionContent)>,
}

/// A section and its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The name of the file.
    pub key: String,
    /// What is in the section.
    pub holds: SectionContent,
}

/// What can be restored of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chain {
    /// The parts of the newest complete state, in order; none if there is none.
    pub state: Vec<Piece>,
    /// The pieces of the log after it, without a gap.
    pub log: Vec<Piece>,
}

impl Chain {
    /// The last entry in it.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        Some(match self.last()?.holds {
            SectionContent::State { state, .. } => state.index,
            SectionContent::Log { to, .. } => to,
        })
    }

    /// Its last piece.
    #[must_use]
    pub fn last(&self) -> Option<&Piece> {
        self.log.last().or(self.state.last())
    }
}

impl BackupFiles {
    /// Lists them, for a restore or an audit.
    pub(super) async fn list(store: &Store, cluster: u128) -> Result<Self, StoreError> {
        Ok(Self::among(cluster, store.names(&file_prefix(cluster), None).await?))
    }

    /// Whether this generation of the cluster has written any of them.
    pub(super) fn has_generation(&self, generation: u64) -> bool {
        self.files.iter().any(|file| file.generation == generation)
    }

    /// Finds them among names; others are ignored.
    #[must_use]
    pub fn among(cluster: u128, names: impl IntoIterator<Item = String>) -> Self {
        let file = |key: String| {
            let (generation, sections) = sections_in(cluster, &key)?;
            Some(File {
                key,
                generation,
                sections,
            })
        };
        let files: Vec<File> = names.into_iter().filter_map(file).collect();
        // The number of parts of each state, and how many it must have.
        let mut parts = BTreeMap::<(GroupId, (u64, StateName)), (u32, Option<u32>)>::new();
        for file in &files {
            for (group, holds) in &file.sections {
                if let SectionContent::State { state, part, is_last } = *holds {
                    let (there, of) = parts.entry((*group, (file.generation, state))).or_default();
                    *there += 1;
                    *of = of.or(is_last.then_some(part.saturating_add(1)));
                }
            }
        }
        let whole = parts.into_iter().filter(|(_, (there, of))| Some(*there) == *of);
        // They are in order, and the last one of a group counts.
        let newest = whole.map(|((group, state), _)| (group, state)).collect();
        Self { files, newest }
    }

    /// The generation of the cluster that a group can be restored from.
    #[must_use]
    pub fn generation(&self, group: GroupId) -> Option<u64> {
        self.newest.get(&group).map(|(generation, _)| *generation)
    }

    /// What can be restored of a group.
    #[must_use]
    pub fn chain(&self, group: GroupId) -> Chain {
        let Some((generation, newest)) = self.newest.get(&group) else {
            return Chain::default();
        };
        let (mut state, mut logs) = (BTreeMap::new(), Vec::new());
        for file in self.files.iter().filter(|file| file.generation == *generation) {
            for (of, holds) in &file.sections {
                let piece = || Piece {
                    key: file.key.clone(),
                    holds: *holds,
                };
                match *holds {
                    _ if *of != group => {}
                    SectionContent::State { state: name, part, .. } if name == *newest => {
                        drop(state.insert(part, piece()))
                    }
                    SectionContent::Log { from, to } if to > newest.index => logs.push((from, to, piece())),
                    _ => {}
                }
            }
        }
        let (mut log, mut next) = (Vec::new(), newest.index + 1);
        // Among pieces that begin early enough, the one that reaches furthest.
        while let Some((_, to, piece)) = logs
            .iter()
            .filter(|(from, to, _)| *from <= next && *to >= next)
            .max_by_key(|(_, to, _)| *to)
        {
            log.push(piece.clone());
            next = to + 1;
        }
        Chain {
            state: state.into_values().collect(),
            log,
        }
    }

    /// The files that no group needs: all groups in them have a newer state.
    pub fn obsolete(&self) -> impl Iterator<Item = &String> {
        let is_needless = |of: u64, group: &GroupId, holds: &SectionContent| match (self.newest.get(group), holds) {
            (None, _) => false,
            (Some((generation, _)), _) if of != *generation => of < *generation,
            // A newer one may be in the making by a leader that has seen more.
            (Some((_, newest)), SectionContent::State { state, .. }) => state < newest,
            (Some((_, newest)), SectionContent::Log { to, .. }) => *to <= newest.index,
        };
        let obsolete = self.files.iter().filter(move |file| {
            let mut sections = file.sections.iter();
            sections.all(|(group, holds)| is_needless(file.generation, group, holds))
        });
        obsolete.map(|file| &file.key)
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::file_key;
    use super::*;

    fn state(index: u64, part: u32, is_last: bool) -> SectionContent {
        let state = StateName { index, nonce: 9 };
        SectionContent::State { state, part, is_last }
    }

    fn log(from: u64, to: u64) -> SectionContent {
        SectionContent::Log { from, to }
    }

    fn file(sections: &[(GroupId, SectionContent)]) -> String {
        file_of(0, sections)
    }

    fn file_of(generation: u64, sections: &[(GroupId, SectionContent)]) -> String {
        file_key(7, generation, 1, sections.iter().copied())
    }

    fn backup_files(names: &[String]) -> BackupFiles {
        BackupFiles::among(7, names.iter().cloned())
    }

    fn held(pieces: &[Piece]) -> Vec<SectionContent> {
        pieces.iter().map(|piece| piece.holds).collect()
    }

    #[test]
    fn the_newest_whole_state_counts_and_the_log_that_follows_it_without_a_gap() {
        let older = [
            file(&[(GroupId(2), state(10, 0, false))]),
            file(&[(GroupId(2), state(10, 1, true)), (GroupId(2), log(11, 20))]),
        ];
        let newest = [
            file(&[(GroupId(2), state(20, 0, false))]),
            file(&[(GroupId(2), state(20, 1, true))]),
        ];
        let others = [
            // Its middle is missing, and the other has no end.
            file(&[(GroupId(2), state(30, 0, false)), (GroupId(2), state(30, 2, true))]),
            file(&[(GroupId(2), state(40, 0, false))]),
            file(&[(GroupId(2), log(15, 25)), (GroupId(2), log(21, 23))]),
            file(&[(GroupId(2), log(26, 30)), (GroupId(2), log(32, 40))]),
            "00000000000000000000000000000007/record/x".into(),
            "y".into(),
        ];
        let names = [&older[..], &newest, &others].concat();
        let backup_files = backup_files(&names);
        let chain = backup_files.chain(GroupId(2));
        assert_eq!(held(&chain.state), [state(20, 0, false), state(20, 1, true)]);
        assert_eq!(held(&chain.log), [log(15, 25), log(26, 30)]);
        assert_eq!(chain.end(), Some(30));
        assert_eq!(backup_files.obsolete().cloned().collect::<Vec<_>>(), older);
    }

    /// The lost cluster wrote on, up to entry 30, after the restored one had begun at 10.
    #[test]
    fn what_a_lost_cluster_still_writes_is_no_part_of_the_restored_one() {
        let lost = [
            file(&[(GroupId(2), state(10, 0, true)), (GroupId(2), log(11, 30))]),
            file(&[(GroupId(2), state(40, 0, true))]),
        ];
        let restored = [
            file_of(1, &[(GroupId(2), state(12, 0, true))]),
            file_of(1, &[(GroupId(2), log(13, 15))]),
        ];
        assert_eq!(backup_files(&lost).generation(GroupId(2)), Some(0));
        let backup_files = backup_files(&[&lost[..], &restored].concat());
        assert_eq!(
            (
                backup_files.generation(GroupId(2)),
                backup_files.chain(GroupId(2)).end()
            ),
            (Some(1), Some(15))
        );
        assert_eq!(backup_files.obsolete().cloned().collect::<Vec<_>>(), lost);
    }

    #[test]
    fn a_file_stays_for_as_long_as_one_of_its_groups_needs_it() {
        let shared = file(&[(GroupId(1), log(5, 9)), (GroupId(2), log(3, 4))]);
        let first = file(&[(GroupId(1), state(4, 0, true))]);
        let second = file(&[(GroupId(2), state(2, 0, true))]);
        let mut names = vec![shared.clone(), first.clone(), second.clone()];
        assert_eq!(backup_files(&names).obsolete().count(), 0);
        names.push(file(&[(GroupId(1), state(9, 0, true))]));
        assert_eq!(backup_files(&names).obsolete().collect::<Vec<_>>(), [&first]);
        assert_eq!(held(&backup_files(&names).chain(GroupId(2)).log), [log(3, 4)]);
        names.push(file(&[(GroupId(2), state(4, 0, true))]));
        assert_eq!(
            backup_files(&names).obsolete().collect::<Vec<_>>(),
            [&shared, &first, &second]
        );
    }

    #[test]
    fn without_a_whole_state_nothing_can_be_restored_and_nothing_is_needless() {
        let names = [
            file(&[(GroupId(2), state(10, 0, false))]),
            file(&[(GroupId(2), log(0, 20))]),
        ];
        let backup_files = backup_files(&names);
        assert_eq!(backup_files.chain(GroupId(2)), Chain::default());
        assert_eq!(backup_files.chain(GroupId(2)).end(), None);
        assert_eq!(backup_files.obsolete().count(), 0);
    }
}
