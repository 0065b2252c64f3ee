//! Salvage: the groups of a stopped node whose index is corrupt, as far as they can be read. No file is changed.
//!
//! The log after the stored rows is applied in memory. A command that meets an unreadable row is skipped, and so are the later ones for
//! its stream, which is then reported instead of being returned in an outdated state.

mod readable;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use node_model::ids::GroupId;
use node_model::stream::{Op, REGISTRY_GROUP, StreamName};
use openraft::entry::RaftEntry;
use storage::disk::Disk;
use storage::index::{Batch, Index};

use crate::keys::{Key, KeyRange, number};
use crate::objects::Store;
use crate::replication::{
    adapter::types::Entry,
    error::StartError,
    holes::first_generation,
    log::{
        GroupLog,
        codec::{decode_command, decode_entry, next_index},
    },
    read::view::GroupView,
    repair::{exchange::read_entry, intact::clear_group},
    state_machine::{StateMachine, position::AppliedPosition},
    survey::{check_readable_layout, open_stopped, read_journal},
    truncation,
};
use readable::ReadableRows;

/// The data of a stopped node.
pub struct CorruptDirectory {
    /// Its files, which are only read.
    pub disk: Arc<dyn Disk>,
    /// Its index, which is only read.
    pub index: Arc<dyn Index>,
    /// An index of those files of `index` that are intact.
    pub intact_files: Arc<dyn Index>,
    /// Its object store, which is only read.
    pub cold: Option<Arc<Store>>,
    /// Its data id.
    pub identity: [u8; 16],
    /// How many groups the cluster has.
    pub groups: u32,
}

/// What is left of the groups. Reads of single streams may still fail.
#[derive(Default)]
pub struct Salvaged {
    /// By group.
    pub views: Vec<GroupView>,
    /// The streams to which some command of the log could not be applied.
    pub outdated: BTreeSet<StreamName>,
    /// What may be missing besides, in words: the names of those streams are not known.
    pub losses: Vec<String>,
}

impl Salvaged {
    /// Reads a directory. Blocks on the index.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub async fn open(directory: CorruptDirectory) -> Result<Self, StartError> {
        let rows = Arc::new(ReadableRows::new(directory.index, directory.intact_files));
        check_readable_layout(&*rows)?;
        let (journal, mut recovery, _) = read_journal(directory.disk, directory.identity).await?;
        let mut salvaged = Self::default();
        if recovery.final_gap().is_some() {
            let loss =
                "some of the latest records of the journal are unreadable, so any stream may lack its latest writes";
            salvaged.losses.push(loss.to_owned());
        }
        let mut positions = Vec::new();
        for group in GroupId::all(directory.groups) {
            infer_generation(&rows, group)?;
            let position = AppliedPosition::load(&*rows, group).ok();
            let applied = position.as_ref().and_then(|position| position.applied);
            positions.push((position, recovery.purge_uncertain(group, applied).is_ok()));
        }
        // Before any group is replayed from its log alone, which would look complete.
        let index: Arc<dyn Index> = rows.clone();
        if let Err(StartError::Journal(_)) =
            truncation::check_readable(&index, directory.groups, journal.durable()).await
        {
            let loss = "the journal is truncated, so any stream may lack its latest writes";
            salvaged.losses.push(loss.to_owned());
        }
        let corrupt: Vec<_> = recovery.corruptions().iter().map(|found| found.extent).collect();
        let logs = recovery.finish().ok();
        let has_logs = logs.is_some();
        let mut logs = logs.unwrap_or_default();
        for (group, (position, is_certain)) in GroupId::all(directory.groups).zip(positions) {
            let log = GroupLog::new(group, journal.clone(), 0, logs.remove(&group).unwrap_or_default());
            let (first, is_certain) = (log.state().first, is_certain && has_logs);
            // The index may have applied entries that are unreadable at the end of the log.
            let applied = next_index(position.as_ref().and_then(|position| position.applied));
            let is_whole = log.first_replayable(&corrupt) == 0 && log.state().end() >= applied;
            let next = match position {
                _ if is_certain && is_whole => clear_group(&*rows, group).map(|()| Some(0))?,
                Some(_) => Some(applied).filter(|next| *next >= first && is_certain),
                None => forget_position(&rows, group).map(|()| None)?,
            };
            let open = || {
                let opened = open_stopped(log.clone(), rows.clone(), directory.cold.clone());
                opened.inspect(|machine| machine.state().expect_missing_rows())
            };
            let machine = match next {
                Some(next) => salvaged.replay(open, next).await?,
                None => {
                    salvaged.lose(
                        group,
                        "the log does not continue the index, so any stream may lack its latest writes",
                    );
                    open()?
                }
            };
            if next != Some(0) {
                salvaged.describe_holes(&rows, &machine);
            }
            if machine.is_released() {
                salvaged.lose(group, "this node has no replica of it");
            } else if machine.state().position().membership.membership().voter_ids().count() > 1 {
                salvaged.lose(group, "it has other replicas, which may have later writes");
            }
            salvaged.views.push(GroupView { machine });
        }
        Ok(salvaged)
    }

    fn lose(&mut self, group: GroupId, what: &str) {
        self.losses.push(format!("group {group}: {what}"));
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
            let term = machine.log.state().slot(index).map_or(0, |slot| slot.term);
            let Some(pieces) = read_entry(&machine, term, index).await else {
                let what = format!("entry {index} is corrupt, so the last {} writes are lost", end - index);
                self.lose(machine.group, &what);
                break;
            };
            let encoded = pieces.concat().into();
            let entry = decode_entry(&encoded)?;
            let is_for_group = |op: &Op| {
                matches!(
                    op,
                    Op::Bucket(_) | Op::Tiered(_) | Op::Clip(_) | Op::Carve(_) | Op::Subscription(_)
                )
            };
            let command = decode_command(&encoded).filter(|command| !is_for_group(&command.op));
            let stream = command.map(|command| command.stream);
            if stream.as_ref().is_none_or(|stream| !self.outdated.contains(stream)) {
                if machine.apply(std::slice::from_ref(&entry)).is_ok() {
                    continue;
                }
                // Its memory may be ahead of its rows.
                machine = open()?;
                self.outdated.extend(stream);
            }
            machine.apply(&[Entry::new_blank(entry.log_id)])?;
        }
        Ok(machine)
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
            self.lose(group, "some positions of subscriptions may be missing or outdated");
        }
    }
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
