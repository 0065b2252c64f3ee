//! The transfers whose destination is a server: copy, mirror and import.

use crate::{
    Failure, Notice, Plan, Remote, Source, Transfer, decision::Mode, pass::Pass, server_destination::ServerDestination,
};

impl Transfer {
    /// Adds to `to` what it lacks of `from`.
    pub async fn copy(&self, from: &Remote, to: &Remote) -> Result<(), Failure> {
        Pass::prepare(self, from, to, Mode::Copy).await?.run().await
    }

    /// Makes `to` equal to `from`. If that deletes data, nothing changes before `approve` has returned `true`.
    pub async fn mirror(
        &self,
        from: &Remote,
        to: &Remote,
        approve: &mut dyn FnMut(&Plan) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let mut pass = Pass::prepare(self, from, to, Mode::Mirror).await?;
        let plan = pass.plan().await?;
        self.report.console.notice(Notice::ProgressEnded);
        if !plan.steps.is_empty() && !approve(&plan)? && !self.dry_run {
            return Err(Failure::refused("not_confirmed", "nothing was changed"));
        }
        pass.run().await
    }

    /// Adds to `to` what it lacks of a past state: an archive or a backup.
    pub async fn import(&self, source: impl Source, to: &Remote) -> Result<(), Failure> {
        let mut destination = ServerDestination::new(to, self, Mode::Import);
        destination.is_undo = source.is_backup();
        for bucket in source.buckets()? {
            if let Some(name) = self.selection.map_bucket(&bucket.name, &self.renamed) {
                destination.buckets.insert(name, bucket.retention);
            }
        }
        self.run(source, &destination).await
    }
}
