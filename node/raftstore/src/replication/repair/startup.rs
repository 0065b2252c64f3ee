//! Repair at startup: before and while openraft reads the logs. Other nodes may be starting with corruption of their own.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, FusedFuture, select};
use net::rt::{self, Instant};
use node_policy::decision_row::DecisionRow;
use storage::journal::{JournalError, Position};

use super::Repairer;
use super::attempt::Findings;
use super::exchange::Peers;
use crate::replication::{
    error::StartError,
    suspects::{Outcome, Suspect},
};

/// How long a start waits for a copy of applied data, which can also be repaired later.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it waits for a copy of an entry that it has yet to apply.
const UNAPPLIED_TIMEOUT: Duration = Duration::from_secs(15);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// What a start does about one suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The groups can start. What is still corrupt is repaired in the background.
    Start,
    Retry,
    /// With the reason.
    Fail(&'static str),
}

/// What a start does about corrupt bytes of streams if no other node can provide a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutCopy {
    /// It fails, so that a better copy of the data directory can take its place.
    Fail,
    /// It succeeds, and reads of those bytes fail. For a cluster that was restored or recovered: no better copy exists.
    Start,
}

fn next_step(findings: &Findings, waited: Duration, without_copy: WithoutCopy) -> Step {
    let is_needed = findings.has_unapplied || (findings.has_chunks && without_copy == WithoutCopy::Fail);
    match findings.peers {
        Some(Peers::Unable) if is_needed => Step::Fail("a record is corrupt, and no other node can provide a copy"),
        // No request was made: without its header, a copy could not be verified.
        None if findings.has_unapplied => Step::Fail("the header of an unapplied entry is corrupt"),
        _ if findings.has_unapplied && waited >= UNAPPLIED_TIMEOUT => {
            Step::Fail("an unapplied entry is corrupt, and no node has provided a copy")
        }
        _ if findings.has_unapplied => Step::Retry,
        Some(Peers::Unreachable)
            if !matches!(findings.outcome(), Outcome::Intact { .. }) && waited < APPLIED_TIMEOUT =>
        {
            Step::Retry
        }
        _ => Step::Start,
    }
}

/// The rule that has led to a step.
fn row_of(step: Step, findings: &Findings) -> DecisionRow {
    match (step, findings.peers) {
        (Step::Retry, _) => DecisionRow::RepairStartRetry,
        (Step::Fail(_), Some(Peers::Unable)) => DecisionRow::RepairFailNoPeer,
        (Step::Fail(_), Some(_)) => DecisionRow::RepairFailTimeout,
        (Step::Fail(_), None) => DecisionRow::RepairFailGap,
        (Step::Start, Some(Peers::Unable)) if findings.has_chunks => DecisionRow::RepairStartWithoutCopy,
        (Step::Start, _) if findings.has_chunks => DecisionRow::RepairStartLater,
        (Step::Start, _) if findings.applied.is_empty() => DecisionRow::RepairStartIntact,
        (Step::Start, _) => DecisionRow::RepairStartPurge,
    }
}

impl Repairer {
    /// Repairs what recovery has found, as far as the groups need that to start.
    ///
    /// # Errors
    /// [`JournalError::Damaged`] if they cannot start. Those of the disk and the index.
    pub(in crate::replication) async fn repair_before_start(
        &self,
        without_copy: WithoutCopy,
    ) -> Result<(), StartError> {
        let mut pending = self.suspects.all();
        if pending.is_empty() {
            return Ok(());
        }
        // Chunks of deleted streams must not count as needed.
        for machine in self.machines.clone() {
            let sweeping = rt::blocking(move || {
                while machine.sweep()? {}
                Ok::<_, std::io::Error>(())
            });
            sweeping.await.map_err(std::io::Error::other)??;
        }
        let mut last_progress = Instant::now();
        let mut done: Vec<(Suspect, Findings)> = Vec::new();
        // Once no peer is reachable, each further request would wait for its deadline.
        let mut may_ask = true;
        while !pending.is_empty() {
            for suspect in std::mem::take(&mut pending) {
                let known = (!may_ask).then_some(Peers::Unreachable);
                let findings = self.attempt(suspect, known).await?;
                may_ask = findings.peers != Some(Peers::Unreachable);
                if findings.repaired {
                    last_progress = Instant::now();
                }
                let step = next_step(&findings, last_progress.elapsed(), without_copy);
                row_of(step, &findings).record();
                match step {
                    Step::Start => done.push((suspect, findings)),
                    Step::Retry => pending.push(suspect),
                    Step::Fail(what) => {
                        let Position { segment, offset } = suspect.extent.from;
                        let what = what.into();
                        return Err(JournalError::Damaged { segment, offset, what }.into());
                    }
                }
            }
            if !pending.is_empty() {
                rt::sleep(RETRY_PAUSE).await;
                may_ask = true;
            }
        }
        for (suspect, mut findings) in done {
            // openraft reads applied entries, too, when it starts. The index is flushed, so it doesn't need them.
            for (group, id) in std::mem::take(&mut findings.applied) {
                debug_assert!(
                    self.machines[group.index()].log.is_flushed(id.index),
                    "entry {id} is purged before it is flushed"
                );
                self.machines[group.index()].log.purge_flushed(id);
                findings.repaired = true;
            }
            self.suspects.settle(suspect.extent, findings.outcome());
        }
        Ok(())
    }

    /// Makes the attempts that are due while `starting` runs. It reads the logs again, and waits for the repair of an entry that was
    /// corrupted after recovery. Nothing is purged, because openraft may know the log by then.
    ///
    /// # Errors
    /// Those of `connect`, which is awaited before the first attempt unless it has completed.
    pub(in crate::replication) async fn repair_during<T, E>(
        &self,
        starting: impl Future<Output = T>,
        mut connect: impl FusedFuture<Output = Result<(), E>> + Unpin,
    ) -> Result<T, E> {
        let mut starting = pin!(starting);
        loop {
            let suspect = match select(starting.as_mut(), pin!(self.suspects.due_or_wait())).await {
                Either::Left((started, _)) => return Ok(started),
                Either::Right((None, _)) => continue,
                Either::Right((Some(suspect), _)) => suspect,
            };
            DecisionRow::RepairDuringRaftStart.record();
            let repairing = async {
                if !connect.is_terminated() {
                    (&mut connect).await?;
                }
                let outcome = self.attempt(suspect, None).await.map(|findings| findings.outcome());
                self.settle(suspect, outcome);
                Ok(())
            };
            // An attempt is not cancelled: it may be rewriting the record.
            match select(starting.as_mut(), pin!(repairing)).await {
                Either::Left((started, repairing)) => return repairing.await.map(|()| started),
                Either::Right((repaired, _)) => repaired?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::adapter::types::log_id;
    use node_model::ids::GroupId;

    #[test]
    fn a_start_fails_only_for_needed_bytes_that_cannot_be_repaired_later() {
        use Peers::{Responded, Unable, Unreachable};
        // What is still corrupt, how the peers responded, the seconds waited, and the step.
        let table = [
            ("nothing", None, 0, "start"),
            ("nothing", Some(Unable), 0, "start"),
            ("nothing", Some(Unreachable), 0, "start"),
            ("applied", Some(Unable), 0, "start"),
            ("applied", Some(Responded), 0, "start"),
            ("applied", Some(Unreachable), 0, "retry"),
            ("applied", Some(Unreachable), 2, "start"),
            ("chunk", Some(Unable), 0, "fail"),
            ("chunk", Some(Responded), 0, "start"),
            ("chunk", Some(Unreachable), 0, "retry"),
            ("chunk", Some(Unreachable), 2, "start"),
            ("unapplied", None, 0, "fail"),
            ("unapplied", Some(Unable), 0, "fail"),
            ("unapplied", Some(Responded), 14, "retry"),
            ("unapplied", Some(Unreachable), 14, "retry"),
            ("unapplied", Some(Responded), 15, "fail"),
            ("unapplied", Some(Unreachable), 15, "fail"),
        ];
        for (corrupt, peers, waited, expected) in table {
            let findings = Findings {
                repaired: false,
                lacks_copy: false,
                applied: Vec::from_iter((corrupt == "applied").then(|| (GroupId(0), log_id(1, 1)))),
                has_unapplied: corrupt == "unapplied",
                has_chunks: corrupt == "chunk",
                peers,
            };
            let step = |without_copy| match next_step(&findings, Duration::from_secs(waited), without_copy) {
                Step::Start => "start",
                Step::Retry => "retry",
                Step::Fail(_) => "fail",
            };
            let case = format!("{corrupt}, {peers:?}, after {waited} s");
            assert_eq!(step(WithoutCopy::Fail), expected, "{case}");
            let is_last_copy = (corrupt, peers) == ("chunk", Some(Unable));
            assert_eq!(
                step(WithoutCopy::Start),
                if is_last_copy { "start" } else { expected },
                "{case}"
            );
        }
    }
}
