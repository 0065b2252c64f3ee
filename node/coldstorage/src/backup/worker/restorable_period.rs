//! The worker's part of `cold.backup_retention`: it begins the restorable period, and keeps the log in it without gaps.
//! The auditor publishes the period, and the garbage collector advances it.

use node_model::ids::GroupId;

use super::{BackupError, BackupWorker};
use crate::backup::GroupRetention;
use crate::backup::format::FileBuilder;

impl BackupWorker {
    /// Begins the period of each group that has a backup but no period.
    pub(super) async fn begin_periods(&mut self, cluster: u128) -> Result<(), BackupError> {
        let (service, store) = (&self.service, &*self.store);
        let length = self.exchange.retention(service);
        if length.is_zero() {
            return Ok(());
        }
        for (&group, progress) in &mut self.groups {
            if progress.has_period || progress.next.is_none() {
                continue;
            }
            let retention = GroupRetention { store, cluster, group };
            if retention.stored().await?.start_ms.is_none() {
                retention.begin(service.groups.now_ms(group), length).await?;
                self.wants_audit = true;
            }
            progress.has_period = true;
        }
        Ok(())
    }

    /// Backs up the log up to a state that is about to be written, for the times just before it. Also without a known
    /// period: one that other members have begun is known only after the first audit.
    pub(super) async fn close_gap(&mut self, cluster: u128, group: GroupId, index: u64) -> Result<(), BackupError> {
        match self.unwritten(group) {
            Some(next) if next > index => {}
            Some(_) => {
                let mut file = FileBuilder::default();
                self.add_log(cluster, &mut file, group).await?;
                self.put(cluster, file).await?;
            }
            // The audit publishes the gap.
            None => self.wants_audit = true,
        }
        Ok(())
    }
}
