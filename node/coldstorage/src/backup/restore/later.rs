//! What happened after the time of a rollback, and must outlast it or be announced: revocations, rotations of webhook
//! keys, and erasures. Each is in a register, so only the end of each later generation is replayed, for a few groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use node_membership::cluster::Carried;
use node_model::ids::GroupId;
use node_model::stream::{StreamName, group_of};
use node_policy::config::Config;
use node_raftstore::replication::Groups;

use super::replay::{replay_log, replay_state};
use super::{BackupReader, Found, Progress, Request, RestoreError, registers, timestamp};

/// The findings so far.
struct Later<'a> {
    backup: &'a Arc<BackupReader>,
    found: &'a mut Found,
    carried: &'a mut Carried,
    /// When the last erasure began.
    erased_ms: Option<u64>,
}

/// Adds the later state to `carried`, and warnings to `found`. Does nothing for the latest backup.
pub(super) async fn search(
    config: &Config,
    backup: &Arc<BackupReader>,
    request: &Request,
    found: &mut Found,
    carried: &mut Carried,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let Some(first) = found.ends.first().map(|end| end.generation) else {
        return Ok(());
    };
    // Not only the last one: an earlier rollback has dropped the record of an erasure, and in 0.4.0 also revocations.
    let generations = backup.backup_files.files().map(|(_, generation, _)| generation);
    let generations: BTreeSet<u64> = generations.filter(|generation| *generation >= first).collect();
    let mut later = Later {
        backup,
        found,
        carried,
        erased_ms: None,
    };
    const STEP: &str = "later histories searched";
    let count = generations.len() as u64;
    for (done, generation) in (0..).zip(generations) {
        progress.step(STEP, done, count);
        let groups = request.start_groups(config, later.found, backup).await?;
        let searched = later.search(&groups, generation).await;
        groups.shutdown().await;
        searched?;
    }
    progress.step(STEP, count, count);
    if let Some(erased_ms) = later
        .erased_ms
        .filter(|ms| Some(*ms) > later.found.at_ms.or(later.found.common_ms))
    {
        later.found.warnings.push(format!(
            "an erasure began at {}, after that time, so erased data may return. `holdfast backup deletions` lists the \
             streams; delete them again, and run `holdfast cluster erase`",
            timestamp(erased_ms)
        ));
    }
    Ok(())
}

impl Later<'_> {
    async fn search(&mut self, groups: &Groups, generation: u64) -> Result<(), RestoreError> {
        let registers = [
            StreamName::revocations(),
            StreamName::webhook_keys(),
            StreamName::erasure(),
        ];
        for group in BTreeSet::from(registers.map(|register| group_of(&register, groups.count()))) {
            let replayed = self.replay(groups, group, generation).await;
            self.tolerate_damage(replayed)?;
        }
        let read = self.read(groups).await;
        self.tolerate_damage(read)
    }

    /// Replays the end of a generation. After an error, the group has what precedes the damage.
    async fn replay(&self, groups: &Groups, group: GroupId, generation: u64) -> Result<(), RestoreError> {
        let files = &self.backup.backup_files;
        let Some(state) = files.states(group).iter().rfind(|state| state.generation == generation) else {
            return Ok(());
        };
        let chain = files.chain_from(group, state, u64::MAX);
        let has_gap = files.has_log_after(group, generation, &chain);
        // Above every real term. The last section would tell that, but may be the damaged one.
        let mut restoration = groups.restoration(group, u32::MAX.into());
        replay_state(self.backup, group, chain.state, &mut restoration).await?;
        let replayed = replay_log(self.backup, group, chain.log, None, &mut restoration).await;
        restoration.wait_applied_all().await?;
        replayed?;
        if has_gap {
            return Err(RestoreError::MissingLog { group });
        }
        Ok(())
    }

    async fn read(&mut self, groups: &Groups) -> Result<(), RestoreError> {
        self.found.is_protected |= registers::was_protected(groups)?;
        self.carried.revoked.extend(registers::revoked(groups).await?);
        let erasure = registers::erasure(groups).await?;
        self.erased_ms = self.erased_ms.max(erasure.map(|record| record.erasure.began_ms));
        if let Some(line) = registers::read(groups, &StreamName::webhook_keys()).await? {
            self.carried.webhook_keys = Some(line);
        }
        Ok(())
    }

    /// Damage to the latest backup is a reason for a rollback, so the operator can accept it.
    fn tolerate_damage(&mut self, result: Result<(), RestoreError>) -> Result<(), RestoreError> {
        match result {
            Err(error) if error.is_damage() => {
                self.found.add_loss(format!(
                    "later revocations, key rotations and erasures may be missed: {error}"
                ));
                Ok(())
            }
            result => result,
        }
    }
}
