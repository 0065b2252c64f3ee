//! Placement: replicas come to this node and leave it. See `docs/internals/placement.md`.
//!
//! | file | what it does |
//! |---|---|
//! | `announcements` | leaders tell the other nodes who leads a group, and who its members are |
//! | `release` | deletes a replica that the group no longer needs |
//! | `refill` | gets a Raft snapshot for a released replica that is a member again |
//! | `task` | decides when to release and to refill |

pub(super) mod announcements;
mod refill;
mod release;
pub(super) mod task;

use std::sync::atomic::Ordering;

use crate::replication::group::{
    Group,
    locality::{Members, is_current},
};

impl Group {
    /// The members as this replica has applied them.
    pub(super) fn applied_members(&self) -> Members {
        Members::of(&self.machine.state().position().membership)
    }

    /// Makes the group local or remote, according to its replica and the announcements.
    fn update_locality(&self) {
        let has_changed = self.locality.update(|announced| {
            let is_local =
                !self.machine.is_released() && is_current(self.member_id, &self.applied_members(), announced);
            if is_local && announced.is_some() {
                self.has_caught_up.store(true, Ordering::Relaxed);
            }
            is_local
        });
        if has_changed {
            let is_local = self.locality.local_epoch().is_some();
            tracing::debug!(group = self.number.0, is_local, "reads of a group use another replica");
            self.machine.observer.replaced(self.number);
        }
    }
}
