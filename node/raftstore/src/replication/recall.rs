//! Migration off a cold store that is no longer configured, before the groups start.
//!
//! A single node tiers into its own directory `cold`, which other nodes cannot read. Before it becomes the first of several, neither its
//! rows nor its log may refer to an object, because a new replica is built from either. So each group, in this order:
//!
//! 1. applies its log through the last entry that refers to an object;
//! 2. copies its cold data back into the journal (`snapshot::recall`), and flushes the index;
//! 3. purges its log up to the applied entry, so that new replicas receive a snapshot.
//!
//! Each step is repeated after a crash, as long as a row or an entry refers to an object.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt;
use node_model::ids::GroupId;
use node_model::stream::Op;
use openraft::storage::RaftLogStorage;
use storage::disk::Disk;
use storage::journal::{RecordKind, RecoveredRecord};

use crate::objects::Store;
use crate::replication::{
    log::{
        GroupLog,
        codec::{decode_command, next_index},
        reader::{BATCH_BYTES, LogReader},
    },
    read::view::GroupView,
    snapshot::recall::SPARE_BYTES,
    state_machine::StateMachine,
};

/// The directory of the local cold store.
pub const LOCAL_COLD: &str = "cold";

/// The file in the data directory that names the last S3 bucket that the node started with after a successful probe.
pub const LAST_BUCKET: &str = "s3-bucket";

/// How many earlier migrations may have left their directory behind.
const RETIRED_MAX: u32 = 100;

/// The index of the last entry of each group that refers to an object.
#[derive(Default)]
pub(super) struct ObjectReferences(BTreeMap<GroupId, u64>);

impl ObjectReferences {
    /// Takes the next record of the journal.
    pub(super) fn visit(&mut self, record: &RecoveredRecord) {
        if record.kind == RecordKind::Entry
            && let Some(command) = decode_command(&record.payload)
            && (command.external_body.is_some() || matches!(command.op, Op::Tiered(_)))
        {
            let last = self.0.entry(GroupId(record.group)).or_default();
            *last = record.index.max(*last);
        }
    }

    /// The last such entry that a log may still hold.
    fn last_in(&self, log: &GroupLog) -> Option<u64> {
        let state = log.state();
        let last = (*self.0.get(&log.shared.group)?).min(state.last()?.index);
        (last >= state.first).then_some(last)
    }
}

/// Removes all references to objects from the groups of a node without a cold store. `open` opens the state machine of a log with the
/// store `former`.
///
/// # Errors
/// If the objects are needed and cannot be read, or the disk lacks the space for them. Both is checked before anything is written.
pub(super) async fn leave_cold_store(
    logs: &[GroupLog],
    references: &ObjectReferences,
    former: Option<&Arc<Store>>,
    has_cold_bytes: impl Fn(GroupId) -> io::Result<bool>,
    open: impl Fn(&GroupLog) -> io::Result<StateMachine>,
    disk: &Arc<dyn Disk>,
) -> io::Result<()> {
    let mut due = Vec::new();
    let mut cold_bytes = 0;
    for log in logs {
        let (group, last_reference) = (log.shared.group, references.last_in(log));
        if last_reference.is_none() && !has_cold_bytes(group)? {
            continue;
        }
        let machine = Arc::new(open(log)?);
        if machine.applied_lower_bound() < log.state().first {
            // The index is lost, which the start of the groups reports.
            return Ok(());
        }
        let unapplied = last_reference.filter(|index| *index >= machine.applied_lower_bound());
        if unapplied.is_some() && former.is_none() {
            return Err(needs_store(group));
        }
        let view = GroupView {
            machine: machine.clone(),
        };
        cold_bytes += view.tier_sizes().cold_bytes;
        due.push((machine, unapplied));
    }
    if cold_bytes > 0 {
        check_space(disk, cold_bytes).await?;
    }
    for (machine, unapplied) in due {
        if let Some(last) = unapplied {
            apply_through(&machine, last).await?;
        }
        if let Some(store) = former.filter(|_| !machine.state().tiers().objects().is_empty()) {
            let bytes = machine.recall(store, free_bytes(disk).await?).await?;
            let group = machine.group;
            tracing::info!(
                event = "old_bytes_recalled",
                group = group.0,
                bytes,
                "cold data copied back into the journal"
            );
        }
        purge_applied(&machine).await?;
    }
    if former.is_some()
        && let Err(error) = retire_directory(disk.clone()).await
    {
        tracing::warn!(%error, "failed to rename the unused directory `{LOCAL_COLD}`");
    }
    Ok(())
}

fn needs_store(group: GroupId) -> io::Error {
    let text = format!(
        "the log of group {group} has unapplied entries that refer to the object store; start the node once with \
         its previous `cold.backend`, then stop it with SIGTERM. In a cluster that grew from a single node, copy \
         that node's directory `{LOCAL_COLD}` (or `{LOCAL_COLD}.recalled`) to `{LOCAL_COLD}` in this data \
         directory instead"
    );
    io::Error::new(io::ErrorKind::InvalidInput, text)
}

async fn free_bytes(disk: &Arc<dyn Disk>) -> io::Result<u64> {
    let disk = disk.clone();
    let space = rt::offload(async move { disk.space().await }).await;
    Ok(space.map_err(io::Error::other)??.map_or(u64::MAX, |space| space.free))
}

async fn check_space(disk: &Arc<dyn Disk>, bytes: u64) -> io::Result<()> {
    let (needed, free) = (bytes + SPARE_BYTES, free_bytes(disk).await?);
    if free >= needed {
        return Ok(());
    }
    let (needed, free) = (needed >> 20, free >> 20);
    let text = format!(
        "{needed} MiB of disk space are required, but only {free} MiB are free; free up space, or restore the \
         previous `cold.backend`"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Applies the log through this entry. After a crash the journal may not record that it is committed, but whatever the only voter of a
/// group has synced is.
async fn apply_through(machine: &StateMachine, last: u64) -> io::Result<()> {
    let reader = LogReader::new(machine.log.clone());
    let committed = next_index(machine.log.state().committed);
    while machine.applied_lower_bound() <= last {
        for entry in reader
            .read(machine.applied_lower_bound(), last + 1, BATCH_BYTES.get())
            .await?
        {
            let voters = machine.state().position().membership.membership().voter_ids().count();
            if entry.log_id.index >= committed && voters > 1 {
                return Err(needs_store(machine.group));
            }
            machine.apply(&[entry])?;
        }
    }
    Ok(())
}

/// Makes the state durable, and then the purge of the log up to it.
async fn purge_applied(machine: &StateMachine) -> io::Result<()> {
    let (position, index) = (machine.flush_point(), machine.index.clone());
    rt::blocking(move || index.flush()).await.map_err(io::Error::other)??;
    let Some(applied) = position.applied else { return Ok(()) };
    machine.set_flushed(position);
    machine.log.clone().purge(applied).await?;
    let synced = machine.journal.append_durable(Vec::new()).await;
    synced.map(drop).map_err(io::Error::other)
}

/// The names that the directory of the local cold store may get after a migration.
pub(super) fn retired_directories() -> impl Iterator<Item = String> {
    let numbered = (2..=RETIRED_MAX).map(|number| format!("{LOCAL_COLD}.recalled.{number}"));
    std::iter::once(format!("{LOCAL_COLD}.recalled")).chain(numbered)
}

/// Renames the directory of the local cold store, if there is one. Its objects are kept for replicas that an earlier version built from
/// the log.
async fn retire_directory(disk: Arc<dyn Disk>) -> io::Result<()> {
    let renaming = rt::offload(async move {
        for name in retired_directories() {
            match disk.rename(LOCAL_COLD, &name).await {
                Ok(()) => {
                    tracing::info!(
                        directory = name,
                        "renamed the unused directory of the local object store"
                    );
                    return disk.sync_dir("").await;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::ErrorKind::DirectoryNotEmpty.into())
    });
    renaming.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::tests::{BrokenDisk, run};

    #[test]
    fn renaming_the_directory_ends_with_the_first_other_error_or_the_last_name() {
        for kind in [io::ErrorKind::PermissionDenied, io::ErrorKind::DirectoryNotEmpty] {
            assert_eq!(
                run(retire_directory(Arc::new(BrokenDisk(kind)))).unwrap_err().kind(),
                kind
            );
        }
    }
}
