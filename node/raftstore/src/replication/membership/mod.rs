//! Members of a group: its leader changes them, one entry of the log after the other, until they are those that are wanted.

mod next_change;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt;
use node_model::ids::MemberId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;

pub use next_change::WantedMembers;
use next_change::{CurrentMembers, NextChange, next_change};

use crate::replication::{
    adapter::types::{Member, Membership, Payload},
    error::GroupError,
    group::{Group, Leader},
};

/// How long a change may take to be committed. If it takes longer, the next look finds out what became of it.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How far a group is on the way to the members that are wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembersStatus {
    /// It has them.
    AsWanted,
    /// It is on the way, or waits: the text says for what.
    Changing(String),
}

/// Why a membership change was not committed.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("the leader has changed")]
    NotLeader,
    #[error("membership change rejected: {reason}")]
    Rejected { reason: String },
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl Group {
    /// Takes one step towards the members that are wanted, if this node leads the group. `None`: it doesn't.
    pub(super) async fn change_members(
        &self,
        wanted: &WantedMembers,
        answer_age_max: Duration,
    ) -> Option<MembersStatus> {
        let began = rt::Instant::now();
        let current = self.current_members(answer_age_max)?;
        let status = MembersStatus::Changing;
        Some(match next_change(&current, wanted) {
            NextChange::Done => {
                debug_assert!(
                    wanted.are_met_by(&current.voters, &current.all),
                    "{current:?} count as {wanted:?}"
                );
                MembersStatus::AsWanted
            }
            NextChange::Wait(why) => status(why),
            NextChange::Transfer(to) => {
                self.transfer(to).await;
                status("transferring leadership".into())
            }
            NextChange::Members(voters, all) => {
                debug_assert!(
                    voters.iter().any(|set| current.voters.contains(set)),
                    "the voters change to {voters:?} without a joint configuration: {current:?}"
                );
                // The group could commit nothing more, not even the entry that undoes the change.
                let is_live = |voter: &&MemberId| {
                    current.ready.contains(voter) && self.silence_of(**voter, began) <= answer_age_max
                };
                debug_assert!(
                    voters
                        .iter()
                        .all(|set| current.voters.contains(set) || 2 * set.iter().filter(is_live).count() > set.len()),
                    "the new voters {voters:?} have no live majority: {current:?}"
                );
                let changed = rt::timeout(COMMIT_TIMEOUT, self.set_members(voters, &all, wanted)).await;
                status(match changed {
                    Ok(Ok(())) => "proceeding to the next membership change".into(),
                    Ok(Err(error)) => error.to_string(),
                    Err(rt::Elapsed) => "waiting for a membership change to commit".into(),
                })
            }
        })
    }

    /// For how long a follower had certainly not responded at a past time. For assertions: it cannot grow while they run.
    fn silence_of(&self, member: MemberId, at: rt::Instant) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let responded = metrics.heartbeat.as_ref().and_then(|all| *all.get(&member)?);
        responded
            .filter(|_| member != self.member_id)
            .map_or(Duration::ZERO, |responded| at.saturating_duration_since(responded.0))
    }

    /// The members as this node, the leader, sees them.
    fn current_members(&self, answer_age_max: Duration) -> Option<CurrentMembers> {
        if self.leader() != Leader::ThisNode {
            self.log_end_before.store(u64::MAX, Ordering::Relaxed);
            return None;
        }
        let (voters, all, log_end): (_, BTreeSet<MemberId>, _) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let all = membership.nodes().map(|(member, _)| *member).collect();
            (
                membership.get_joint_config().clone(),
                all,
                metrics.last_log_index.unwrap_or_default(),
            )
        };
        // The few entries that a member lacks may be most of the data, so it must have all that there were at the last look.
        let log_end_before = self.log_end_before.swap(log_end, Ordering::Relaxed);
        let is_ready = |member: &MemberId| {
            *member == self.member_id
                || self.is_up_to_date(*member, answer_age_max)
                    && self.matched(*member).is_some_and(|matched| matched >= log_end_before)
        };
        Some(CurrentMembers {
            leader: self.member_id,
            voters,
            ready: all.iter().copied().filter(is_ready).collect(),
            all,
        })
    }

    /// Writes one entry with these members, and waits until it is committed.
    ///
    /// openraft rejects it until the leader has committed an entry of its own term. Otherwise two leaders could each
    /// commit a change of the same members, with majorities that share no node.
    async fn set_members(
        &self,
        voters: Vec<BTreeSet<MemberId>>,
        all: &BTreeSet<MemberId>,
        wanted: &WantedMembers,
    ) -> Result<(), ChangeError> {
        let (before, known) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let stored = &metrics.membership_config;
            let known = stored
                .membership()
                .nodes()
                .map(|(member, node)| (*member, node.clone()));
            (*stored.log_id(), known.collect::<BTreeMap<MemberId, Member>>())
        };
        let member = |id: &MemberId| {
            let address = || Member {
                addr: wanted.all.get(id).map(String::as_str).unwrap_or_default().into(),
            };
            (*id, known.get(id).cloned().unwrap_or_else(address))
        };
        let members: BTreeMap<MemberId, Member> = all.iter().map(member).collect();
        let membership = Membership::new(voters, members).map_err(|error| ChangeError::Rejected {
            reason: error.to_string(),
        })?;
        tracing::info!(group = self.number.0, %membership, "changing group membership");
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: before,
        };
        match self
            .raft
            .append_membership(membership, Payload::Blank, [unchanged])
            .await
        {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(self.failed(error).into()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(ChangeError::NotLeader),
            Err(RaftError::APIError(error)) => Err(ChangeError::Rejected {
                reason: error.to_string(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::tests::{one_node::single_node, run};

    #[test]
    fn a_group_that_is_shut_down_changes_no_members() {
        run(async {
            let (_node, groups) = single_node().await;
            groups.shutdown().await;
            let (group, all) = (&groups.all()[0], [1, 2].map(MemberId).into());
            let changed = group
                .set_members(vec![[MemberId(1)].into()], &all, &WantedMembers::default())
                .await;
            assert!(
                matches!(changed, Err(ChangeError::Group(GroupError::Stopped))),
                "{changed:?}"
            );
        });
    }
}
