//! Deletes the backup files that no group has needed for the grace period.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use futures_util::future::join_all;
use net::rt::{Instant, Quantum};
use node_dataplane::service::Service;
use node_raftstore::objects::{Store, StoreError};

use crate::backup::listing::compute;

/// Files that are deleted at the same time.
const AT_ONCE: Quantum = Quantum::new(1..=16);

/// The files that no group needs.
#[derive(Default)]
pub(super) struct Obsolete {
    /// Since when that is known, or their deletion last failed.
    since: Arc<BTreeMap<String, Instant>>,
    /// The last one that was tried. Deletion continues after it, so that files that cannot be deleted delay no others.
    cursor: Option<String>,
    /// The last one whose deletion failed, and why.
    failure: Option<(String, StoreError)>,
}

impl Obsolete {
    pub(super) fn keys(&self) -> Arc<BTreeMap<String, Instant>> {
        self.since.clone()
    }

    /// Takes over the result of an audit.
    pub(super) async fn replace(&mut self, keys: Vec<String>) -> Result<(), StoreError> {
        let (before, now) = (std::mem::take(&mut self.since), Instant::now());
        let dated = move |key: String| {
            let since = before.get(&key).copied().unwrap_or(now);
            (key, since)
        };
        self.since = compute(move || Arc::new(keys.into_iter().map(dated).collect())).await?;
        Ok(())
    }

    /// Names a file that cannot be deleted.
    pub(super) fn warning(&self) -> Option<String> {
        let (key, error) = self.failure.as_ref().filter(|(key, _)| self.since.contains_key(key))?;
        Some(format!("the obsolete backup file {key} cannot be deleted: {error}"))
    }

    /// Deletes the files whose grace period has passed, until the deadline.
    pub(super) async fn delete_due(&mut self, service: &Service, store: &Store, cluster: u128, deadline: Instant) {
        let mut is_owner = false;
        while Instant::now() < deadline {
            let grace = service.membership.longest_declared("cold.grace");
            let grace = store.active_purge().map_or(grace, |purge| purge.grace.min(grace));
            let from = self.cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
            let (is_first, now) = (from == Bound::Unbounded, Instant::now());
            let rest = self.since.range::<String, _>((from, Bound::Unbounded));
            let due = rest.filter(|(_, since)| now.saturating_duration_since(**since) >= grace);
            let keys: Vec<String> = due.map(|(key, _)| key.clone()).take(AT_ONCE.get()).collect();
            match keys.last() {
                Some(last) => self.cursor = Some(last.clone()),
                // A second pass in this call would retry the failures at once.
                None if is_first || is_owner => return,
                None => continue,
            }
            // A cluster that was restored since the audit may need these files.
            let is_ours = |data| service.membership.is_member_directory(data);
            is_owner = is_owner || store.generation(cluster, is_ours).await.is_ok();
            if !is_owner || !self.delete(store, keys).await {
                return;
            }
        }
    }

    /// Returns whether any of them was deleted.
    async fn delete(&mut self, store: &Store, keys: Vec<String>) -> bool {
        let deletions: Vec<_> = keys.iter().map(|key| store.remove(key)).collect();
        let results = join_all(deletions).await;
        let has_deleted = results.iter().any(Result::is_ok);
        let since = Arc::make_mut(&mut self.since);
        for (key, result) in keys.into_iter().zip(results) {
            let Err(because) = result else {
                since.remove(&key);
                continue;
            };
            tracing::debug!(
                key,
                because = because.to_string(),
                "failed to delete an obsolete backup file; will retry"
            );
            since.insert(key.clone(), Instant::now());
            self.failure = Some((key, because));
        }
        has_deleted
    }
}
