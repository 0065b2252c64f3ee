//! What the commands of a replayed log say about the progress of a wake.

use std::collections::BTreeMap;

use node_model::stream::subscription::{
    Ack, Action, ControlAction, Lease, PoolAction, Provisional, StreamFailure, WakeClaims,
};
use node_model::stream::{Offset, StreamName};

/// The progress that takes effect with a command.
pub(super) struct Report {
    pub(super) offsets: BTreeMap<StreamName, Offset>,
    /// `Some` if the wake ends.
    pub(super) failures: Option<Vec<StreamFailure>>,
    /// Whether it may stand for every stream that has not failed, without naming its offset.
    pub(super) covers_listed: bool,
}

/// The wake whose consumer has caused a command.
pub(super) fn reporting_wake(action: &Action) -> Option<&WakeClaims> {
    match action {
        Action::Ack { claims, .. }
        | Action::Delivered { claims, .. }
        | Action::Pool(PoolAction::Finish { claims, .. } | PoolAction::Responded { claims, .. })
        | Action::Control(ControlAction::Prepare { claims, .. }) => Some(claims),
        _ => None,
    }
}

/// The state that decides when a provisional result counts. Unlike a lease, it keeps the offsets of deleted streams.
#[derive(Default)]
pub(super) struct ReplayedWake {
    provisional: Option<Provisional>,
    is_delivered: bool,
    is_webhook: bool,
}

impl ReplayedWake {
    pub(super) fn of(lease: &Lease) -> Self {
        Self {
            provisional: lease.provisional.clone(),
            is_delivered: lease.wake.is_delivered,
            is_webhook: lease.worker().is_none(),
        }
    }

    /// Applies a command of this wake.
    pub(super) fn apply(&mut self, action: &Action) -> Option<Report> {
        let offsets = |acks: &[Ack]| acks.iter().map(|ack| (ack.stream.clone(), ack.offset)).collect();
        let explicit = |acks: &[Ack], failures| Report {
            offsets: offsets(acks),
            failures,
            covers_listed: false,
        };
        match action {
            Action::Ack { acks, done, .. } => Some(explicit(acks, done.then(Vec::new))),
            Action::Pool(PoolAction::Finish { acks, failures, .. }) => Some(Report {
                // A response with `acks` becomes this command, which omits a deleted stream that it did not name.
                covers_listed: self.is_webhook,
                ..explicit(acks, Some(failures.clone()))
            }),
            Action::Delivered { done, .. } => self.respond(done.then_some(&[])),
            Action::Pool(PoolAction::Responded { failures, .. }) => self.respond(Some(failures)),
            Action::Control(ControlAction::Prepare {
                acks,
                failures,
                confirmation,
                ..
            }) => {
                self.provisional = Some(Provisional {
                    failures: failures.clone(),
                    progress: offsets(acks),
                    confirmation: *confirmation,
                });
                if self.is_delivered { self.respond(None) } else { None }
            }
            _ => None,
        }
    }

    /// A 2xx response, which has `done` if it has `failures`.
    fn respond(&mut self, failures: Option<&[StreamFailure]>) -> Option<Report> {
        self.is_delivered = failures.is_none();
        let (offsets, failures) = match self.provisional.take_if(|result| result.is_confirmed_by(failures)) {
            Some(result) => (result.progress, result.failures),
            None => (BTreeMap::new(), failures?.to_vec()),
        };
        Some(Report {
            offsets,
            failures: Some(failures),
            covers_listed: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::subscription::{Confirmation, WakeId};

    #[test]
    fn the_provisional_offset_of_a_deleted_stream_counts_once_it_is_confirmed() {
        let claims = WakeClaims {
            incarnation: 1,
            generation: 1,
            wake_id: WakeId([0; 12]),
        };
        let stream = StreamName::flat("a").unwrap();
        let prepare = |confirmation| {
            Action::Control(ControlAction::Prepare {
                claims,
                acks: vec![Ack {
                    stream: stream.clone(),
                    offset: Offset(3),
                    current: None,
                }],
                failures: vec![StreamFailure {
                    stream: None,
                    delay_ms: None,
                    error: None,
                    disposition: None,
                }],
                confirmation,
            })
        };
        let response = |done| Action::Delivered { claims, done };
        for (first, second, is_confirmed) in [
            (prepare(Confirmation::Done), response(true), true),
            (prepare(Confirmation::Done), response(false), false),
            (prepare(Confirmation::Success), response(false), true),
            (response(false), prepare(Confirmation::Success), true),
            (response(false), prepare(Confirmation::Done), false),
        ] {
            let mut wake = ReplayedWake::default();
            assert!(wake.apply(&first).is_none());
            let offset = wake.apply(&second).map(|report| report.offsets[&stream]);
            assert_eq!(offset, is_confirmed.then_some(Offset(3)), "{first:?}, {second:?}");
        }
    }
}
