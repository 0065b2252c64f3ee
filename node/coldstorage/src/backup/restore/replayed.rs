//! A replayed backup, with what was deleted on the way.
//!
//! Deleted streams keep their bytes as they would for a slow reader. So one replay yields each of them in its last
//! state, however many deletions there were.
//!
//! | file | holds |
//! |---|---|
//! | `observer` | replays a log, and stops before each command that may remove something |
//! | `stream` | reads a stream, also a deleted one |
//! | `cursors` | how far subscriptions had processed a stream |
//! | `reports` | what the commands of a wake acknowledge |

mod cursors;
mod observer;
mod reports;
mod stream;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use node_dataplane::service::revocations;
use node_model::ids::GroupId;
use node_model::stream::{REGISTRY_GROUP, Retention, StreamName, StreamRow, group_of};
use node_policy::access::Revoked;
use node_raftstore::replication::{GroupView, Groups};

use super::{RestoreError, registers};
pub use cursors::PastCursor;
pub(super) use observer::Observer;
pub use stream::PastStream;

/// What happened to a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionKind {
    Deleted,
    Expired,
    /// A request removed its oldest data, or changed its retention. The routine work of a retention is not listed.
    Trimmed,
}

impl DeletionKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Expired => "expired",
            Self::Trimmed => "trimmed",
        }
    }
}

/// A command that removed data.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The stream just before it. Its data is there only with [`Keep::Streams`], and not after a trim.
    pub stream: PastStream,
    pub kind: DeletionKind,
    /// Its commit time, in Unix milliseconds.
    pub at_ms: u64,
    /// How many bytes it removed.
    pub bytes: u64,
    /// Whether the name is known to be in use since before it, because a restore has returned to an earlier time.
    pub is_rolled_back: bool,
    /// Its place in the log of its group.
    index: u64,
}

/// What a replay keeps besides the list of deletions. Each includes the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keep {
    Nothing,
    /// The cursors that subscriptions had in deleted streams.
    Cursors,
    /// The deleted streams and buckets.
    Streams,
}

/// A group at the end of a log without gaps.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) generation: u64,
    pub(super) group: GroupId,
    pub(super) view: GroupView,
}

/// The result of one or more replays. The caller [shuts it down](History::shutdown).
#[derive(Default)]
pub struct History {
    /// By generation and time; those of one stream are in the order of its log.
    pub deletions: Vec<Deletion>,
    /// The default retention of each bucket that was deleted.
    pub deleted_buckets: BTreeMap<String, Retention>,
    /// In the order of their replay.
    pub(super) parts: Vec<Part>,
    running: Vec<Groups>,
    /// The sources of deleted forks, by name and incarnation.
    sources: BTreeMap<(StreamName, u64), Vec<PastStream>>,
    cursors: cursors::Cursors,
    /// The last erasure of each generation.
    erasures: BTreeMap<u64, registers::ErasureRecord>,
}

impl History {
    /// A history that begins with these groups, and takes over their shutdown.
    pub(super) fn of_groups(generation: u64, groups: &Groups) -> Self {
        let part = |group| Part {
            generation,
            group,
            view: groups.view(group),
        };
        Self {
            parts: groups.ids().map(part).collect(),
            running: vec![groups.clone()],
            ..Self::default()
        }
    }

    /// A history that ends with these replicas, by group, and has no deletions.
    #[must_use]
    pub fn of_views(views: Vec<GroupView>) -> Self {
        let part = |(group, view)| Part {
            generation: 0,
            group: GroupId(group),
            view,
        };
        Self {
            parts: (0..).zip(views).map(part).collect(),
            ..Self::default()
        }
    }

    /// Takes over the shutdown of these groups.
    pub(super) fn adopt(&mut self, groups: &Groups) {
        self.running.push(groups.clone());
    }

    /// Stops its groups. Nothing can be read afterwards.
    pub async fn shutdown(&self) {
        for groups in &self.running {
            groups.shutdown().await;
        }
    }

    /// The selected streams that exist at its end, by name. It scans all streams.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn streams(&self, is_selected: &dyn Fn(&StreamName) -> bool) -> io::Result<Vec<PastStream>> {
        let mut streams = Vec::new();
        for part in self.ends() {
            part.view.each_stream(|name, row| {
                if !row.is_tombstone && !name.is_reserved() && is_selected(name) {
                    streams.push(PastStream::new(part, name, Arc::new(row.clone())));
                }
                Ok(())
            })?;
        }
        streams.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(streams)
    }

    /// The buckets that exist at its end, with their default retention.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn buckets(&self) -> io::Result<BTreeMap<String, Retention>> {
        let mut buckets = BTreeMap::new();
        if let Some(Part { view, .. }) = self.parts_of(REGISTRY_GROUP).next_back() {
            for name in view.buckets("", None, usize::MAX)? {
                let row = view.bucket(&name)?.0.filter(|_| !StreamName::is_reserved_bucket(&name));
                buckets.extend(row.map(|row| (name, row.retention)));
            }
        }
        Ok(buckets)
    }

    /// The row that this incarnation of a stream has at its end, unless it is deleted.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn survivor(&self, stream: &PastStream) -> io::Result<Option<Arc<StreamRow>>> {
        let end = self.parts_of(stream.part.group).next_back().unwrap_or(&stream.part);
        let row = end.view.row(&stream.name)?;
        Ok(row.filter(|row| !row.is_tombstone && stream.is_incarnation(row)))
    }

    /// Whether its cluster had access rules at any time of it. If the record is unreadable, it may have had.
    #[must_use]
    pub fn was_protected(&self) -> bool {
        let mut parts = self.parts_of(self.group_of(&StreamName::revocations()));
        parts.any(|part| revocations::was_protected(&part.view).unwrap_or(true))
    }

    /// The tokens that were revoked at any time of it.
    ///
    /// # Errors
    /// If their register cannot be read.
    pub async fn revoked(&self) -> Result<Revoked, RestoreError> {
        let mut revoked = Revoked::new();
        for part in self.parts_of(self.group_of(&StreamName::revocations())) {
            revoked.extend(registers::revoked_in(&part.view).await?);
        }
        Ok(revoked)
    }

    /// When the last erasure began, in Unix milliseconds.
    #[must_use]
    pub fn erased_ms(&self) -> Option<u64> {
        self.erasures.values().map(|record| record.erasure.began_ms).max()
    }

    /// Whether an erasure has followed a deletion.
    #[must_use]
    pub fn is_erased(&self, deletion: &Deletion) -> bool {
        let Part { generation, group, .. } = deletion.stream.part;
        // The two times are from different clocks, so the place in the log counts too.
        let cut = self
            .erasures
            .get(&generation)
            .and_then(|record| record.cuts.get(group.index()));
        Some(deletion.at_ms) <= self.erased_ms() || Some(&deletion.index) <= cut
    }

    /// Records the last erasure in these groups.
    pub(super) async fn read_erasure(&mut self, groups: &Groups, generation: u64) -> Result<(), RestoreError> {
        if let Some(record) = registers::erasure(groups).await? {
            self.erasures.insert(generation, record);
        }
        Ok(())
    }

    /// Sorts the deletions, and finds those that were rolled back.
    ///
    /// The backup does not record to which entry a generation returned. But a name has one stream at a time, and an
    /// incarnation is a log index: if the name's next stream has a lower one than a deletion, the log was cut before it.
    pub(super) fn conclude(&mut self) -> io::Result<()> {
        let mut deletions = std::mem::take(&mut self.deletions);
        deletions.sort_by_key(|deletion| (deletion.stream.part.generation, deletion.at_ms));
        // The generation and incarnation of each name's next stream.
        let mut next = BTreeMap::new();
        for deletion in deletions.iter_mut().rev().filter(|it| it.kind != DeletionKind::Trimmed) {
            let PastStream { name, row, part, .. } = &deletion.stream;
            let mut successor = next.get(name).copied();
            if let (None, Some(end)) = (successor, self.parts_of(part.group).next_back()) {
                let row = end.view.row(name)?.filter(|row| !row.is_tombstone);
                successor = row.map(|row| (end.generation, row.incarnation));
            }
            deletion.is_rolled_back = successor
                .is_some_and(|(generation, incarnation)| generation > part.generation && incarnation < deletion.index);
            if !deletion.is_rolled_back {
                next.insert(name.clone(), (part.generation, row.incarnation));
            }
        }
        self.deletions = deletions;
        Ok(())
    }

    fn group_count(&self) -> u32 {
        // Without running groups, each has one part.
        let parts = self.parts.len().max(1) as u32;
        self.running.first().map_or(parts, Groups::count)
    }

    pub(super) fn group_of(&self, name: &StreamName) -> GroupId {
        group_of(name, self.group_count())
    }

    fn parts_of(&self, group: GroupId) -> impl DoubleEndedIterator<Item = &Part> {
        self.parts.iter().filter(move |part| part.group == group)
    }

    fn ends(&self) -> impl Iterator<Item = &Part> {
        GroupId::all(self.group_count()).filter_map(|group| self.parts_of(group).next_back())
    }
}
