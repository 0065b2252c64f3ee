//! Scrub of the backup: verifies the checksums of its files, and then makes the checks of a backup on request.
//!
//! A corrupt file then counts in all listings like a truncated one, so the worker supersedes it in the same way.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use net::rt::Quantum;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{ColdReadError, Store, StoreError};
use node_raftstore::replication::paced;

use super::chain::BackupFiles;
use super::format::{backup_frames, backup_head};
use super::listing::{Listing, compute};
use super::on_demand::{BackupNowError, back_up_now};
use super::period::retention_of;
use super::section;

/// Files that are read at once. Each is in memory while it is verified.
const AT_ONCE: Quantum = Quantum::new(1..=4);

/// The result of a scrub of the backup.
#[derive(Debug, Clone, Default)]
pub struct BackupScrub {
    /// Bytes that were verified.
    pub bytes: u64,
    /// Corrupt files.
    pub found: u64,
    /// Those that a restore may still need.
    pub corrupt: u64,
    /// What a restore would lack, as clauses.
    pub damage: Vec<String>,
}

/// Why the backup was not verified.
#[derive(Debug, thiserror::Error)]
pub enum BackupScrubError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Check(#[from] BackupNowError),
}

/// Verifies the backup of these groups. Only their leader can replace a corrupt file.
///
/// # Errors
/// If the object store or a leader does not respond. Damage is no error.
pub async fn scrub_backup(service: &Service, groups: &[GroupId]) -> Result<BackupScrub, BackupScrubError> {
    let mut scrub = BackupScrub::default();
    let is_due = service.config.cold.has_backup() && !groups.is_empty();
    let Some(store) = service.cold.as_ref().filter(|_| is_due) else {
        return Ok(scrub);
    };
    let cluster = store.cluster().ok_or(StoreError::Read(ColdReadError::NoCluster))?;
    let keys = needed_files(service, store, cluster, groups).await?;
    // The findings of an earlier scrub stay until their files are read again.
    store
        .damage()
        .update_files(|files| files.retain(|key| keys.contains(key)));
    let verify = |key: String| async move {
        let verified = verify_file(store, &key.as_str().into(), groups).await;
        (key, verified)
    };
    let mut files = stream::iter(keys).map(verify).buffered(AT_ONCE.get()).boxed();
    while let Some((key, verified)) = files.next().await {
        match verified {
            Ok(bytes) => {
                scrub.bytes += bytes;
                store.damage().update_files(|files| _ = files.remove(&key));
            }
            // It may have become obsolete. If not, the check of the chains finds the gap.
            Err(ColdReadError::Missing { .. }) => {}
            Err(error) if error.is_for_good() => {
                scrub.found += 1;
                store.damage().update_files(|files| _ = files.insert(key));
            }
            Err(error) => return Err(StoreError::Read(error).into()),
        }
    }
    match back_up_now(service).await {
        Err(error @ BackupNowError::NotRestorable { .. }) => scrub.damage.push(error.to_string()),
        checked => checked?,
    }
    if scrub.found > 0 {
        let needed = needed_files(service, store, cluster, groups).await?;
        // The others are superseded.
        store
            .damage()
            .update_files(|files| files.retain(|key| needed.contains(key)));
        scrub.corrupt = store.damage().files().len() as u64;
        scrub.damage.extend(corrupt_backup(store));
    }
    Ok(scrub)
}

/// Describes the files that a scrub has found corrupt, until they are deleted or a scrub finds them intact.
pub fn corrupt_backup(store: &Store) -> Option<String> {
    let files = store.damage().files();
    let (key, count) = (files.first()?, files.len());
    Some(format!(
        "backup file {key} is corrupt ({count} in all), so a restore that needs it fails"
    ))
}

/// The files that a restore of these groups may read: those of the latest chain, or all within a restorable period.
async fn needed_files(
    service: &Service,
    store: &Store,
    cluster: u128,
    groups: &[GroupId],
) -> Result<BTreeSet<String>, StoreError> {
    let has_period = |group: &GroupId| !retention_of(service, *group).is_zero();
    let (with_period, others): (Vec<GroupId>, Vec<GroupId>) = groups.iter().copied().partition(has_period);
    let files: Arc<BackupFiles> = Listing::all(store, cluster).await?.files;
    compute(move || {
        let chains = others.iter().map(|group| files.chain(*group));
        let pieces = chains.flat_map(|chain| chain.state.into_iter().chain(chain.log));
        let retained = files
            .files()
            .filter(|(_, _, sections)| sections.iter().any(|(group, _)| with_period.contains(group)));
        let retained = retained.map(|(key, ..)| key.to_owned());
        pieces.map(|piece| piece.key).chain(retained).collect()
    })
    .await
}

/// Verifies the head of a file and the sections of these groups. Returns the length of those.
async fn verify_file(store: &Store, key: &Arc<str>, groups: &[GroupId]) -> Result<u64, ColdReadError> {
    let (head, mut bytes) = (backup_head(store, key).await?, 0);
    for own in &head.sections {
        let Some((range, _)) = head.find(own.group, own.holds).filter(|_| groups.contains(&own.group)) else {
            continue;
        };
        let stored = store.get(key, range.clone()).await?;
        // Decompression takes too long for a thread that serves requests.
        if paced(compute(move || section::decode(&stored).is_ok())).await != Ok(true) {
            // It tells a corrupt file from bytes that were corrupted in transit.
            backup_frames(store, key, range).await?;
        }
        bytes += own.len;
    }
    Ok(bytes)
}
