//! Client connections: how many are open, and which were rejected.

use std::{fmt::Display, net::SocketAddr, sync::Arc, time::Duration};

use net::rt::{Instant, Mutex, MutexGuard};
use node_policy::config;
use tokio::sync::Semaphore;

use super::exposition::{self, Metric, Samples, metric_table};

/// The shortest interval between two log lines for one reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const METRICS: &[Metric<ConnectionCounts>] = metric_table! {
    Gauge "holdfast_connections" "Open client connections that count against http.max_connections." |counts| counts.open();
    Gauge "holdfast_connections_max" "The effective http.max_connections." |counts| counts.max;
    Counter "holdfast_connections_rejected_total" "Rejected connections, by reason." |counts| {
        let rejected = *counts.rejected();
        Samples::labelled(Rejection::ALL.map(|reason| (vec![("reason", reason.label().to_owned())], rejected[reason as usize].total)))
    };
};

/// Why a connection is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// `http.max_connections` is reached.
    Limit,
    /// It was the oldest of too many connections that were not admitted yet, or it gave way at the limit.
    Evicted,
    /// A client did not use TLS.
    Plaintext,
    /// The TLS handshake failed.
    Handshake,
    /// A client presented no certificate.
    ClientCertificate,
    /// A peer did not authenticate.
    Peer,
}

impl Rejection {
    const ALL: [Self; 6] = [
        Self::Limit,
        Self::Evicted,
        Self::Plaintext,
        Self::Handshake,
        Self::ClientCertificate,
        Self::Peer,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Evicted => "evicted",
            Self::Plaintext => "plaintext",
            Self::Handshake => "tls_handshake",
            Self::ClientCertificate => "client_certificate",
            Self::Peer => "unauthenticated_peer",
        }
    }
}

/// The connections of all listeners of a node.
pub struct ConnectionCounts {
    /// One permit for each client connection.
    pub permits: Arc<Semaphore>,
    pub max: u32,
    rejected: Mutex<[Rejected; Rejection::ALL.len()]>,
}

/// The rejections for one reason.
#[derive(Clone, Copy, Default)]
struct Rejected {
    total: u64,
    logged_at: Option<Instant>,
}

impl Rejected {
    /// Counts a rejection, and returns whether to log it.
    fn add(&mut self, now: Instant) -> bool {
        self.total += 1;
        let is_due = self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL);
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }
}

impl ConnectionCounts {
    pub fn new(config: &config::Http) -> Self {
        let max = u32::try_from(config.max_connections).unwrap_or(u32::MAX).min(1 << 28);
        Self {
            permits: Arc::new(Semaphore::new(max as usize)),
            max,
            rejected: Mutex::default(),
        }
    }

    #[track_caller]
    fn rejected(&self) -> MutexGuard<'_, [Rejected; Rejection::ALL.len()]> {
        self.rejected.acquire()
    }

    /// Connections that hold a permit.
    pub fn open(&self) -> u64 {
        u64::from(self.max).saturating_sub(self.permits.available_permits() as u64)
    }

    /// Counts a rejected connection, and logs it unless one was logged recently for the same reason.
    pub fn reject(&self, reason: Rejection, from: SocketAddr, cause: impl Display) {
        let mut rejected = self.rejected();
        let is_due = rejected[reason as usize].add(Instant::now());
        let total = rejected[reason as usize].total;
        drop(rejected);
        let reason = reason.label();
        if is_due {
            tracing::warn!(event = "connection_rejected", reason, %from, total, "connection rejected: {cause}");
        } else {
            tracing::debug!(reason, %from, "connection rejected: {cause}");
        }
    }

    pub(super) fn write_metrics(&self, page: &mut String) {
        exposition::write(page, METRICS, self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../docs/reference/metrics.md"));
    }

    #[test]
    fn every_rejection_is_counted_and_few_are_logged() {
        let mut rejected = Rejected::default();
        let logged = [1, 2, 10, 11, 12, 60].map(|second| rejected.add(Instant::from_nanos(second * 1_000_000_000)));
        assert_eq!(logged, [true, false, false, true, false, true]);
        assert_eq!(rejected.total, 6);
    }
}
