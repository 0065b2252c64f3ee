//! The figures of subscriptions that are exported as metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use node_model::ids::GroupId;
use node_model::stream::subscription::Delivery;
use node_raftstore::replication::{Groups, Leader};

/// Gauges over the groups that this node leads, and counters since it started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Figures {
    pub subscriptions: u64,
    /// Subscriptions whose last delivery or wake failed, or that of one of their streams.
    pub failing: u64,
    pub pending_links: u64,
    pub pending_bytes: u64,
    pub parked_links: u64,
    /// How long the oldest pending data has waited.
    pub backlog_age_ms: u64,
    pub leases: u64,
    pub outbox_rows: u64,
    /// The age of the oldest entry of an outbox.
    pub outbox_age_ms: u64,
    pub webhooks_delivered: u64,
    pub webhooks_failed: u64,
    pub wake_events_delivered: u64,
    pub wake_events_failed: u64,
    pub leases_expired: u64,
}

/// Stands for the time of the oldest entry of an empty outbox.
const NO_ENTRY: u64 = u64::MAX;

/// What the leaders' tasks record.
#[derive(Default)]
pub(super) struct Counters {
    webhooks_delivered: AtomicU64,
    webhooks_failed: AtomicU64,
    wake_events_delivered: AtomicU64,
    wake_events_failed: AtomicU64,
    leases_expired: AtomicU64,
    /// By group: the time of the oldest entry in the last pass over its outbox.
    outbox_since_ms: Vec<AtomicU64>,
}

impl Counters {
    pub(super) fn new(groups: u32) -> Self {
        Self {
            outbox_since_ms: (0..groups).map(|_| AtomicU64::new(NO_ENTRY)).collect(),
            ..Self::default()
        }
    }

    pub(super) fn count_delivery(&self, delivery: &Delivery, has_succeeded: bool) {
        let counter = match (delivery, has_succeeded) {
            (Delivery::Webhook { .. }, true) => &self.webhooks_delivered,
            (Delivery::Webhook { .. }, false) => &self.webhooks_failed,
            (Delivery::PullWake { .. }, true) => &self.wake_events_delivered,
            (Delivery::PullWake { .. }, false) => &self.wake_events_failed,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(super) fn count_expired_lease(&self) {
        self.leases_expired.fetch_add(1, Relaxed);
    }

    pub(super) fn set_outbox_since(&self, group: GroupId, oldest_ms: Option<u64>) {
        self.outbox_since_ms[group.index()].store(oldest_ms.unwrap_or(NO_ENTRY), Relaxed);
    }

    pub(super) fn figures(&self, groups: &Groups) -> Figures {
        let mut figures = Figures {
            webhooks_delivered: self.webhooks_delivered.load(Relaxed),
            webhooks_failed: self.webhooks_failed.load(Relaxed),
            wake_events_delivered: self.wake_events_delivered.load(Relaxed),
            wake_events_failed: self.wake_events_failed.load(Relaxed),
            leases_expired: self.leases_expired.load(Relaxed),
            ..Figures::default()
        };
        for group in groups.ids().filter(|group| groups.leader(*group) == Leader::ThisNode) {
            let since_ms = self.outbox_since_ms[group.index()].load(Relaxed);
            let now_ms = groups.now_ms(group);
            let age_ms = now_ms.saturating_sub(since_ms);
            groups.view(group).subscription_catalog(|catalog| {
                figures.subscriptions += catalog.subscriptions();
                figures.failing += catalog.failing();
                figures.pending_links += catalog.pending_links();
                figures.pending_bytes = figures.pending_bytes.saturating_add(catalog.pending_bytes());
                figures.parked_links += catalog.parked_links();
                figures.leases += catalog.lease_count();
                let backlog_age_ms = now_ms.saturating_sub(catalog.backlog_since_ms().unwrap_or(now_ms));
                figures.backlog_age_ms = figures.backlog_age_ms.max(backlog_age_ms);
                figures.outbox_rows += catalog.outbox_rows();
                if catalog.outbox_rows() > 0 {
                    figures.outbox_age_ms = figures.outbox_age_ms.max(age_ms);
                }
            });
        }
        figures
    }
}
