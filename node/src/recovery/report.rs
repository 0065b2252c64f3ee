//! What a forced recovery keeps, and what may be lost.

use std::fmt;

use serde::Serialize;

use super::is_ahead;
use crate::ids::{GroupId, NodeId};
use crate::{
    backup::restore::{GroupFound, timestamp},
    identity::UniqueId,
    replication::{EntryId, LogEnd},
};

/// The report on a forced recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether nothing was changed.
    pub dry_run: bool,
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
    /// Corrupt records in the survivor's journal, whether or not a stream needs them.
    pub corrupt_records: u64,
    /// The groups.
    pub groups: Vec<GroupReport>,
}

/// What is kept of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// Where it is recovered from.
    pub source: Source,
    /// The last entry that is kept. Whatever the lost members acknowledged after it is lost.
    pub last: Option<EntryId>,
    /// The time of the last write that is kept, or of the backup, in Unix milliseconds, if it is known.
    pub as_of_ms: Option<u64>,
    /// How many of the last entries are kept although this node has no record of their commit.
    pub unconfirmed: u64,
}

/// Where a group is recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// The surviving directory.
    Directory,
    /// The backup, which is more recent.
    Backup,
    /// Neither has the group: all its streams are lost.
    Nothing,
}

impl GroupReport {
    pub(super) fn new(group: GroupId, log: Option<LogEnd>, backup: Option<&GroupFound>) -> Self {
        let last = log.map(|log| log.last);
        match backup.filter(|backup| is_ahead(backup, last)) {
            Some(&GroupFound { term, index, at_ms, .. }) => Self {
                group,
                source: Source::Backup,
                last: Some(EntryId { term, index }),
                as_of_ms: Some(at_ms),
                unconfirmed: 0,
            },
            None => Self {
                group,
                source: log.map_or(Source::Nothing, |_| Source::Directory),
                last,
                as_of_ms: log.and_then(|log| log.written_ms),
                unconfirmed: log.map_or(0, |log| log.unconfirmed),
            },
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {}", self.cluster)?;
        if !self.cluster_name.is_empty() {
            write!(f, " ({})", self.cluster_name)?;
        }
        writeln!(f, ", from node {}", self.node)?;
        let mut row = |[group, source, as_of, entry, term, unconfirmed]: [&str; 6]| {
            writeln!(
                f,
                "  {group:>5}  {source:<9}  {as_of:<24}  {entry:>10}  {term:>6}  {unconfirmed:>11}"
            )
        };
        row(["group", "source", "last write", "entry", "term", "unconfirmed"])?;
        for group in &self.groups {
            let source = match group.source {
                Source::Directory => "directory",
                Source::Backup => "backup",
                Source::Nothing => "ALL LOST",
            };
            let as_of = group.as_of_ms.map_or("unknown".into(), timestamp);
            let EntryId { term, index } = group.last.unwrap_or(EntryId { term: 0, index: 0 });
            let [number, index, term, unconfirmed] =
                [group.group.0.into(), index, term, group.unconfirmed].map(|it| it.to_string());
            row([&number, source, &as_of, &index, &term, &unconfirmed])?;
        }
        write!(
            f,
            "May be lost: writes that other nodes acknowledged after these entries. Unconfirmed entries are kept, although their clients \
             may have received no response."
        )?;
        if self.corrupt_records > 0 {
            write!(
                f,
                "\nCorrupt records: {}. They cannot be repaired after the recovery, so prefer a directory without any. Streams that need \
                 them must be trimmed or deleted before the cluster can grow; one in an entry that is not applied yet prevents the start.",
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
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_recovered_from_whichever_has_the_later_entry() {
        let log = |term, index| LogEnd {
            last: EntryId { term, index },
            unconfirmed: 2,
            written_ms: Some(1),
        };
        let backup = |term, index| GroupFound {
            group: GroupId(0),
            index,
            term,
            at_ms: 9,
        };
        let table = [
            (Some(log(3, 50)), None, Source::Directory, Some(50)),
            (Some(log(3, 50)), Some(backup(3, 50)), Source::Directory, Some(50)),
            (Some(log(3, 50)), Some(backup(3, 51)), Source::Backup, Some(51)),
            // The survivor was a deposed leader, and its last entries were never committed.
            (Some(log(3, 50)), Some(backup(4, 45)), Source::Backup, Some(45)),
            (None, Some(backup(1, 0)), Source::Backup, Some(0)),
            (None, None, Source::Nothing, None),
        ];
        for (log, backup, source, index) in table {
            let report = GroupReport::new(GroupId(0), log, backup.as_ref());
            assert_eq!(
                (report.source, report.last.map(|last| last.index)),
                (source, index),
                "{log:?} {backup:?}"
            );
        }
    }
}
