//! The properties of the job queue: its attempt numbers, its pauses and parked streams, and its completion.

use std::collections::{BTreeMap, BTreeSet};

use crate::subscriptions::history::{History, JobEvent, JobOp, Report, Turn};
use crate::subscriptions::names::{JOB_LEASE_MS, JOB_STREAMS};

/// How long a lease certainly lasts if the clocks are right.
const LEASE_NS: u64 = (JOB_LEASE_MS - 100) * 1_000_000;

impl JobEvent {
    fn returned_ns(&self) -> u64 {
        self.confirmed_ns.unwrap_or(u64::MAX)
    }
}

/// A wake that a worker has received, and the request with which it tried to end it.
#[derive(Clone, Copy)]
struct Claimed<'a> {
    claim: &'a JobEvent,
    turn: &'a Turn,
    end: Option<(&'a JobEvent, Report)>,
}

/// The wakes in the order in which they were received.
fn wakes(history: &History) -> Vec<Claimed<'_>> {
    let mut wakes = Vec::new();
    for event in &history.jobs {
        match &event.op {
            JobOp::Claim(turn) => wakes.push(Claimed {
                claim: event,
                turn,
                end: None,
            }),
            JobOp::End(generation, report) => {
                if let Some(wake) = wakes.iter_mut().rfind(|wake| wake.turn.generation == *generation) {
                    wake.end = Some((event, *report));
                }
            }
            _ => {}
        }
    }
    wakes
}

/// The wakes outside of rollbacks, by era and generation.
fn by_era(history: &History) -> BTreeMap<(usize, u64), Claimed<'_>> {
    let wakes = wakes(history).into_iter();
    wakes
        .filter_map(|wake| Some(((wake.claim.era?, wake.turn.generation), wake)))
        .collect()
}

/// Whether such a request may have taken effect after one event and before another.
fn may_intervene(history: &History, op: &JobOp, after: &JobEvent, before: &JobEvent) -> bool {
    let overlaps =
        |event: &JobEvent| event.returned_ns() >= after.invoked_ns && event.invoked_ns <= before.returned_ns();
    history.jobs.iter().any(|event| event.op == *op && overlaps(event))
}

/// The attempt number grows with a reported failure, but not with a turn, an interruption, a failover or an outage of
/// the receiver. A repeated claim leaves no lease to expire.
pub(super) fn check_attempts(history: &History) -> Result<(), String> {
    for event in &history.jobs {
        let is_within_lease = history.has_right_clocks && event.returned_ns() < event.invoked_ns + LEASE_NS;
        match event.op {
            JobOp::Webhook(attempt) if attempt != 1 => {
                return Err(format!(
                    "a webhook has attempt {attempt}, although its handler has never failed"
                ));
            }
            JobOp::Reclaim(first, repeated) if is_within_lease && repeated != Some(first) => {
                return Err(format!(
                    "a claim got generation {first}, but its repetition got {repeated:?}"
                ));
            }
            _ => {}
        }
    }
    let all = by_era(history);
    let mut latest = BTreeMap::new();
    for (&(era, _), wake) in &all {
        let Some(Claimed { claim, turn, end }) = latest.insert((era, &wake.turn.stream), *wake) else {
            continue;
        };
        let has_failover = history.has_right_clocks
            && history.jobs.iter().any(|event| {
                event.op == JobOp::Failover
                    && event.invoked_ns > claim.returned_ns()
                    && event.returned_ns() < claim.invoked_ns + LEASE_NS
            });
        let allowed = match end.map(|(event, report)| (event.confirmed_ns.is_some(), report)) {
            Some((true, Report::Done(_))) => 1..=1,
            Some((true, Report::Interrupted)) => turn.attempt..=turn.attempt,
            Some((true, Report::Failed | Report::Parked)) => turn.attempt + 1..=turn.attempt + 1,
            Some((false, Report::Failed | Report::Parked)) => turn.attempt..=turn.attempt + 1,
            _ => 1..=turn.attempt + u64::from(!has_failover),
        };
        // The response to a claim may have been lost.
        let unseen = (turn.generation..wake.turn.generation)
            .filter(|generation| !all.contains_key(&(era, *generation)))
            .count();
        let is_too_low =
            wake.turn.attempt < *allowed.start() && !may_intervene(history, &JobOp::Retry, claim, wake.claim);
        if is_too_low || wake.turn.attempt > allowed.end() + unseen as u64 {
            return Err(format!(
                "{:?} follows {turn:?}, so its attempt should be in {allowed:?}",
                wake.turn
            ));
        }
    }
    Ok(())
}

/// A job that always outlasts its lease in a healthy cluster is parked.
pub(super) fn check_hangs(history: &History) -> Result<(), String> {
    let is_endless = |event: &JobEvent| event.op == JobOp::HangUntilParked && event.confirmed_ns.is_none();
    match history.jobs.iter().any(is_endless) {
        true => Err("every lease of a stream has expired, but it was not parked".to_owned()),
        false => Ok(()),
    }
}

/// No wake is claimed while the subscription is paused, or its stream is parked.
pub(super) fn check_stops(history: &History) -> Result<(), String> {
    let all = by_era(history);
    for Claimed { claim, turn, .. } in all.values() {
        let pauses = history
            .jobs
            .iter()
            .filter(|event| event.op == JobOp::Pause)
            .map(|event| (event, JobOp::Resume));
        let ends = all
            .values()
            .filter(|other| other.turn.stream == turn.stream)
            .filter_map(|other| other.end);
        let parkings = ends
            .filter(|(_, report)| *report == Report::Parked)
            .map(|(event, _)| (event, JobOp::Retry));
        for (stop, undo) in pauses.chain(parkings).filter(|(stop, _)| stop.era == claim.era) {
            if stop.returned_ns() < claim.invoked_ns && !may_intervene(history, &undo, stop, claim) {
                return Err(format!("{turn:?} was claimed after {stop:?}"));
            }
        }
    }
    Ok(())
}

/// Once the subscription is confirmed, workers complete every job from the start of each stream, and its close.
pub(super) fn check_completion(history: &History) -> Result<(), String> {
    if history.jobs.iter().all(|event| event.op != JobOp::Subscribe) {
        return Ok(());
    }
    let mut reached = BTreeMap::new();
    let mut unfinished = BTreeSet::from(JOB_STREAMS);
    for Claimed { turn, end, .. } in wakes(history) {
        let reached: &mut u64 = reached.entry(&turn.stream).or_default();
        if turn.acked > *reached {
            return Err(format!("{turn:?} skips the jobs from {reached} on"));
        }
        if let Some((_, Report::Done(next))) = end {
            *reached = next.max(*reached);
            if turn.is_last {
                unfinished.remove(turn.stream.as_str());
            }
        }
    }
    unfinished.first().map_or(Ok(()), |stream| {
        Err(format!("no worker has completed {stream} and its close"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Confirmed events, one after another.
    fn history(ops: impl IntoIterator<Item = JobOp>) -> History {
        let mut history = History::default().with_right_clocks();
        history.jobs.extend((0..).zip(ops).map(|(ns, op)| JobEvent {
            invoked_ns: ns,
            confirmed_ns: Some(ns),
            is_after_rollback: false,
            era: Some(0),
            op,
        }));
        history
    }

    fn turn(generation: u64, attempt: u64) -> Turn {
        Turn {
            generation,
            stream: JOB_STREAMS[0].to_owned(),
            acked: 0,
            attempt,
            is_last: true,
        }
    }

    fn two_claims(between: &[JobOp], attempt: u64) -> History {
        history([&[JobOp::Claim(turn(1, 1))], between, &[JobOp::Claim(turn(2, attempt))]].concat())
    }

    #[test]
    fn only_a_failure_of_the_stream_raises_the_attempt() {
        for (between, valid, invalid) in [
            (JobOp::Failover, 1, 2),
            (JobOp::End(1, Report::Interrupted), 1, 2),
            (JobOp::End(1, Report::Failed), 2, 1),
            (JobOp::Resume, 2, 3),
        ] {
            let between = [between];
            assert_eq!(check_attempts(&two_claims(&between, valid)), Ok(()));
            assert!(check_attempts(&two_claims(&between, invalid)).is_err(), "{between:?}");
        }
    }

    #[test]
    fn a_counted_outage_a_lost_claim_and_an_endless_hang_are_found() {
        let mut valid = history([JobOp::HangUntilParked, JobOp::Webhook(1), JobOp::Reclaim(1, Some(1))]);
        assert_eq!(check_attempts(&valid).and(check_hangs(&valid)), Ok(()));
        for op in [JobOp::Webhook(2), JobOp::Reclaim(1, None), JobOp::Reclaim(1, Some(2))] {
            assert!(check_attempts(&history([op])).is_err());
        }
        valid.jobs[0].confirmed_ns = None;
        assert!(check_hangs(&valid).is_err());
    }

    #[test]
    fn a_stop_lasts_until_it_is_undone() {
        for ops in [
            [JobOp::Pause, JobOp::Resume],
            [JobOp::End(1, Report::Parked), JobOp::Retry],
        ] {
            assert_eq!(check_stops(&two_claims(&ops, 1)), Ok(()));
            assert!(check_stops(&two_claims(&ops[..1], 1)).is_err());
        }
    }

    #[test]
    fn a_skipped_job_and_a_missing_close_are_found() {
        for (acked, is_last, is_valid) in [(0, true, true), (1, true, false), (0, false, false)] {
            let work = JOB_STREAMS.map(|stream| {
                [
                    JobOp::Claim(Turn {
                        stream: stream.to_owned(),
                        acked,
                        is_last,
                        ..turn(1, 1)
                    }),
                    JobOp::End(1, Report::Done(4)),
                ]
            });
            assert_eq!(
                check_completion(&history([JobOp::Subscribe].into_iter().chain(work.concat()))).is_ok(),
                is_valid
            );
        }
    }
}
