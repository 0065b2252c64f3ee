//! Backup chains: what can be restored of each group, by the names of the backup files.

use std::collections::BTreeMap;

use node_membership::identity::BackupPosition;
use node_model::ids::GroupId;
use storage::cold::ObjectInfo;

use super::format::{SectionContent, StateName, sections_in};

/// The backup files of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupFiles {
    files: Vec<File>,
    /// The complete states of each group, from the oldest to the newest.
    states: BTreeMap<GroupId, Vec<StoredState>>,
}

/// A complete state of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StoredState {
    /// Each restore begins a new history: no log of one generation follows a state of another.
    pub(super) generation: u64,
    pub(super) name: StateName,
    /// In order; at least one.
    pub(super) parts: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct File {
    key: String,
    len: Option<u64>,
    generation: u64,
    sections: Vec<(GroupId, SectionContent)>,
}

impl File {
    fn piece(&self, holds: SectionContent) -> Piece {
        Piece {
            key: self.key.clone(),
            holds,
            file_len: self.len,
            estimated_len: self.len.unwrap_or(0) / self.sections.len() as u64,
        }
    }
}

/// A section and its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The name of the file.
    pub key: String,
    /// What is in the section.
    pub holds: SectionContent,
    /// The length of the file, if the listing has it.
    pub(super) file_len: Option<u64>,
    /// An equal share of that.
    pub(super) estimated_len: u64,
}

/// What can be restored of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chain {
    /// The parts of a complete state, in order; none if there is none.
    pub state: Vec<Piece>,
    /// The pieces of the log after it, without a gap.
    pub log: Vec<Piece>,
}

impl Piece {
    /// The last entry in it.
    pub(super) fn end(&self) -> u64 {
        match self.holds {
            SectionContent::State { state, .. } => state.index,
            SectionContent::Log { to, .. } => to,
        }
    }
}

impl Chain {
    /// The last entry in it.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        self.last().map(Piece::end)
    }

    /// Its last piece.
    #[must_use]
    pub fn last(&self) -> Option<&Piece> {
        self.log.last().or(self.state.last())
    }
}

impl BackupFiles {
    /// Whether this generation of the cluster has written any of them.
    pub(super) fn has_generation(&self, generation: u64) -> bool {
        self.files.iter().any(|file| file.generation == generation)
    }

    /// Finds them among names; others are ignored.
    #[must_use]
    pub fn among(cluster: u128, names: impl IntoIterator<Item = String>) -> Self {
        Self::in_listing(cluster, names.into_iter().map(ObjectInfo::from))
    }

    /// The same among listed objects. CPU-bound for a long history.
    pub(super) fn in_listing(cluster: u128, objects: impl IntoIterator<Item = ObjectInfo>) -> Self {
        let file = |ObjectInfo { key, len, .. }| {
            let (generation, sections) = sections_in(cluster, &key)?;
            Some(File {
                key,
                len,
                generation,
                sections,
            })
        };
        let files: Vec<File> = objects.into_iter().filter_map(file).collect();
        // The parts of each state, and how many it must have.
        let mut found = BTreeMap::<_, (BTreeMap<u32, Piece>, Option<usize>)>::new();
        for file in &files {
            for &(group, holds) in &file.sections {
                if let SectionContent::State { state, part, is_last } = holds {
                    let (parts, count) = found.entry((group, file.generation, state)).or_default();
                    parts.insert(part, file.piece(holds));
                    *count = count.or(is_last.then_some(part.saturating_add(1) as usize));
                }
            }
        }
        let mut states = BTreeMap::<GroupId, Vec<StoredState>>::new();
        for ((group, generation, name), (parts, count)) in found {
            if Some(parts.len()) == count {
                let parts = parts.into_values().collect();
                states.entry(group).or_default().push(StoredState {
                    generation,
                    name,
                    parts,
                });
            }
        }
        Self { files, states }
    }

    /// The name, generation and sections of each file.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, u64, &[(GroupId, SectionContent)])> {
        self.files
            .iter()
            .map(|file| (&file.key[..], file.generation, &file.sections[..]))
    }

    /// The complete states of a group, from the oldest to the newest.
    pub(super) fn states(&self, group: GroupId) -> &[StoredState] {
        self.states.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The generation of the cluster that a group can be restored from.
    #[must_use]
    pub fn generation(&self, group: GroupId) -> Option<u64> {
        self.states(group).last().map(|state| state.generation)
    }

    /// The latest backup of a group.
    #[must_use]
    pub fn chain(&self, group: GroupId) -> Chain {
        let newest = self.states(group).last();
        newest.map_or_else(Chain::default, |state| self.chain_from(group, state, u64::MAX))
    }

    /// The chain whose last piece has this entry; empty if there is none.
    pub(super) fn chain_to(&self, group: GroupId, end: BackupPosition) -> Chain {
        let mut states = self.states(group).iter();
        let state = states.rfind(|state| state.generation == end.generation && state.name.index <= end.index);
        let chain = state.map(|state| self.chain_from(group, state, end.index));
        chain.filter(|chain| chain.end() >= Some(end.index)).unwrap_or_default()
    }

    /// A state and the log after it, up to the first gap or the piece with the entry `last`.
    pub(super) fn chain_from(&self, group: GroupId, state: &StoredState, last: u64) -> Chain {
        let mut logs = Vec::new();
        for file in self.files.iter().filter(|file| file.generation == state.generation) {
            for (_, holds) in file.sections.iter().filter(|(of, _)| *of == group) {
                if let SectionContent::Log { from, to } = *holds
                    && to > state.name.index
                {
                    logs.push((from, to, file));
                }
            }
        }
        logs.sort_unstable_by_key(|&(from, to, file)| (from, to, &file.key));
        let (mut log, mut end, mut rest) = (Vec::new(), state.name.index, &logs[..]);
        while end < last {
            // Among pieces that begin early enough, the one that reaches furthest.
            let (begun, later) = rest.split_at(rest.partition_point(|(from, ..)| *from <= end + 1));
            let Some(&(from, to, file)) = begun.iter().filter(|(_, to, _)| *to > end).max_by_key(|(_, to, _)| *to)
            else {
                break;
            };
            log.push(file.piece(SectionContent::Log { from, to }));
            (end, rest) = (to, later);
        }
        Chain {
            state: state.parts.clone(),
            log,
        }
    }

    /// The first state of this generation that a chain does not reach, because the log has a gap.
    pub(super) fn state_after(&self, group: GroupId, generation: u64, chain: &Chain) -> Option<&StoredState> {
        let mut states = self.states(group).iter();
        states.find(|state| state.generation == generation && Some(state.name.index) > chain.end())
    }

    /// Whether this generation has entries that a chain does not reach, because a file before them is missing.
    pub(super) fn has_log_after(&self, group: GroupId, generation: u64, chain: &Chain) -> bool {
        let files = self.files.iter().filter(|file| file.generation == generation);
        files.flat_map(|file| &file.sections).any(|(of, holds)| {
            *of == group && matches!(holds, SectionContent::Log { to, .. } if Some(*to) > chain.end())
        })
    }

    /// Whether a restore from one of these states, or from the newest of any group, reads one of these files.
    pub(super) fn needs_any(&self, kept: &BTreeMap<GroupId, &StoredState>, keys: &[String]) -> bool {
        let earliest = kept
            .iter()
            .map(|(group, state)| self.chain_from(*group, state, u64::MAX));
        let mut chains = earliest.chain(self.states.keys().map(|group| self.chain(*group)));
        !keys.is_empty()
            && chains.any(|chain| {
                chain
                    .state
                    .iter()
                    .chain(&chain.log)
                    .any(|piece| keys.contains(&piece.key))
            })
    }

    /// The files that the latest backup does not need: all groups in them have a newer state.
    pub fn obsolete(&self) -> impl Iterator<Item = &String> {
        self.before(BTreeMap::new())
    }

    /// The files that precede these states, and the newest state of any other group.
    pub(super) fn before<'a>(&'a self, kept: BTreeMap<GroupId, &'a StoredState>) -> impl Iterator<Item = &'a String> {
        let is_needless = move |generation: u64, group: &GroupId, holds: &SectionContent| {
            match (kept.get(group).copied().or(self.states(*group).last()), holds) {
                (None, _) => false,
                (Some(kept), _) if generation != kept.generation => generation < kept.generation,
                // A newer one may be in the making by a leader that has seen more.
                (Some(kept), SectionContent::State { state, .. }) => *state < kept.name,
                (Some(kept), SectionContent::Log { to, .. }) => *to <= kept.name.index,
            }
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
