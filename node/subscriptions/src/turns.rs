//! The order in which a node admits the requests of one quota.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use net::rt::{self, Instant, Mutex};
use node_dataplane::service::WriteError;
use node_policy::access::{Scope, SubscriptionQuota};
use tokio::sync::OwnedMutexGuard;

/// Held from the count until the change is committed. `None` without a quota.
pub(super) type Turn = Option<OwnedMutexGuard<()>>;

/// The locks of the quotas that requests hold or wait for, by their scopes.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<Vec<Scope>, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    pub(super) async fn take(&self, quota: &SubscriptionQuota, deadline: Instant) -> Result<Turn, WriteError> {
        let lock = {
            let mut locks = self.0.acquire();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&quota.scopes).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(quota.scopes.clone(), Arc::downgrade(&lock));
            lock
        };
        let turn = rt::timeout_at(deadline, lock.lock_owned()).await;
        turn.map(Some).map_err(|_| WriteError::Overloaded)
    }
}
