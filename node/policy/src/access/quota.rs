//! Quotas: limits on what is stored, as opposed to those on use.

use super::{limits::Limits, scope::Scope};

/// How many streams some scopes may have, and how many bytes these may store. `None`: any amount.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quota {
    /// No stream is in two of them.
    pub scopes: Vec<Scope>,
    pub streams: Option<u64>,
    pub stored: Option<u64>,
}

impl Quota {
    /// The quota that is part of some limits, if there is one.
    pub(super) fn of(limits: &Limits, scopes: impl FnOnce() -> Option<Vec<Scope>>) -> Option<Self> {
        let Limits { streams, stored, .. } = *limits;
        let scopes = limits.has_quota().then(scopes).flatten()?;
        Some(Self {
            scopes,
            streams,
            stored,
        })
    }
}

/// How many subscriptions some scopes may have, and how many streams these may link explicitly. `None`: any amount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionQuota {
    /// Ids and prefixes of ids. No subscription is in two of them.
    pub scopes: Vec<Scope>,
    pub subscriptions: Option<u64>,
    pub links: Option<u64>,
}
