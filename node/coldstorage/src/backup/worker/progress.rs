//! How far a group is backed up, and when its state is written anew. Pure.
//!
//! A state costs an upload in proportion to all data of the group, and the log after it costs time in a restore. So a
//! state is due once its log is comparable to it, by bytes or by requests.

use node_model::stream::Op;

use crate::backup::format::{Section, SectionContent, StateName};
use crate::backup::listing::ChainSummary;

/// The longest log after a state, in sizes of the state.
const LOG_PER_STATE: u64 = 4;

/// After so many rounds a state is due if it is at most [`STATE_PER_LOG`] times as large as its log.
const ROUNDS_MIN: u64 = 256;
const STATE_PER_LOG: u64 = 2;

/// It is due, however short its log, after a round for each so many of its bytes, within these limits: a restore fetches
/// a piece for each round, and a shared file is kept for all its groups.
const STATE_BYTES_PER_ROUND: u64 = 4 << 10;
const ROUNDS_MAX: (u64, u64) = (2048, 8192);

/// How far one group is backed up.
#[derive(Debug, Default)]
pub(super) struct GroupProgress {
    pub(super) term: u64,
    /// The first entry that is not backed up; none while no state is.
    pub(super) next: Option<u64>,
    /// The least that `next` was before backup files were lost.
    pub(super) next_before_loss: Option<u64>,
    /// Whether the log is continued although the chain counts for nothing, until the next state.
    pub(super) is_distrusted: bool,
    /// The file that is the reason, and what is wrong with it.
    pub(super) defect: Option<String>,
    /// Why the last attempt to write a state failed, until one succeeds.
    pub(super) state_failure: Option<String>,
    /// How often the chain was replaced or shortened in this term.
    revisions: u32,
    state_bytes: u64,
    /// Bytes of a state whose last part is still to come.
    partial_state_bytes: u64,
    log_bytes: u64,
    /// The part of the log that earlier leaders wrote. The state may have grown by as much.
    inherited_bytes: u64,
    /// Rounds since the first piece of the log.
    log_rounds: u64,
    /// The pause after a state could not be written, in rounds, and how many of them are left.
    pub(super) rest: (u32, u32),
    /// A state is due that sorts after this one, however short the log is.
    pub(super) renews: Option<StateName>,
    /// Whether the group is known to have a retention record.
    pub(super) has_period: bool,
    /// The group's time in the last round.
    time_ms: u64,
}

impl GroupProgress {
    /// The progress of a new leader.
    pub(super) fn continuing(term: u64, chain: &ChainSummary) -> Self {
        Self {
            term,
            next: chain.next,
            state_bytes: chain.state_bytes,
            log_bytes: chain.log_bytes,
            inherited_bytes: chain.log_bytes,
            log_rounds: chain.pieces as u64,
            ..Self::default()
        }
    }

    /// The first entry that a restore would lack.
    pub(super) fn position(&self) -> Option<u64> {
        self.next.filter(|_| !self.is_distrusted)
    }

    /// See [`Led::revision`](crate::backup::exchange::Led::revision).
    pub(super) fn revision(&self) -> u64 {
        (self.term << 32) | u64::from(self.revisions)
    }

    /// Continues from an earlier entry, because files were lost.
    pub(super) fn rewind(&mut self, next: Option<u64>) {
        self.next_before_loss = self.next_before_loss.max(self.next);
        self.next = next;
        self.revisions = self.revisions.wrapping_add(1);
    }

    /// Orders a state that replaces the chain of this one.
    pub(super) fn distrust(&mut self, state: Option<StateName>) {
        self.is_distrusted = true;
        self.renews = self.renews.max(state);
    }

    /// Notes a round at this time of the group. Once that was set back, a state is due: a restore searches a log by its times.
    pub(super) fn count_round(&mut self, time_ms: u64) {
        self.log_rounds += u64::from(self.log_rounds > 0);
        if std::mem::replace(&mut self.time_ms, time_ms) > time_ms + Op::AHEAD_MS_MAX {
            self.log_rounds = ROUNDS_MAX.1;
        }
    }

    /// Whether a state is due. A smaller one than `object_bytes` counts as that large.
    pub(super) fn wants_state(&self, object_bytes: u64) -> bool {
        let own_bytes = self.log_bytes - self.inherited_bytes;
        let is_cheap = self.state_bytes + self.inherited_bytes <= STATE_PER_LOG * own_bytes;
        let rounds_max = (self.state_bytes / STATE_BYTES_PER_ROUND).clamp(ROUNDS_MAX.0, ROUNDS_MAX.1);
        self.position().is_none()
            || self.renews.is_some()
            || self.log_bytes > LOG_PER_STATE * self.state_bytes.max(object_bytes)
            || self.log_rounds >= if is_cheap { ROUNDS_MIN } else { rounds_max }
    }

    /// Notes that a state could not be written. The next one waits at least twice as long, up to `rest_max` rounds.
    pub(super) fn postpone_state(&mut self, rest_max: u32) {
        (self.log_bytes, self.inherited_bytes, self.log_rounds) = (0, 0, 1);
        let rounds = (2 * self.rest.0).clamp(1, rest_max);
        self.rest = (rounds, rounds);
    }

    /// Notes that a section of the group is stored.
    pub(super) fn add_stored(&mut self, section: &Section) {
        match section.holds {
            SectionContent::Log { from, to } => {
                debug_assert!(
                    Some(from) <= self.next,
                    "entries from {from} on count as backed up after a gap"
                );
                self.next = Some(to + 1);
                self.log_bytes += section.len;
                self.log_rounds = self.log_rounds.max(1);
            }
            SectionContent::State { state, part, is_last } => {
                let before = if part == 0 { 0 } else { self.partial_state_bytes };
                self.partial_state_bytes = before + section.len;
                if is_last {
                    self.next = self.next.max(Some(state.index + 1));
                    (self.state_bytes, self.log_bytes, self.log_rounds) = (self.partial_state_bytes, 0, 0);
                    (self.inherited_bytes, self.rest, self.renews) = (0, (0, 0), None);
                    (self.is_distrusted, self.defect, self.state_failure) = (false, None, None);
                    self.revisions = self.revisions.wrapping_add(1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::ids::GroupId;

    /// The rounds after which a state is due, if each adds so many bytes.
    fn rounds_until_state(state_bytes: u64, log_bytes: u64, round_bytes: u64) -> u64 {
        let chain = ChainSummary {
            next: Some(1),
            state_bytes,
            log_bytes,
            ..ChainSummary::default()
        };
        let (mut progress, mut rounds) = (GroupProgress::continuing(1, &chain), 0);
        while !progress.wants_state(8 << 20) {
            rounds += 1;
            progress.count_round(0);
            progress.add_stored(&Section {
                group: GroupId(0),
                holds: SectionContent::Log {
                    from: rounds,
                    to: rounds,
                },
                term: 1,
                at_ms: 0,
                len: round_bytes,
            });
        }
        rounds
    }

    #[test]
    fn a_state_is_due_when_its_log_is_comparable_to_it() {
        for (state_bytes, inherited_bytes, round_bytes, rounds) in [
            (1000, 0, 1 << 20, 33),
            (1000, 0, 100, 256),
            (200_000, 0, 100, 1000),
            (1000, 199_000, 100, 1000),
            (1 << 20, 0, 100, 2048),
            (16 << 20, 0, 100, 4096),
            (1 << 30, 0, 100, 8192),
        ] {
            assert_eq!(rounds_until_state(state_bytes, inherited_bytes, round_bytes), rounds);
        }
    }
}
