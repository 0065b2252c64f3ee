//! History check: compares a leader's history with the one of this node, and stops the node if they differ.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use node_model::ids::MemberId;

use super::Groups;
use crate::replication::{
    divergence::{
        comparison::{Comparison, DivergedReplica},
        contradiction::{Conflict, Contradiction},
    },
    error::GroupError,
    group::Group,
};

impl Groups {
    /// Checks that a leader has what this node had applied before its start. A read on this node needs that.
    ///
    /// # Errors
    /// The contradiction, after which the node ends.
    pub(super) async fn check_history(&self, group: &Group, leader: MemberId) -> Result<(), GroupError> {
        let checked = self.ask_leader(group, leader).await;
        checked.map_err(|contradiction| self.stop_for_good(contradiction))
    }

    pub(super) async fn check_append(&self, group: &Group, payload: &Bytes) -> Result<(), Contradiction> {
        let leader = group.machine.check_append(payload)?;
        let Some(leader) = leader.filter(|_| !group.history.is_done.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        // One request at a time asks. If all waited for a late answer, this node would lose its leader.
        match group.history.turn.try_lock() {
            Ok(_turn) => self.ask_leader(group, leader).await,
            Err(_) => Ok(()),
        }
    }

    /// Asks a leader, once, to compare what this node had applied before its start. The ids of entries don't suffice: a node whose disk was
    /// set back may lead again in a term in which it led before.
    async fn ask_leader(&self, group: &Group, leader: MemberId) -> Result<(), Contradiction> {
        let is_done = &group.history.is_done;
        if is_done.load(Ordering::Relaxed) {
            return Ok(());
        }
        // In this order: what is applied was committed in this term or before.
        let applied = group.machine.applied_lower_bound();
        let term = group.machine.log.state().vote.map_or(0, |vote| vote.leader_id.term);
        if applied == 0 {
            is_done.store(true, Ordering::Relaxed);
            return Ok(());
        }
        let contradiction = |index, conflict| Contradiction {
            group: group.number,
            index,
            conflict,
        };
        let compared = self.shared.comparisons.compare(leader, group, Some(applied)).await;
        if let Ok(comparison) = &compared {
            self.shared.comparisons.note(group.number, leader, *comparison);
            if let Some(index) = comparison.other_entry {
                return Err(contradiction(index, Conflict::Command));
            }
        }
        let is_final = match compared {
            Ok(Comparison { leads: Some(leads), .. }) if leads.term >= term => {
                let theirs = leads.committed;
                if theirs + 1 < applied {
                    return Err(contradiction(applied - 1, Conflict::Committed { theirs }));
                }
                true
            }
            // It was elected only just now, leads no longer, or does not respond.
            _ => false,
        };
        is_done.fetch_or(is_final, Ordering::Relaxed);
        Ok(())
    }

    /// Checks the beginning of a snapshot, which is to replace what is applied here.
    pub(super) async fn check_snapshot(&self, group: &Group, payload: &Bytes) -> Result<(), Contradiction> {
        let Some(vote) = group.machine.check_snapshot(payload)? else {
            return Ok(());
        };
        // A leader that cannot answer is trusted.
        let compared = self
            .shared
            .comparisons
            .compare(vote.leader_id.voted_for, group, None)
            .await;
        match compared.ok().and_then(|comparison| comparison.differs) {
            None => Ok(()),
            Some(difference) => Err(Contradiction {
                group: group.number,
                index: difference.index,
                conflict: Conflict::Digest {
                    ours: difference.requester,
                    theirs: difference.responder,
                },
            }),
        }
    }

    /// Ends this node. [`Groups::fatal`] makes sure that it is not started again.
    pub(super) fn stop_for_good(&self, contradiction: Contradiction) -> GroupError {
        let reason = contradiction.to_string();
        tracing::error!(
            event = "history_contradicted",
            group = contradiction.group.0,
            index = contradiction.index,
            "the leader's log conflicts with entries committed on this node"
        );
        // Only the first one counts, as in `FatalLatch`.
        let _first = self.shared.contradiction.set(contradiction);
        self.shared.fatal.fail(reason.clone());
        GroupError::Failed { reason }
    }

    /// Replicas on other nodes whose state differs from that of this node, though they have applied the same entries. Leaders compare their
    /// followers.
    #[must_use]
    pub fn diverged_replicas(&self) -> Vec<DivergedReplica> {
        self.shared.comparisons.diverged()
    }
}
