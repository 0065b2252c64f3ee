//! The latest backup as a copy, from which a recovery takes the stream data that is corrupt in its own journal.

use std::{collections::BTreeMap, sync::Arc};

use node_model::ids::GroupId;
use node_policy::config::Config;
use node_raftstore::objects::Store;
use node_raftstore::replication::{EntryId, Groups};

use super::reader::{BackupReader, GroupFound};
use super::replay::replay;
use super::verify::{Scratch, start_empty};
use super::{Progress, RestoreError};

/// Replays the backups of so many groups in a scratch directory. The caller shuts the groups down. A group whose backup
/// is missing or damaged has whatever precedes the damage, so every byte must be verified by a checksum.
/// Also returns the last entry of each backup that is intact.
///
/// # Errors
/// If the backup cannot be listed, or the scratch directory fails.
pub async fn replay_latest(
    config: &Config,
    scratch: Scratch,
    (store, cluster): (&Arc<Store>, u128),
    count: u32,
    progress: &mut dyn Progress,
) -> Result<(Groups, BTreeMap<GroupId, EntryId>), RestoreError> {
    const STEP: &str = "backups read";
    let backup = BackupReader::open(store, cluster).await?;
    let groups = start_empty(config, count, scratch, store.clone()).await?;
    let mut ends = BTreeMap::new();
    for group in groups.ids() {
        progress.step(STEP, group.0.into(), count.into());
        let replayed = async {
            replay(&groups, store, &backup, group).await?;
            backup.group_end(group).await
        };
        match replayed.await {
            Ok(end) => ends.extend(end.map(|GroupFound { term, index, .. }| (group, EntryId { term, index }))),
            Err(error) => tracing::warn!(group = group.0, %error, "the backup of a group cannot be read completely"),
        }
    }
    progress.step(STEP, count.into(), count.into());
    Ok((groups, ends))
}
