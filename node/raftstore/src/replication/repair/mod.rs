//! Repair: restores corrupt bytes of the journal from other replicas. See `docs/internals/repair.md`.
//!
//! | file | what it does |
//! |---|---|
//! | `attempt` | one attempt: finds what refers to a range, fetches it, verifies it, and rewrites it |
//! | `exchange` | the request to other replicas, and its response |
//! | `worker` | makes the attempts of a running node; purges unreadable entries; transfers leadership |
//! | `startup` | makes those until the groups have started, and decides whether they can |
//! | `donor`, `intact` | for the rebuild of an index: sends the state of a group; finds out which groups are affected |
//! | `scrubber`, `index_scrub`, `object_scrub`, `pace` | verify the journal, the index and cold data, in the background and on demand |
//! | `losses`, `reviews`, `marks` | the damage that remains; its streams; its record across restarts |
//!
//! Readers and the scrubber only report [suspects](super::suspects). One task repairs them, so that each is fetched once.

mod attempt;
pub(super) mod donor;
pub(super) mod exchange;
mod index_scrub;
pub(super) mod intact;
pub(super) mod losses;
mod marks;
mod object_scrub;
mod pace;
pub(super) mod reviews;
pub(super) mod scrubber;
pub(super) mod startup;
pub(super) mod worker;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use storage::journal::Journal;

use crate::replication::{
    damage::Damage,
    duties::Duties,
    state_machine::StateMachine,
    suspects::{Outcome, Suspect, Suspects},
    transport::Transport,
};

/// What repairs need of a node. None of it depends on openraft, so it works before the groups start.
pub(super) struct Repairer {
    /// By group.
    pub(super) machines: Vec<Arc<StateMachine>>,
    pub(super) journal: Journal,
    pub(super) transport: Arc<dyn Transport>,
    /// The deadline of a short request.
    pub(super) deadline: Duration,
    pub(super) suspects: Arc<Suspects>,
    /// Held during a scrub on demand.
    pub(super) scrubbing: tokio::sync::Mutex<()>,
    pub(super) duties: Duties,
    pub(super) donations: donor::Donations,
    pub(super) reviews: reviews::Reviews,
}

impl Repairer {
    /// Records the result of an attempt.
    fn settle(&self, suspect: Suspect, result: io::Result<Outcome>) {
        let outcome = result.unwrap_or_else(|error| {
            tracing::warn!(%error, "journal repair failed; retrying");
            // A segment that has no file cannot be rewritten.
            if Damage::of(&error) == Some(Damage::Journal) {
                self.suspects.set_missing(suspect.extent.from.segment, true);
            }
            Outcome::Unknown
        });
        self.suspects.settle(suspect.extent, outcome);
    }
}
