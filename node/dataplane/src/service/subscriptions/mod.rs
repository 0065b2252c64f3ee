//! Subscriptions: the requests of their API, and the leaders' tasks that carry an append to a worker. The state machine is
//! [`stream::subscription`](crate::stream::subscription), and the design is in `docs/internals/subscriptions.md`.
//!
//! | file | contents |
//! |---|---|
//! | `lifecycle`, `lease`, `inspect` | requests: create, delete and link; claim, acknowledge and release; describe and list |
//! | `scheduler`, `jobs` | which tasks a group's leader runs, and when |
//! | `watches` | installing, checking and removing watches |
//! | `outbox` | notifying subscriptions of changed streams |
//! | `wakes`, `payload` | issuing, delivering and expiring wakes; their JSON |
//! | `keys` | the keys that sign webhooks |
//! | `router`, `queries` | reads and writes in any group; the reads themselves |
//! | `figures`, `error` | metrics; why a request fails |

mod error;
pub mod figures;
pub mod inspect;
mod jobs;
pub mod keys;
pub(crate) mod lease;
mod lifecycle;
mod outbox;
mod payload;
mod queries;
mod router;
mod scheduler;
mod wakes;
mod watches;

use std::sync::Arc;

use net::{entropy::Entropy, rt::Instant};

pub use error::SubscriptionError;
pub use payload::StreamInfo;
pub(super) use queries::QUERIES;
pub(crate) use scheduler::run;

use super::{
    leaders::Leaders,
    log_format::{self, UpgradeUnfinished},
    view::Views,
    write::Writer,
};
use crate::{cluster::ClusterMembership, stream::LOG_FORMAT_SUBSCRIPTIONS, webhook::Sender};
use figures::{Counters, Figures};
use keys::Keys;
use router::Router;

/// Serves the requests of subscriptions, and wakes their workers.
pub struct Subscriptions {
    pub keys: Keys,
    leaders: Arc<Leaders>,
    router: Router,
    membership: ClusterMembership,
    sender: Sender,
    entropy: Arc<dyn Entropy>,
    counters: Counters,
}

impl Subscriptions {
    pub(super) fn new(
        leaders: Arc<Leaders>,
        views: Arc<Views>,
        writer: Arc<Writer>,
        membership: ClusterMembership,
        keys: Keys,
        sender: Sender,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        Self {
            keys,
            router: Router::new(leaders.clone(), views, writer),
            counters: Counters::new(leaders.groups.count()),
            leaders,
            membership,
            sender,
            entropy,
        }
    }

    /// Waits until all members can read the commands of subscriptions.
    ///
    /// # Errors
    /// If some member cannot.
    pub async fn require_upgrade(&self) -> Result<(), UpgradeUnfinished> {
        log_format::wait_for(&self.membership, LOG_FORMAT_SUBSCRIPTIONS).await
    }

    /// The present figures. Reads no rows.
    pub fn figures(&self) -> Figures {
        self.counters.figures(&self.leaders.groups)
    }

    /// The deadline of a step of a background task that begins now.
    fn step_deadline(&self) -> Instant {
        Instant::now() + self.leaders.config.http.request_deadline
    }
}
