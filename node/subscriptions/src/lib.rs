//! Subscriptions: the requests of their API, and the leaders' tasks that carry an append to a worker. The state machine is
//! [`stream::subscription`](node_model::stream::subscription), and the design is in `docs/internals/subscriptions.md`.
//!
//! | file | contents |
//! |---|---|
//! | `lifecycle`, `lease`, `inspect` | requests: create, delete and link; claim, acknowledge and release; describe and list |
//! | `operator`, `quota`, `turns` | requests of operators; quotas on subscriptions and links; their locks |
//! | `positions` | the cursors that copies, imports and extracts read and write |
//! | `scheduler`, `jobs` | which tasks a group's leader runs, and when |
//! | `watches`, `backfill` | installing, checking and removing watches; linking existing streams |
//! | `matching` | finding the existing streams of a pattern |
//! | `outbox` | notifying subscriptions of changed streams |
//! | `wakes`, `timers` | issuing and expiring wakes; their timers while the time of a group stands still |
//! | `unsent` | which webhooks this node may send |
//! | `disruptions`, `lost_workers` | whether a failover, an outage or a deployment may have broken a wake |
//! | `delivery`, `payload`, `base_url` | delivering wakes; their JSON; the URL for callbacks |
//! | `response`, `undelivered` | what the response to a webhook acknowledges; why a delivery has failed |
//! | `keys` | the keys that sign webhooks |
//! | `router`, `queries` | reads and writes in any group; the reads themselves |
//! | `figures`, `error` | metrics; why a request fails |

#![allow(missing_docs, reason = "many items are public only for the layers above")]

mod backfill;
mod base_url;
mod delivery;
mod disruptions;
mod error;
pub mod figures;
pub mod inspect;
mod jobs;
pub mod keys;
pub mod lease;
mod lifecycle;
mod lost_workers;
mod matching;
mod operator;
mod outbox;
mod payload;
pub mod positions;
mod queries;
mod quota;
mod response;
mod router;
mod scheduler;
mod timers;
mod turns;
mod undelivered;
mod unsent;
mod wakes;
mod watches;

use std::sync::Arc;

use net::{clock::Clock, entropy::Entropy, rt::Instant};
use node_dataplane::service::{Service, leaders::Leaders, quotas::Quotas, reader::Reader};
use node_model::stream::subscription::{Subscription, SubscriptionId, WakeView};
use node_policy::access::Access;
use node_policy::webhook::{Sender, Webhooks};

pub use error::SubscriptionError;
pub use lifecycle::NewSubscription;
pub use payload::{AttemptInfo, FailedStream, StreamInfo};
pub use queries::{QUERIES, Status};
pub use router::Found;
pub use scheduler::run;

use figures::{Counters, Figures};
use keys::Keys;
use router::Router;

/// Serves the requests of subscriptions, and wakes their workers.
pub struct Subscriptions {
    pub keys: Keys,
    leaders: Arc<Leaders>,
    router: Router,
    reader: Arc<Reader>,
    sender: Sender,
    access: Arc<Access>,
    quotas: Arc<Quotas>,
    turns: turns::Turns,
    unsent: unsent::Unsent,
    lost_workers: lost_workers::LostWorkers,
    entropy: Arc<dyn Entropy>,
    counters: Counters,
}

impl Subscriptions {
    /// `service` must have been built with [`QUERIES`].
    pub fn new(
        service: &Service,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        webhooks: Arc<dyn Webhooks>,
    ) -> Self {
        let Service {
            leaders,
            reader,
            writer,
            ..
        } = service;
        let settings = &service.config.subscriptions;
        Self {
            keys: Keys::new(reader.clone(), writer.clone(), clock, entropy.clone()),
            router: Router::new(leaders.clone(), service.views.clone(), writer.clone()),
            counters: Counters::new(leaders.groups.count()),
            leaders: leaders.clone(),
            reader: reader.clone(),
            sender: Sender::new(settings.address_policy(), settings.delivery_limits(), webhooks),
            access: service.access.clone(),
            quotas: service.quotas.clone(),
            turns: turns::Turns::default(),
            unsent: unsent::Unsent::default(),
            lost_workers: lost_workers::LostWorkers::default(),
            entropy,
        }
    }

    /// What a wake of this subscription tells its consumer about attempts.
    fn attempt_info(&self, row: &Subscription, wake: &WakeView) -> AttemptInfo {
        AttemptInfo {
            fence: wake.claims.fence(u64::from(self.fence_epoch(row)) << 32),
            max_attempts: row.limits().max_attempts,
        }
    }

    /// The time of a subscription's group, as far as this node knows it, in Unix milliseconds.
    pub fn now_ms(&self, id: &SubscriptionId) -> u64 {
        self.leaders.groups.now_ms(self.router.home_of(id))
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
