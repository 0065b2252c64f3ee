//! Acknowledgements: how a wake moves cursors. The caller has checked its lease.

use super::operands::{Ack, Observation};
use super::outcome::{BadAck, SubscriptionRefusal};
use super::row::{Link, SnapshotEntry, Subscription};
use super::transaction::{Attempt, Transaction, refuse};
use super::view::RowSource;

impl<S: RowSource> Transaction<'_, S> {
    /// Applies an acknowledgement in a wake whose snapshot was taken at this log index. Returns whether the cursor has moved.
    pub(super) fn move_cursor(
        &mut self,
        subscription: &mut Subscription,
        ack: &Ack,
        snapshot_index: u64,
    ) -> Attempt<S, bool> {
        let invalid = |reason| {
            let stream = ack.stream.clone();
            refuse(SubscriptionRefusal::InvalidOffset { stream, reason })
        };
        let Some(old) = self.view().link(&subscription.id, &ack.stream)? else {
            return match subscription.config.matches(&ack.stream) {
                true => Ok(false),
                false => invalid(BadAck::NotSubscribed),
            };
        };
        // A link that is newer than the snapshot may be of another incarnation than the one that the worker has read.
        if !old.has_cursor() || old.since_index > snapshot_index {
            return Ok(false);
        }
        let observed = Observation::of(&old, ack.current);
        if (observed.incarnation, observed.tail.is_none()) != (old.incarnation, old.is_missing) {
            self.observe(subscription, &observed)?;
            return Ok(false);
        }
        let tail = old.tail.max(observed.tail.unwrap_or_default());
        if ack.offset < old.acked {
            return invalid(BadAck::Regression);
        }
        if ack.offset > tail {
            return invalid(BadAck::BeyondTail);
        }
        let link = Link {
            acked: ack.offset,
            tail,
            ..old.clone()
        };
        self.replace_link(subscription, Some(&old), Some(link))?;
        Ok(ack.offset > old.acked)
    }

    /// Moves cursors to the tails that a webhook was given. What was appended since stays pending. Returns whether one has moved.
    pub(super) fn ack_entries(
        &mut self,
        subscription: &mut Subscription,
        entries: Vec<SnapshotEntry>,
        snapshot_index: u64,
    ) -> Result<bool, S::Error> {
        let mut has_moved = false;
        for entry in entries {
            let found = self.view().link(&subscription.id, &entry.stream)?;
            if let Some(old) = found.filter(|link| link.since_index <= snapshot_index) {
                let acked = old.acked.max(entry.tail);
                has_moved |= acked > old.acked;
                self.replace_link(subscription, Some(&old), Some(Link { acked, ..old.clone() }))?;
            }
        }
        Ok(has_moved)
    }
}
