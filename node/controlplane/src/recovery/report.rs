//! What a forced recovery keeps, and what may be lost.

use std::{cmp::Reverse, fmt};

use node_coldstorage::backup::restore::{GroupFound, timestamp};
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, NodeId};
use node_policy::decision_row::DecisionRow;
use node_raftstore::replication::{EntryId, LogEnd, Loss};
use serde::Serialize;

/// What a recovery does, from the least destructive on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It repairs files that hold no stream data. The node continues as the same member.
    RepairFiles,
    /// The same, and the next start builds a new index from the backup and the log.
    RebuildIndex,
    /// It makes the node the only member, with the journal and the index that it has.
    Force,
    /// The same with a new journal and index, which have what is intact of the damaged ones.
    Rebuild,
}

impl Action {
    /// Whether the node continues as the same member, so that clients see no restore.
    #[must_use]
    pub fn keeps_member(self) -> bool {
        matches!(self, Self::RepairFiles | Self::RebuildIndex)
    }
}

/// The report on a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// What is done.
    pub action: Action,
    /// What is wrong with the directory, in words.
    pub damage: Vec<String>,
    /// What that costs.
    pub losses: Vec<Loss>,
    /// The folder of the data directory that keeps what is replaced, if anything is.
    pub kept_in: Option<String>,
    /// The cluster, which keeps its id.
    pub cluster: UniqueId,
    /// Its name.
    pub cluster_name: String,
    /// The surviving node.
    pub node: NodeId,
    /// The nodes whose directories are no longer members.
    pub fenced: Vec<NodeId>,
    /// Members that are running, and must be stopped first.
    pub running: Vec<NodeId>,
    /// The restore counter afterwards.
    pub restores: u64,
    /// Corrupt records in the journals that groups are recovered from, whether or not a stream needs them. After a
    /// recovery that has repaired any, those that are left.
    pub corrupt_records: u64,
    /// The groups.
    pub groups: Vec<GroupReport>,
    /// Other effects that the operator may not expect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What is kept of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// Where it is recovered from.
    pub source: Source,
    /// The node whose directory that is.
    pub node: Option<NodeId>,
    /// The position of that directory among the other ones, unless it is the survivor's.
    #[serde(skip)]
    pub(super) directory: Option<usize>,
    /// Whether the backup is the source only because the directories that are as recent have corrupt records.
    #[serde(skip)]
    pub(super) replaces_corrupt_copy: bool,
    /// The last entry that is kept. Whatever the lost members acknowledged after it is lost.
    pub last: Option<EntryId>,
    /// The time of the last write that is kept, or of the backup, in Unix milliseconds, if it is known.
    pub as_of_ms: Option<u64>,
    /// How many of the last entries are kept although their directory has no record of their commit.
    pub unconfirmed: u64,
    /// How many entries after the last one are lost although a directory records their commit. More may be.
    pub lost: u64,
}

/// What one directory has of a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replica {
    /// See [`GroupReport::directory`].
    pub(super) directory: Option<usize>,
    pub(super) node: NodeId,
    /// `None`: it is no copy.
    pub(super) end: Option<LogEnd>,
    /// How many entries it knows to be committed.
    pub(super) committed: u64,
    /// Those of its whole journal.
    pub(super) corrupt_records: u64,
}

/// Where a group is recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// A surviving directory.
    Directory,
    /// The backup, which is more recent.
    Backup,
    /// Neither has the group: all its streams are lost.
    Nothing,
}

/// Whether a backup has committed entries that a log lacks. By Raft's log matching, the greater last entry has the other's committed ones.
pub(super) fn is_ahead(backup: &GroupFound, last: Option<EntryId>) -> bool {
    Some((backup.term, backup.index)) > last.map(|last| (last.term, last.index))
}

impl GroupReport {
    /// Chooses the copy with the greatest last entry. Of equal ones the survivor's needs no import, and then the least corrupt is best.
    /// The import repairs it from the other directories; if those that are as recent are corrupt as well, an equal backup is better.
    pub(super) fn new(group: GroupId, replicas: &[Replica], backup: Option<&GroupFound>) -> Self {
        let copies = replicas.iter().filter_map(|replica| Some((replica, replica.end?)));
        let best = copies
            .max_by_key(|(replica, end)| (end.last, replica.directory.is_none(), Reverse(replica.corrupt_records)));
        let mut report = Self {
            group,
            source: Source::Nothing,
            node: None,
            directory: None,
            replaces_corrupt_copy: false,
            last: None,
            as_of_ms: None,
            unconfirmed: 0,
            lost: 0,
        };
        let last = best.map(|(_, end)| end.last);
        let is_intact = |it: &Replica| it.corrupt_records == 0 && it.end.map(|end| end.last) == last;
        let backup_end = backup.map(|&GroupFound { term, index, .. }| EntryId { term, index });
        report.replaces_corrupt_copy = last.is_some() && backup_end == last && !replicas.iter().any(is_intact);
        let backup = backup.filter(|backup| is_ahead(backup, last) || report.replaces_corrupt_copy);
        if let Some(&GroupFound { term, index, at_ms, .. }) = backup {
            report.source = Source::Backup;
            report.last = Some(EntryId { term, index });
            report.as_of_ms = Some(at_ms);
        } else if let Some((replica, end)) = best {
            report.source = Source::Directory;
            report.node = Some(replica.node);
            report.directory = replica.directory;
            report.last = last;
            report.as_of_ms = end.written_ms;
            report.unconfirmed = end.unconfirmed;
        }
        let committed = replicas.iter().map(|replica| replica.committed).max().unwrap_or(0);
        report.lost = committed.saturating_sub(report.last.map_or(0, |last| last.index + 1));
        report
    }

    /// The rule by which the copy was chosen.
    pub(super) fn row(&self) -> DecisionRow {
        match self.source {
            Source::Directory if self.directory.is_none() => DecisionRow::RecoveryOwnDirectory,
            Source::Directory => DecisionRow::RecoveryOtherDirectory,
            Source::Backup if self.replaces_corrupt_copy => DecisionRow::RecoveryIntactBackup,
            Source::Backup => DecisionRow::RecoveryNewerBackup,
            Source::Nothing => DecisionRow::RecoveryLostGroup,
        }
    }
}

/// Groups or nodes, as `--accept-loss` and `--lost` take them.
pub(super) fn list(ids: &[impl ToString]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

impl Report {
    /// The groups that are recovered from the node's own directory.
    pub(super) fn own_groups(&self) -> Vec<GroupId> {
        let is_own = |group: &&GroupReport| group.source == Source::Directory && group.directory.is_none();
        self.groups.iter().filter(is_own).map(|group| group.group).collect()
    }

    /// Whether a rebuild is known to lose anything.
    pub(super) fn is_lossy_rebuild(&self) -> bool {
        self.action == Action::Rebuild && (!self.losses.is_empty() || self.groups.iter().any(|group| group.lost > 0))
    }

    fn write_diagnosis(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for damage in &self.damage {
            writeln!(f, "Damage: {damage}.")?;
        }
        match self.action {
            Action::RepairFiles => writeln!(f, "Repair: only these files are written again. Nothing is lost.")?,
            Action::RebuildIndex => writeln!(
                f,
                "Repair: the next start builds a new index from the backup and the log. Nothing is lost."
            )?,
            Action::Rebuild => writeln!(
                f,
                "Repair: a new journal and a new index get everything that is intact."
            )?,
            Action::Force => {}
        }
        if self.action == Action::Rebuild && !self.is_lossy_rebuild() {
            writeln!(f, "The damage costs no stream data.")?;
        }
        // Names of streams may have control characters.
        let printable = |loss: &Loss| loss.to_string().replace(char::is_control, "?");
        (self.losses.iter()).try_for_each(|loss| writeln!(f, "Lost: {}.", printable(loss)))?;
        (self.kept_in.iter()).try_for_each(|folder| writeln!(f, "Kept: what is replaced, in `{folder}`."))
    }

    /// The groups of which there is no copy.
    #[must_use]
    pub fn lost_groups(&self) -> Vec<GroupId> {
        let lost = self.groups.iter().filter(|group| group.source == Source::Nothing);
        lost.map(|group| group.group).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {}", self.cluster)?;
        if !self.cluster_name.is_empty() {
            write!(f, " ({})", self.cluster_name)?;
        }
        writeln!(f, ", from node {}", self.node)?;
        self.write_diagnosis(f)?;
        if self.action.keeps_member() {
            return f.write_str("The node remains the same member of its cluster.");
        }
        let mut row = |[group, source, as_of, entry, term, unconfirmed]: [&str; 6]| {
            writeln!(
                f,
                "  {group:>5}  {source:<9}  {as_of:<24}  {entry:>10}  {term:>6}  {unconfirmed:>11}"
            )
        };
        row(["group", "source", "last write", "entry", "term", "unconfirmed"])?;
        for group in &self.groups {
            let source = match (group.source, group.directory.and(group.node)) {
                (Source::Directory, None) => "directory".into(),
                (Source::Directory, Some(node)) => format!("node {node}"),
                (Source::Backup, _) => "backup".into(),
                (Source::Nothing, _) => "ALL LOST".into(),
            };
            let as_of = group.as_of_ms.map_or("unknown".into(), timestamp);
            let EntryId { term, index } = group.last.unwrap_or(EntryId { term: 0, index: 0 });
            let [number, index, term, unconfirmed] =
                [group.group.0.into(), index, term, group.unconfirmed].map(|it| it.to_string());
            row([&number, &source, &as_of, &index, &term, &unconfirmed])?;
        }
        write!(
            f,
            "May be lost: writes that were acknowledged after these entries. Unconfirmed entries are kept, although their clients \
             may have received no response.\nTTLs restart. Streams past their expiry time, and data past its retention, \
             expire at once."
        )?;
        for group in self
            .groups
            .iter()
            .filter(|group| group.lost > 0 && group.last.is_some())
        {
            let (number, lost) = (group.group, group.lost);
            write!(
                f,
                "\nOut of date: the copy of group {number} lacks at least {lost} committed entries."
            )?;
        }
        let lost = list(&self.lost_groups());
        if self.dry_run && !lost.is_empty() {
            write!(
                f,
                "\nNo copy of group {lost}: add a directory that has one with `--from DIR`, or pass `--accept-loss {lost}`."
            )?;
        }
        if self.corrupt_records > 0 {
            write!(
                f,
                "\nCorrupt records: {}. The recovery repairs them from any directory given with `--from` that has them intact; \
                 afterwards they cannot be repaired. Streams that need them must be trimmed or deleted before the cluster can grow; one in \
                 an entry that is not applied yet prevents the start.",
                self.corrupt_records
            )?;
        }
        let list = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        if !self.fenced.is_empty() {
            write!(f, "\nFenced: the data directories of nodes {}.", list(&self.fenced))?;
        }
        if !self.running.is_empty() {
            write!(
                f,
                "\nStill running, so a recovery would be rejected: nodes {}.",
                list(&self.running)
            )?;
        }
        self.warnings
            .iter()
            .try_for_each(|warning| write!(f, "\nWarning: {warning}."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The replica of node `number`; node 0 is the survivor.
    fn replica(number: usize, last: Option<(u64, u64)>) -> Replica {
        Replica {
            directory: number.checked_sub(1),
            node: NodeId(number as u64),
            end: last.map(|(term, index)| LogEnd {
                last: EntryId { term, index },
                unconfirmed: 2,
                written_ms: Some(1),
            }),
            committed: 0,
            corrupt_records: 0,
        }
    }

    #[test]
    fn a_group_is_recovered_from_whichever_has_the_latest_entry() {
        use Source::{Backup, Directory, Nothing};
        // The last entries of the survivor, another directory and the backup. Then the source, its node and its last index.
        let table = [
            (Some((3, 50)), None, None, (Directory, Some(0), Some(50))),
            (
                Some((3, 50)),
                Some((3, 50)),
                Some((3, 50)),
                (Directory, Some(0), Some(50)),
            ),
            (Some((3, 50)), None, Some((3, 51)), (Backup, None, Some(51))),
            (
                Some((3, 50)),
                Some((3, 52)),
                Some((3, 51)),
                (Directory, Some(1), Some(52)),
            ),
            // The survivor was a deposed leader, and its last entries were never committed.
            (Some((3, 50)), None, Some((4, 45)), (Backup, None, Some(45))),
            (Some((3, 50)), Some((4, 45)), None, (Directory, Some(1), Some(45))),
            (None, Some((1, 9)), Some((1, 9)), (Directory, Some(1), Some(9))),
            (None, None, Some((1, 0)), (Backup, None, Some(0))),
            (None, None, None, (Nothing, None, None)),
        ];
        for (own, other, backup, expected) in table {
            let backup = backup.map(|(term, index)| GroupFound {
                group: GroupId(0),
                index,
                term,
                at_ms: 9,
            });
            let report = GroupReport::new(GroupId(0), &[replica(0, own), replica(1, other)], backup.as_ref());
            let (node, index) = (report.node.map(|node| node.0), report.last.map(|last| last.index));
            assert_eq!((report.source, node, index), expected, "{own:?} {other:?} {backup:?}");
            let details = match report.source {
                Directory => (Some(1), 2),
                Backup => (Some(9), 0),
                Nothing => (None, 0),
            };
            assert_eq!((report.as_of_ms, report.unconfirmed), details, "{report:?}");
        }
    }

    #[test]
    fn an_intact_copy_is_preferred_and_a_released_replica_shows_what_it_lacks() {
        let mut replicas = [replica(0, None), replica(1, Some((3, 50))), replica(2, Some((3, 50)))];
        replicas[0].committed = 61;
        replicas[2].corrupt_records = 1;
        let report = GroupReport::new(GroupId(0), &replicas, None);
        assert_eq!((report.directory, report.lost), (Some(0), 10));
    }

    #[test]
    fn an_equal_backup_replaces_copies_that_are_all_corrupt() {
        // The corrupt records of two equal directories, the last index of the backup, and the source.
        let table = [
            ([1, 1], 50, Source::Backup),
            ([1, 0], 50, Source::Directory),
            ([1, 1], 49, Source::Directory),
        ];
        for (corrupt, index, expected) in table {
            let mut replicas = [replica(0, Some((3, 50))), replica(1, Some((3, 50)))];
            [replicas[0].corrupt_records, replicas[1].corrupt_records] = corrupt;
            let (group, term, at_ms) = (GroupId(0), 3, 9);
            let report = GroupReport::new(
                group,
                &replicas,
                Some(&GroupFound {
                    group,
                    index,
                    term,
                    at_ms,
                }),
            );
            assert_eq!(report.source, expected, "{corrupt:?}, {index}");
            assert_eq!(report.replaces_corrupt_copy, expected == Source::Backup);
        }
    }
}
