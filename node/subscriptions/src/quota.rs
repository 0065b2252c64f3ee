//! Quotas on subscriptions and their explicit links.
//!
//! A request counts the subscriptions in the scopes of its quota. A node admits the requests of one quota in turn, so only those that
//! run at the same time on different nodes can exceed it.

use std::collections::BTreeSet;

use net::rt::Instant;
use node_model::stream::{
    StreamName,
    subscription::{BATCH_MAX, Phase, RegistrationState, SubscriptionId, SubscriptionRefusal, Target},
};
use node_policy::access::SubscriptionQuota;

use super::{Subscriptions, error::SubscriptionError, queries::Registrations, turns::Turn};

impl Subscriptions {
    /// Admits the creation of a subscription. Confirming one that exists needs no room.
    pub(super) async fn admit_subscription(
        &self,
        quota: Option<&SubscriptionQuota>,
        id: &SubscriptionId,
        streams: &[StreamName],
        deadline: Instant,
    ) -> Result<Turn, SubscriptionError> {
        let Some(quota) = quota else { return Ok(None) };
        let turn = self.turns.take(quota, deadline).await?;
        match self.router.subscription(id, deadline).await {
            Ok(_) => {}
            Err(SubscriptionError::Refused(SubscriptionRefusal::NotFound)) => {
                self.check_room(quota, [1, BTreeSet::from_iter(streams).len() as u64], deadline)
                    .await?;
            }
            Err(error) => return Err(error),
        }
        Ok(turn)
    }

    /// Admits links to these distinct streams. Those that exist need no room.
    pub(super) async fn admit_links(
        &self,
        quota: Option<&SubscriptionQuota>,
        id: &SubscriptionId,
        targets: &[Target],
        deadline: Instant,
    ) -> Result<Turn, SubscriptionError> {
        let Some(quota) = quota.filter(|quota| quota.links.is_some()) else {
            return Ok(None);
        };
        let turn = self.turns.take(quota, deadline).await?;
        let (_, found) = self
            .router
            .read_subscription(id, Registrations(targets.to_vec()), deadline)
            .await?;
        let new = found.iter().filter(|found| {
            found
                .as_ref()
                .is_none_or(|found| found.state == RegistrationState::Removing)
        });
        self.check_room(quota, [0, new.count() as u64], deadline).await?;
        Ok(turn)
    }

    /// Fails unless the quota has room for so many more subscriptions and links.
    async fn check_room(
        &self,
        quota: &SubscriptionQuota,
        added: [u64; 2],
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        let mut used = [0, 0];
        for scope in &quota.scopes {
            let limit = if scope.exact { 1 } else { BATCH_MAX };
            let mut after = None;
            loop {
                let page = self.list_all(scope.prefix.clone(), after, limit, deadline).await?;
                for row in page.rows.iter().filter(|row| row.phase != Phase::Deleting) {
                    if !scope.exact || row.id.as_str() == scope.prefix {
                        used = [used[0] + 1, used[1] + u64::from(row.explicit_links)];
                    }
                }
                after = page.rows.last().map(|row| row.id.clone());
                if scope.exact || !page.has_more {
                    break;
                }
            }
        }
        let limits = [("subscriptions", quota.subscriptions), ("links", quota.links)];
        for (((key, limit), used), added) in limits.into_iter().zip(used).zip(added) {
            if let Some(limit) = limit.filter(|limit| added > 0 && used + added > *limit) {
                return Err(SubscriptionError::QuotaFull { key, limit });
            }
        }
        Ok(())
    }
}
