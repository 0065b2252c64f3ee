//! Another program deletes objects. One audit period later, a healthy status implies a restorable backup.

use std::collections::BTreeMap;
use std::time::Duration;

use node::objects::named;
use rand::RngExt;
use storage::cold::ColdStore;

use super::{Cluster, Fault, Outcome, require};

/// How long the listings of an audit may take without faults, also with the shortest pages.
const AUDIT_TAKES: Duration = Duration::from_secs(6);

/// The longest `cold.sweep_every` that the operator waits for.
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// Parts of the names of what a restore needs.
const KINDS: [&str; 3] = ["/record/", "/owner/", "/group-"];

impl Cluster {
    /// The cluster must rewrite its backup. The operator returns the cold data from a copy.
    pub(crate) async fn lose_objects(self) -> Outcome {
        let cold = &self.0.shape.config.cold;
        require(self.has_backup(), "the cluster has no backup")?;
        require(cold.sweep_every + cold.every <= PERIOD_MAX, "audits are too rare")?;
        self.quiesce().await;
        let marks = self.state().applied_marks.clone();
        self.wait_for_backup().await;
        let owner = self.last_owner();
        let kinds = self.rng().random_range(1..1_u32 << KINDS.len());
        let share = if self.chance(0.5) { 1.0 } else { 0.3 };
        let (store, mut copies) = (self.0.cold.objects(), Vec::new());
        for key in self.cold_names() {
            let kind = KINDS.iter().position(|kind| key.contains(kind));
            if kind.is_some_and(|kind| kinds & (1 << kind) != 0) && self.chance(share) {
                let bytes = store.get_range(&key, 0..u64::MAX).await.expect("it was listed");
                store.delete(&key).await.expect("memory does not fail");
                copies.extend(named(&key).map(|_| (key.clone(), bytes)));
                self.state().lifecycle.vanished.insert(key);
            }
        }
        // For clients and for the backlog of the backup, this is a fault of the store.
        self.record_action(Fault::ColdOut);
        self.sleep(cold.sweep_every + cold.every + AUDIT_TAKES).await;
        // The status warns of a leader that is too new to have audited its group.
        let is_healthy = self
            .status()
            .await
            .is_some_and(|it| it.is_healthy && !it.warnings.concat().contains("audited"));
        if is_healthy && let Some(defect) = self.restore_defect(owner.as_deref(), &marks) {
            self.report("backup-restorability", format!("the status is healthy, but {defect}"));
        }
        for (key, bytes) in copies {
            // A retried upload may have returned it.
            let _put = store.put_if_absent(&key, vec![bytes]).await;
        }
        while let Some(defect) = self.restore_defect(owner.as_deref(), &marks) {
            self.wait_for(defect).await;
        }
        self.state().lifecycle.vanished.clear();
        self.record_action(Fault::MendCold);
        Ok(())
    }

    fn last_owner(&self) -> Option<String> {
        self.cold_names().into_iter().rfind(|key| key.contains("/owner/"))
    }

    /// Why the cluster could not be restored up to these entries.
    fn restore_defect(&self, owner: Option<&str>, entries: &BTreeMap<u32, u64>) -> Option<String> {
        if self.last_owner().as_deref() != owner {
            return Some("the ownership record is missing".into());
        }
        let (vanished, stored) = (self.state().lifecycle.vanished.clone(), self.cold_names());
        let leaders = self.leaders();
        let missing = vanished.difference(&stored).find_map(|key| {
            let (_, group, object) = named(key)?;
            let leader = self.machine(leaders[group.index()]?).node()?;
            let is_referenced = leader.groups().view(group).objects().contains_key(&object);
            is_referenced.then(|| format!("the referenced object {key} is missing"))
        });
        missing.or_else(|| self.backup_gap(entries))
    }
}
