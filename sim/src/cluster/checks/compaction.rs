//! Observation of journal compaction: which chunks a node has relocated, and which segments remain on its disk.

use std::collections::{BTreeMap, BTreeSet};

use node::Node;
use node::ids::GroupId;
use storage::journal::inspect::{Detail, Ends, Segment, inspect};
use storage::journal::{Journal, RecordKind, Scanned};

use crate::cluster::Cluster;
use crate::cluster::chunks::{ChunkId, Contents};
use crate::cluster::machine::Machine;
use crate::disk::at_once;
use crate::invariant::Violation;
use crate::invariant::compaction_thresholds::{check_copied, is_sparse};

/// A journal when a segment was last sealed or freed.
#[derive(Default)]
pub(crate) struct Layout {
    /// The size of each sealed segment.
    sealed: BTreeMap<u64, u64>,
    /// See [`Contents::unjoined`].
    chunks: BTreeMap<(u64, ChunkId), (u64, u64)>,
}

/// Checks the chunks that have moved to another segment. An erasure rewrites segments regardless of thresholds.
pub(super) fn check_relocations(cluster: &Cluster, machine: &Machine, node: &Node) -> Result<(), Violation> {
    let segments = node.groups().journal().segments().into_iter();
    let sealed = segments.filter(|it| it.sealed).map(|it| (it.id, it.bytes)).collect();
    if cluster.state().has_erasures || machine.state().layout.sealed == sealed {
        return Ok(());
    }
    let chunks = Contents::of(&machine.index.rows()).unjoined.into_iter().collect();
    let layout = &mut machine.state().layout;
    let before = std::mem::replace(layout, Layout { sealed, chunks });
    let mut copied = BTreeMap::<u64, u64>::new();
    for (id, (segment, len)) in &layout.chunks {
        if let Some((from, _)) = before.chunks.get(id).filter(|(from, _)| from != segment) {
            *copied.entry(*from).or_default() += len;
        }
    }
    before.sealed.into_iter().try_for_each(|(segment, bytes)| {
        check_copied(machine.id, segment, bytes, copied.get(&segment).copied().unwrap_or(0))
    })
}

/// A segment file that is mostly dead, and that no log or Raft snapshot needs. A cluster at rest has none.
#[must_use]
pub fn uncompacted_segment(cluster: &Cluster) -> Option<String> {
    cluster.members().find_map(|machine| {
        let node = machine.node()?;
        let disk = machine.written_disk().mount();
        let report = at_once(inspect(disk, "journal", Detail::Segments));
        let segments = report.expect("a snapshot of a disk has no faults").segments;
        let mut live = BTreeMap::<u64, Vec<u64>>::new();
        for (_, chunk) in Contents::of(&machine.index.rows()).chunks {
            if let Some(at) = chunk.location.in_journal() {
                live.entry(at.segment).or_default().push(chunk.len.into());
            }
        }
        let is_unpinned = |it: &&Segment| it.ends == Ends::Sealed && !has_log_entries(&node, it);
        let mut unpinned = segments.iter().filter(is_unpinned);
        unpinned.find_map(|&Segment { id, end, .. }| {
            let chunks = live.remove(&id).unwrap_or_default();
            let live: u64 = chunks.iter().sum();
            (is_sparse(end, cluster.shape().groups, &chunks) && !may_resume_from(cluster, machine, id))
                .then(|| format!("n{} keeps segment {id}, with {live} of {end} bytes live", machine.id))
        })
    })
}

/// Whether a segment may have data of an interrupted Raft snapshot, which is kept until the group's next entry.
fn may_resume_from(cluster: &Cluster, machine: &Machine, segment: u64) -> bool {
    let (mut in_segment, mut unfinished) = (BTreeSet::new(), BTreeSet::new());
    let mut visit = |scanned: Scanned| {
        let Scanned::Record(record) = scanned else { return };
        if record.kind == RecordKind::Entry {
            unfinished.remove(&record.group);
        }
        // The term of such a record is the incarnation of its stream, or 0 for a local copy.
        if record.kind == RecordKind::Hot && record.term != 0 {
            unfinished.insert(record.group);
            in_segment.extend((record.location.position.segment == segment).then_some(record.group));
        }
    };
    let disk = machine.written_disk().mount();
    let options = cluster.journal_options(machine).expect("a running node has a journal");
    let replayed = at_once(Journal::replay_for_repair(&disk, "journal", &options, &mut visit));
    replayed.is_ok() && !in_segment.is_disjoint(&unfinished)
}

/// Whether a segment has entries that are not purged.
fn has_log_entries(node: &Node, segment: &Segment) -> bool {
    segment.groups.iter().any(|(group, records)| {
        let purged = || node.groups().status_of(GroupId(*group)).purged.map(|entry| entry.index);
        records.entries.is_some_and(|(_, last)| Some(last) > purged())
    })
}
