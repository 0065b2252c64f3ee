//! The permission to send a webhook. It exists only in the memory of one node, and is used once.

use std::{collections::BTreeMap, time::Duration};

use net::rt::{Instant, Mutex};
use node_model::stream::subscription::{LEASE_TTL_MS, WakeId};

/// The webhooks that this node has proposed to issue, and has not begun to send.
#[derive(Default)]
pub(super) struct Unsent(Mutex<BTreeMap<WakeId, Instant>>);

impl Unsent {
    pub(super) fn add(&self, ids: &[WakeId]) {
        let now = Instant::now();
        let mut unsent = self.0.acquire();
        // Some were never issued.
        unsent.retain(|_, until| *until > now);
        unsent.extend(
            ids.iter()
                .map(|id| (*id, now + Duration::from_millis(*LEASE_TTL_MS.end()))),
        );
    }

    pub(super) fn contains(&self, id: WakeId) -> bool {
        self.0.acquire().contains_key(&id)
    }

    /// Returns whether the caller may send this webhook.
    pub(super) fn take(&self, id: WakeId) -> bool {
        self.0.acquire().remove(&id).is_some()
    }
}
