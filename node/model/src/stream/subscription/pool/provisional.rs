//! The provisional result of a webhook, which takes effect only if the receiver's response succeeds.
//!
//! A client library handles the messages, but the application responds. If the library acknowledged by a callback, an
//! application that rolls back would lose messages. If it only returned its result, an application that responds with a
//! fixed `done` would acknowledge the messages that were not handled.

use std::collections::BTreeMap;

use crate::stream::subscription::transaction::Attempt;
use crate::stream::subscription::{
    Ack, Confirmation, Provisional, RowSource, StreamFailure, Subscription, SubscriptionOutcome, SubscriptionRow,
    Transaction, WakeClaims,
};

impl<S: RowSource> Transaction<'_, S> {
    /// Stores a provisional result in place of an earlier one, and extends the lease.
    pub(super) fn prepare(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        acks: &[Ack],
        failures: &[StreamFailure],
        confirmation: Confirmation,
    ) -> Attempt<S> {
        let mut lease = self.valid_lease(subscription, claims)?;
        // Now, because the receiver does not learn if its response is rejected.
        self.check_failures(&lease, failures)?;
        self.record_answer(subscription, &lease);
        let mut result = Provisional {
            failures: Vec::new(),
            progress: BTreeMap::new(),
            confirmation,
        };
        // Leases are kept in memory, so the size of the result must depend on the wake, and not on the request.
        for entry in self.view().listing(&lease.id, lease.generation)? {
            let Some(failure) = StreamFailure::of(failures, &entry.stream) else {
                continue;
            };
            if !result.failures.contains(failure) {
                result.failures.push(failure.clone());
            }
            let is_of_entry = |ack: &&Ack| {
                ack.stream == entry.stream && ack.current.is_some_and(|it| it.incarnation == entry.incarnation)
            };
            if let Some(ack) = acks.iter().rfind(is_of_entry) {
                result.progress.insert(entry.stream, ack.offset.min(entry.tail));
            }
        }
        if lease.wake.is_delivered && result.is_confirmed_by(None) {
            return self.complete(subscription, lease, &result.failures, &result.progress);
        }
        lease.provisional = Some(result);
        self.renew(subscription, &mut lease);
        self.put(SubscriptionRow::Lease(Box::new(lease)));
        Ok(SubscriptionOutcome::Acked { next_wake: false })
    }
}
