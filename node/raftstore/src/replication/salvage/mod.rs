//! Salvage: the groups of a stopped node whose index or journal is damaged, as far as they can be read.
//!
//! | file | what it does |
//! |---|---|
//! | `readable` | passes over the corrupt blocks of the index |
//! | `repair` | reduces each stream to its intact bytes, in memory |
//! | `rewrite` | writes the result to a new journal and index, which replace the damaged ones; nothing else changes a file |
//! | `chunks`, `loss` | the chunks of one stream; what is reported |
//!
//! The log after the stored rows is applied in memory. A command that meets an unreadable row is skipped, and so are the later ones for
//! its stream, which is then reported as outdated.

mod chunks;
mod loss;
mod readable;
mod repair;
mod rewrite;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use node_model::ids::GroupId;
use node_model::stream::{Op, REGISTRY_GROUP, StreamName};
use openraft::entry::RaftEntry;
use storage::disk::Disk;
use storage::index::{Batch, Index};

use crate::keys::{Key, KeyRange, number};
use crate::objects::Store;
use crate::replication::{
    adapter::types::{Entry, log_id},
    error::StartError,
    group::status::EntryId,
    holes::first_generation,
    log::{
        GroupLog,
        codec::{decode_command, decode_entry, next_index},
        recovery::Recovery,
    },
    read::view::GroupView,
    repair::{exchange::read_entry, intact::clear_group},
    state_machine::{StateMachine, position::AppliedPosition},
    survey::{Steps, check_readable_layout, open_stopped, read_journal},
    suspects::{SUSPECTS_MAX, Suspects},
    truncation,
};
pub use loss::Loss;
use readable::ReadableRows;
pub use repair::Repaired;
pub use rewrite::Replacement;

/// The data of a stopped node.
pub struct CorruptDirectory {
    /// Its files, which are only read.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read.
    pub index: IndexRemains,
    /// Its object store, which is only read.
    pub cold: Option<Arc<Store>>,
    /// Its data id.
    pub identity: [u8; 16],
    /// How many groups the cluster has. `None`: as many as the journal or the index shows.
    pub groups: Option<u32>,
}

/// The two views of an index that may be corrupt.
pub struct IndexRemains {
    /// The index, as far as it can be opened.
    pub original: Arc<dyn Index>,
    /// An index of those of its files that are intact.
    pub intact_files: Arc<dyn Index>,
    /// Why `original` lacks a whole table, if it does.
    pub lost_table: Option<String>,
}

impl IndexRemains {
    /// For an index that is not divided into files.
    pub fn of(original: Arc<dyn Index>) -> Self {
        Self {
            original,
            intact_files: Arc::new(storage::memory::MemoryIndex::new()),
            lost_table: None,
        }
    }
}

/// What is left of the groups. Reads of single streams may still fail.
#[derive(Default)]
pub struct Salvaged {
    /// By group.
    pub views: Vec<GroupView>,
    /// The streams to which some command of the log could not be applied.
    pub outdated: BTreeSet<StreamName>,
    /// What is or may be missing besides.
    pub losses: Vec<Loss>,
    /// Whether a start would fail on the corrupt records of the journal, even one that accepts corrupt stream data.
    pub prevents_start: bool,
    /// Whether the journal has all its records, and a start accepts it.
    is_journal_intact: bool,
    /// The groups that may lack more than their latest writes.
    incomplete: BTreeSet<GroupId>,
    /// The groups with unreadable rows of subscriptions.
    lacking_subscriptions: BTreeSet<GroupId>,
}

impl Salvaged {
    /// Reads a directory. Blocks on the index.
    ///
    /// # Errors
    /// If the journal is not that of the directory, or the disk fails for another reason than damage.
    pub async fn open(directory: CorruptDirectory, steps: Steps<'_>) -> Result<Self, StartError> {
        let remains = directory.index;
        let rows = Arc::new(ReadableRows::new(remains.original, remains.intact_files));
        check_readable_layout(&*rows)?;
        let reading = read_journal(directory.disk, directory.identity, Recovery::for_salvage(), steps);
        let (journal, mut recovery, _) = reading.await?;
        let groups = match directory.groups {
            Some(groups) => groups,
            None => (recovery.last_group().max(last_group(&*rows)?)).map_or(0, |last| last.0 + 1),
        };
        let mut salvaged = Self {
            prevents_start: recovery.corruptions().len() > SUSPECTS_MAX,
            ..Self::default()
        };
        let mut positions = Vec::new();
        for group in GroupId::all(groups) {
            infer_generation(&rows, group)?;
            let position = AppliedPosition::load(&*rows, group).ok();
            let applied = position.as_ref().and_then(|position| position.applied);
            positions.push((position, recovery.purge_uncertain(group, applied).is_ok()));
        }
        // Before any group is replayed from its log alone, which would look complete.
        let index: Arc<dyn Index> = rows.clone();
        let checked = truncation::check_readable(&index, groups, journal.durable()).await;
        let is_missing = journal.segments().is_empty();
        if is_missing || recovery.final_gap().is_some() || matches!(checked, Err(StartError::Journal(_))) {
            let what = "the end of the journal is truncated or unreadable, so any stream may lack its latest writes";
            salvaged.losses.push(Loss::anywhere(what));
        }
        let corrupt: Vec<_> = recovery.corruptions().iter().map(|found| found.extent).collect();
        let logs = recovery.finish().ok();
        let has_logs = logs.is_some();
        salvaged.is_journal_intact = has_logs && corrupt.is_empty() && salvaged.losses.is_empty();
        let (mut logs, suspects) = (logs.unwrap_or_default(), Arc::new(Suspects::unattended()));
        for (group, (position, is_certain)) in GroupId::all(groups).zip(positions) {
            steps("logs replayed", group.0.into(), groups.into());
            let log = GroupLog::new(group, journal.clone(), 0, logs.remove(&group).unwrap_or_default());
            let log = log.reporting_to(suspects.clone());
            let first = log.state().first;
            let end = log.state().end();
            // The index may have applied entries that are unreadable at the end of the log.
            let applied = next_index(position.as_ref().and_then(|position| position.applied));
            let is_whole = is_certain && has_logs && log.first_replayable(&corrupt) == 0 && end >= applied;
            let next = match position {
                _ if is_whole && end > 0 => clear_group(&*rows, group).map(|()| Some(0))?,
                // Only the leader of other voters replaces entries, so without them no gap hides that.
                Some(position) if has_logs && (is_certain || !has_other_voters(&position)) => {
                    Some(applied).filter(|next| *next >= first)
                }
                Some(_) => None,
                None => forget_position(&rows, group).map(|()| None)?,
            };
            let open = || {
                let opened = open_stopped(log.clone(), rows.clone(), directory.cold.clone());
                opened.inspect(|machine| machine.state().expect_missing_rows())
            };
            let machine = match next {
                Some(next) => salvaged.replay(open, next).await?,
                None => {
                    let what = "the log does not continue the index, so any stream may lack its latest writes";
                    salvaged.lose(group, what);
                    open()?
                }
            };
            if next != Some(0) {
                salvaged.describe_holes(&rows, &machine);
                if let Some(cause) = &remains.lost_table {
                    let what = "a table of the index is lost, so any stream may be missing or outdated";
                    salvaged.lose(group, &format!("{what}: {cause}"));
                }
            }
            salvaged.views.push(GroupView { machine });
        }
        steps("logs replayed", groups.into(), groups.into());
        Ok(salvaged)
    }

    /// Whether every log is whole, or continues the backup of its group, which ends with the given entry. A start then
    /// needs nothing of the index.
    #[must_use]
    pub fn continues(&self, backups: &BTreeMap<GroupId, EntryId>) -> bool {
        let continues = |GroupView { machine }: &GroupView| {
            let first = machine.log.state().first;
            let reaches_log =
                |end: &EntryId| end.index + 1 >= first && machine.log.includes(log_id(end.term, end.index));
            first == 0 || backups.get(&machine.group).is_some_and(reaches_log)
        };
        self.is_journal_intact && self.views.iter().all(continues)
    }

    /// Why the groups may lack writes although the directory is intact.
    #[must_use]
    pub fn left_to_peers(&self) -> Vec<Loss> {
        let loss = |GroupView { machine }: &GroupView| {
            let what = match machine.is_released() {
                true => "this node has no replica of it",
                false if has_other_voters(machine.state().position()) => {
                    "it has other replicas, which may have later writes"
                }
                false => return None,
            };
            Some(Loss::in_group(machine.group, what))
        };
        self.views.iter().filter_map(loss).collect()
    }

    fn lose(&mut self, group: GroupId, what: &str) {
        self.incomplete.insert(group);
        self.losses.push(Loss::in_group(group, what));
    }

    /// Applies the log from entry `next` on. As in a forced recovery, entries count even if they are not known to be committed.
    async fn replay(
        &mut self,
        open: impl Fn() -> io::Result<Arc<StateMachine>>,
        next: u64,
    ) -> io::Result<Arc<StateMachine>> {
        let mut machine = open()?;
        let end = machine.log.state().end();
        for index in next..end {
            let Some(encoded) = encoded_entry(&machine, index).await else {
                self.describe_unapplied(&machine, index).await;
                break;
            };
            let (entry, stream) = (decode_entry(&encoded)?, stream_of(&encoded));
            if stream.as_ref().is_none_or(|stream| !self.outdated.contains(stream)) {
                if machine.apply(std::slice::from_ref(&entry)).is_ok() {
                    continue;
                }
                // Its memory may be ahead of its rows.
                machine = open()?;
                self.incomplete.insert(machine.group);
                self.outdated.extend(stream);
            }
            machine.apply(&[Entry::new_blank(entry.log_id)])?;
        }
        Ok(machine)
    }

    /// Reports the entries from a corrupt one on. They cannot be applied: that one may belong to any stream, whose
    /// later appends would then get other offsets.
    async fn describe_unapplied(&mut self, machine: &StateMachine, corrupt: u64) {
        let (group, end) = (machine.group, machine.log.state().end());
        let (mut streams, mut unknown) = (BTreeSet::new(), 1);
        for index in corrupt + 1..end {
            match encoded_entry(machine, index).await {
                Some(encoded) => streams.extend(stream_of(&encoded)),
                None => unknown += 1,
            }
        }
        let lost = end - corrupt;
        let what = format!(
            "entry {corrupt} is corrupt, so the last {lost} writes are lost; the streams of {unknown} of them are unknown"
        );
        self.prevents_start = true;
        self.losses.push(Loss::in_group(group, &what));
        let named = |stream| Loss::of_stream(group, stream, "it lacks its latest writes");
        self.losses.extend(streams.iter().map(named));
    }

    /// Reports the holes among the rows that an archive keeps. A row that was only in a corrupt block leaves no other
    /// trace.
    fn describe_holes(&mut self, rows: &ReadableRows, machine: &StateMachine) {
        let (group, generation) = (machine.group, machine.state().generation());
        let within = |range: KeyRange| {
            let holes = rows.holes.iter();
            holes.filter(move |hole| hole.start < range.to && range.from < hole.end)
        };
        let streams = KeyRange::streams(group, generation);
        let name = |row: Option<&[u8]>| match Key::decode(row.filter(|key| streams.contains(key))?) {
            Ok(Key::Stream { bucket, name, .. }) => Some(StreamName::from_parts(bucket, name).path()),
            _ => None,
        };
        for hole in within(streams.clone()) {
            // A hole begins directly after a key.
            let after = name(hole.start.strip_suffix(&[0]));
            let next = rows.original.scan(&hole.end, &streams.to, 1).unwrap_or_default();
            let before = name(next.first().map(|(key, _)| &key[..]));
            let range = match (after, before) {
                (Some(after), Some(before)) => format!(" between {after} and {before}"),
                (Some(after), None) => format!(" after {after}"),
                (None, Some(before)) => format!(" before {before}"),
                (None, None) => String::new(),
            };
            self.lose(
                group,
                &format!("streams{range} may be missing, because their rows are unreadable"),
            );
        }
        let has_hole = |range| within(range).next().is_some();
        if has_hole(KeyRange::all_producers(group, generation)) {
            self.lose(
                group,
                "some producers may be missing, so their retries may be appended again",
            );
        }
        if group == REGISTRY_GROUP && has_hole(KeyRange::buckets(group, generation)) {
            self.lose(group, "some buckets may be missing, or have an outdated retention");
        }
        if has_hole(KeyRange::subscription_rows(group, generation)) {
            self.lacking_subscriptions.insert(group);
            self.lose(
                group,
                "some subscriptions may be missing, and the positions of others missing or outdated",
            );
        }
    }
}

fn has_other_voters(position: &AppliedPosition) -> bool {
    position.membership.membership().voter_ids().count() > 1
}

/// `None`: the entry is unreadable.
async fn encoded_entry(machine: &StateMachine, index: u64) -> Option<Bytes> {
    let term = machine.log.state().slot(index).map_or(0, |slot| slot.term);
    Some(read_entry(machine, term, index).await?.concat().into())
}

/// The stream that an entry writes to, unless it concerns the whole group.
fn stream_of(encoded: &Bytes) -> Option<StreamName> {
    let command = decode_command(encoded)?;
    let is_for_group = matches!(
        command.op,
        Op::Bucket(_) | Op::Tiered(_) | Op::Clip(_) | Op::Carve(_) | Op::Subscription(_) | Op::StartHistory { .. }
    );
    (!is_for_group).then_some(command.stream)
}

/// The highest group that has an applied position.
fn last_group(index: &dyn Index) -> io::Result<Option<GroupId>> {
    let group = GroupId(0);
    let last = index.last(&Key::Applied { group }.encode(), &Key::Generation { group }.encode())?;
    Ok(last.and_then(|(key, _)| match Key::decode(&key) {
        Ok(Key::Applied { group }) => Some(group),
        _ => None,
    }))
}

/// Takes the generation of a group from its rows, if the row that names it is unreadable. With a wrong one, the group
/// would look empty.
fn infer_generation(rows: &ReadableRows, group: GroupId) -> io::Result<()> {
    let key = Key::Generation { group }.encode();
    if rows.get(&key).is_ok() {
        return Ok(());
    }
    let mut batch = Batch::default();
    batch.put(key, number::encode(first_generation(rows, group)?));
    rows.write(batch)
}

/// Makes a group readable whose applied position is not.
fn forget_position(rows: &ReadableRows, group: GroupId) -> io::Result<()> {
    let mut batch = Batch::default();
    batch.delete(Key::Applied { group }.encode());
    rows.write(batch)
}
