//! Subscription workload: writers, and pull-wake workers and webhook receivers that fail, stall and respond late. Once the server
//! supports pools, they also lose claims, limit the size of a wake, and fail on one stream for good.
//!
//! It has its own [`History`] and [`PROPERTIES`], and uses only the streams below `feeds/`, `batches/` and `wakes/`.
//! The server's offsets must be numbers of bytes.
//!
//! Every record is unique, and a worker acknowledges only what it has read. The history therefore shows which records were handed to a
//! worker, even if a stream was recreated meanwhile. Unless the caller vouches for the clocks, no property depends on when a lease expires.

mod api;
mod attempts;
mod checker;
mod history;
mod jobs;
mod managers;
mod names;
mod pools;
mod subscribers;
mod workers;
mod writers;

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{FutureExt, join, join_all, select};

pub use self::checker::{EarlyEnd, PROPERTIES, Property, check, early_lease_ends};
pub use self::history::History;
pub use self::jobs::JOB_QUEUE;
use self::managers::{Definition, Kind};
use self::subscribers::DRAINS_WITHIN;
pub use self::subscribers::{Options, Subscribers};

/// How long [`Subscribers::run`] continues after the stop signal, at most, with the default [`Options`].
pub const FINISHES_WITHIN: Duration = Duration::from_secs(200);

/// The longest pause between two checks of whether the workers have caught up.
const DRAIN_POLL_MAX: Duration = Duration::from_secs(8);

impl Subscribers {
    /// Runs all clients until the run is stopped. Then the workers stop failing, and continue until every record is acknowledged, for at
    /// most [`FINISHES_WITHIN`].
    pub async fn run(&self) {
        let definitions = Definition::permanent(self.options.webhook_url.as_deref());
        let mut clients = vec![
            self.write_stable().boxed(),
            self.write_stable().boxed(),
            self.write_recreated().boxed(),
            self.write_bursts().boxed(),
            self.write_poison().boxed(),
            self.churn().boxed(),
            self.manage_jobs().boxed(),
        ];
        let mut workers = vec![self.run_jobs().boxed(), self.run_jobs().boxed()];
        for definition in &definitions {
            clients.push(self.maintain(definition).boxed());
            let count = if definition.id == names::PULL_POOL { 4 } else { 2 };
            for number in 0..count {
                workers.push(match definition.kind {
                    Kind::PullWake => self.pull(&definition.id, number).boxed(),
                    Kind::Webhook { .. } => self.call_back().boxed(),
                });
            }
        }
        let phases = async {
            join_all(clients).await;
            let end = async {
                self.drain(&definitions).await;
                if self.has_pools() {
                    let ids = definitions.iter().map(|definition| definition.id.as_str());
                    let pools: Vec<&str> = ids.filter(|id| names::is_pool(id)).collect();
                    self.fail_again(&pools).await;
                }
                self.shared().is_ending = true;
                // Only now: its wakes would also deliver records whose own wake was lost.
                self.write(writers::LAST).await;
                self.drain(&definitions).await;
            };
            select(pin!(join(end, self.drain_jobs())), self.transport.sleep(DRAINS_WITHIN)).await;
        };
        select(pin!(phases), join_all(workers)).await;
    }

    /// Records that acknowledged writes may be lost from now on, as in a restore or a forced recovery.
    pub fn begin_rollback(&self) {
        self.shared().history.begin_rollback();
    }

    /// Records that the cluster serves again after [`Subscribers::begin_rollback`].
    pub fn end_rollback(&self) {
        self.shared().history.end_rollback();
    }

    /// The history so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.shared().history.clone()
    }

    /// Reads all streams and cursors, until no record is left unacknowledged.
    async fn drain(&self, definitions: &[Definition]) {
        let (mut pause, mut has_read) = (Duration::from_millis(300), false);
        loop {
            self.transport.sleep(pause).await;
            pause = DRAIN_POLL_MAX.min(pause * 3 / 2);
            // The writers have finished, so only a late request can still change a stream.
            if !has_read || pause == DRAIN_POLL_MAX {
                has_read = self.read_all().await;
            }
            for definition in definitions {
                self.inspect(&definition.id).await;
            }
            if has_read && checker::is_drained(&self.shared().history) {
                return;
            }
            if self.has_pools() {
                for definition in definitions {
                    self.unpark(&definition.id).await;
                }
            }
        }
    }
}
