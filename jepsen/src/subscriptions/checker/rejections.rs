//! Every rejection has a reason, and every invalid acknowledgement is rejected.

use std::collections::BTreeSet;
use std::ops::Range;

use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op, Outcome};
use crate::subscriptions::names::{LEASE_MS, NO_READY_WORK, RECREATED, is_missing, is_pool};

/// How much earlier than its duration a lease may end: clocks count whole milliseconds, and may tick in steps.
const MARGIN_MS: u64 = 50;

/// How long before its arrival the lease of a webhook may have begun, unless a fault has delayed it.
const DELIVERY_MS: u64 = 500;

/// A request that was fenced although its lease was running, and no consumer or operator had ended its wake.
///
/// A wrong clock explains that. For a webhook, so does a fault that has delayed it or broken its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyEnd {
    /// The description of the violation, if nothing explains it.
    pub because: String,
    /// The time in which a fault may have caused it, in nanoseconds.
    pub period: Range<u64>,
    is_webhook: bool,
}

pub(super) fn check(history: &History) -> Result<(), String> {
    let is_unexplained = |end: &EarlyEnd| history.has_right_clocks && !end.is_webhook;
    let unexplained = judge(history)?.into_iter().find(is_unexplained);
    unexplained.map_or(Ok(()), |end| Err(end.because))
}

/// The leases that have ended early. The history does not show faults, so the caller has to judge them.
#[must_use]
pub fn early_lease_ends(history: &History) -> Vec<EarlyEnd> {
    // `check` reports any other violation.
    judge(history).unwrap_or_default()
}

fn judge(history: &History) -> Result<Vec<EarlyEnd>, String> {
    // A request that is still in flight when a rollback begins belongs to no era, but may be the reason for a rejection.
    let all = by_subject(&history.events);
    let mut early_ends = Vec::new();
    for era in history.eras() {
        for &event in &era {
            let subject = event.subject.as_str();
            let context = Context {
                event,
                events: &all[subject],
                era_start: era[0].invoked.order,
            };
            match (&event.op, &event.outcome) {
                (_, Outcome::Rejected(code)) if context.has_reason(code) => {}
                (Op::Ack { generation, .. }, _) if event.is_rejected_with("FENCED") => {
                    early_ends.extend(context.early_end(*generation));
                }
                (_, Outcome::Rejected(code)) => {
                    return Err(format!("{subject}: {event} was rejected with {code} without a reason"));
                }
                (Op::InvalidAck, outcome) if outcome.is_done() => {
                    return Err(format!("{subject}: {event} was accepted"));
                }
                _ => {}
            }
        }
    }
    Ok(early_ends)
}

/// A request, and all requests for its stream or subscription.
struct Context<'a> {
    event: &'a Event,
    events: &'a [&'a Event],
    /// A rollback may have undone the requests before this position.
    era_start: u64,
}

impl Context<'_> {
    /// The other requests that may have taken effect before the response.
    fn possible(&self) -> impl Iterator<Item = &Event> {
        let earlier = self
            .events
            .iter()
            .take_while(|other| other.invoked.order < self.event.returned);
        earlier
            .copied()
            .filter(|other| other.id != self.event.id && other.may_take_effect())
    }

    /// The requests that had certainly taken effect before the request.
    fn certain(&self) -> impl Iterator<Item = &Event> {
        self.possible()
            .filter(|other| other.invoked.order >= self.era_start)
            .filter(|other| other.is_done() && other.returned < self.event.invoked.order)
    }

    fn may_be_absent(&self) -> bool {
        let exists = |other: &Event| matches!(other.op, Op::Subscribe { .. } | Op::Append { .. });
        !self.certain().any(exists)
            || self
                .possible()
                .any(|other| matches!(other.op, Op::Unsubscribe | Op::DeleteStream))
    }

    fn has_reason(&self, code: &str) -> bool {
        match (&self.event.op, code) {
            (Op::InvalidAck, _) => true,
            (Op::Ack { generation, .. }, _) if self.may_be_lost(*generation) => true,
            (Op::Subscribe { .. } | Op::Unsubscribe, _) => false,
            (_, "SUBSCRIPTION_NOT_FOUND") => self.may_be_absent(),
            (Op::Append { .. } | Op::DeleteStream, _) => is_missing(code) && self.may_be_absent(),
            // `no-wake-is-lost` judges this.
            (Op::Claim { .. }, "NO_PENDING_WORK") => true,
            // `subscriptions-drain` judges this.
            (Op::Claim { .. }, NO_READY_WORK) => true,
            (Op::Claim { .. }, "ALREADY_CLAIMED") => self.may_be_claimed(),
            (Op::Ack { generation, .. }, "FENCED") => self.may_be_absent() || self.may_be_ended(*generation),
            (Op::Ack { acks, .. }, "INVALID_OFFSET") => {
                let is_unlinked = self.possible().any(|other| matches!(other.op, Op::Unlink { .. }));
                is_unlinked || acks.iter().any(|ack| ack.stream.starts_with(RECREATED))
            }
            _ => false,
        }
    }

    /// Whether a wake is from before the end of a rollback.
    fn may_be_lost(&self, generation: u64) -> bool {
        let mut earlier = self.possible().take_while(|other| other.invoked.order < self.era_start);
        earlier.any(|other| other.generation() == Some(generation))
    }

    /// Whether a claim may have succeeded whose wake is not known to have ended.
    fn may_be_claimed(&self) -> bool {
        let ended: BTreeSet<u64> = self.certain().filter_map(Event::ended_generation).collect();
        // Outside a pool, the end of a wake implies that of all earlier ones.
        let may_be_held = |generation| match is_pool(&self.event.subject) {
            true => !ended.contains(&generation),
            false => Some(&generation) > ended.last(),
        };
        let mut claims = self.possible().filter(|other| matches!(other.op, Op::Claim { .. }));
        claims.any(|claim| claim.generation().is_none_or(may_be_held))
    }

    /// Whether a request or the response to its webhook may have ended a wake.
    fn may_be_ended(&self, generation: u64) -> bool {
        let mut of_wake = self.possible().filter(|other| other.generation() == Some(generation));
        of_wake.any(|other| {
            matches!(
                other.op,
                Op::Ack { ends_wake: true, .. } | Op::DoneResponse { .. } | Op::FailedResponse { .. }
            )
        })
    }

    /// `None` if the lease of the wake may have expired.
    fn early_end(&self, generation: u64) -> Option<EarlyEnd> {
        let of_wake = || {
            self.certain()
                .filter(move |other| other.generation() == Some(generation))
        };
        let renewal_ns = |other: &Event| match other.op {
            // A server that numbers no attempts repeats a webhook within one lease.
            Op::Delivery if !other.wake()?.has_attempts => None,
            Op::Delivery => Some(other.invoked.ns.saturating_sub(DELIVERY_MS * 1_000_000)),
            _ => Some(other.invoked.ns),
        };
        let expiry_ns = of_wake().filter_map(renewal_ns).max()? + (LEASE_MS - MARGIN_MS) * 1_000_000;
        let (first, event) = (of_wake().next()?, self.event);
        (event.returned_ns < expiry_ns).then(|| EarlyEnd {
            because: format!("{}: {event} was fenced while its lease was running", event.subject),
            period: first.invoked.ns.saturating_sub(LEASE_MS * 1_000_000)..event.returned_ns,
            is_webhook: first.op == Op::Delivery,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::checker::history_builder::{claimed, fenced, subscribed};

    fn rejected(code: &str) -> Outcome {
        Outcome::Rejected(code.into())
    }

    #[test]
    fn a_worker_is_fenced_only_after_its_wake_may_have_ended() {
        for (run, has_right_clocks, is_valid) in [
            (claimed().ack(1, 0..16, Outcome::Unknown), true, true),
            (&mut claimed(), true, false),
            (&mut claimed(), false, true),
        ] {
            run.history.has_right_clocks = has_right_clocks;
            run.ack(1, 0..16, fenced()).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn the_lease_of_a_webhook_lasts_until_it_expires_or_a_response_ends_it() {
        let failed = |generation| Some(Op::FailedResponse { generation });
        for (response, renewal, fenced_ms, early_ends) in [
            (None, Outcome::Unknown, 900, 1),
            (None, Outcome::Unknown, 1000, 0),
            (None, Outcome::Accepted, 1400, 1),
            (None, Outcome::Accepted, 1500, 0),
            (failed(1), Outcome::Unknown, 900, 0),
            (failed(2), Outcome::Unknown, 900, 1),
        ] {
            let heartbeat = Op::Ack {
                generation: 1,
                acks: Vec::new(),
                ends_wake: false,
            };
            let mut run = subscribed();
            run.append(1).at_ms(1000).deliver(1, 0..16).call(heartbeat, renewal);
            if let Some(response) = response {
                run.call(response, Outcome::Unknown);
            }
            run.at_ms(1000 + fenced_ms).ack(1, 0..16, fenced());
            assert_eq!(early_lease_ends(&run.history).len(), early_ends, "{fenced_ms}");
            assert_eq!(check(&run.history.with_right_clocks()), Ok(()));
        }
    }

    #[test]
    fn a_claim_is_rejected_only_while_another_may_hold_the_wake() {
        for (ack, is_valid) in [(Outcome::Unknown, true), (Outcome::Accepted, false)] {
            let (mut run, claim) = (claimed(), Op::Claim { worker: "b".into() });
            run.ack(1, 0..16, ack).call(claim, rejected("ALREADY_CLAIMED"));
            run.satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_claim_that_is_in_flight_at_a_rollback_may_hold_the_wake() {
        let claim = || Op::Claim { worker: "a".into() };
        let mut run = subscribed();
        run.append(1).begin(claim()).call(claim(), rejected("ALREADY_CLAIMED"));
        run.roll_back().satisfies(check);

        let mut run = subscribed();
        run.append(1).call(claim(), rejected("ALREADY_CLAIMED")).begin(claim());
        run.roll_back().violates(check);
    }

    #[test]
    fn an_existing_subscription_is_found_and_rejects_invalid_acks() {
        let not_found = rejected("SUBSCRIPTION_NOT_FOUND");
        subscribed().call(Op::Inspect, not_found).violates(check);
        subscribed().call(Op::InvalidAck, Outcome::Accepted).violates(check);
    }
}
