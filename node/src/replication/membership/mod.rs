//! Members of a group: its leader changes them, one entry of the log after the other, until they are those that are wanted.

mod next_change;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;

pub use next_change::WantedMembers;
use next_change::{CurrentMembers, NextChange, next_change};

use crate::replication::{
    Groups, Leader,
    adapter::types::{Member, Membership, Payload},
    group::Group,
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

impl Groups {
    /// Takes one step towards the members that are wanted, if this node leads the group. `None`: it doesn't.
    pub async fn change_members(&self, group: u32, wanted: &WantedMembers) -> Option<MembersStatus> {
        let group = self.group(group);
        let current = group.current_members(self.answer_age_max())?;
        let status = MembersStatus::Changing;
        Some(match next_change(&current, wanted) {
            NextChange::Done => MembersStatus::AsWanted,
            NextChange::Wait(why) => status(why),
            NextChange::Transfer(to) => {
                group.transfer(to).await;
                status("the leadership is handed over".into())
            }
            NextChange::Members(voters, all) => {
                let changed = rt::timeout(COMMIT_TIMEOUT, group.set_members(voters, &all, wanted)).await;
                status(match changed {
                    Ok(Ok(())) => "the next change follows".into(),
                    Ok(Err(why)) => why,
                    Err(rt::Elapsed) => "a change of members is not committed yet".into(),
                })
            }
        })
    }

    /// Whether a group has the members that are wanted, as far as this node has applied its log.
    #[must_use]
    pub fn are_members_as_wanted(&self, group: u32, wanted: &WantedMembers) -> bool {
        let (voters, all) = self.applied_members(group);
        wanted.are_met_by(&voters, &all)
    }

    /// The id of this node as a member of the groups.
    pub(crate) fn member_id(&self) -> u64 {
        self.shared.settings.node_id
    }

    /// The voters of a group by the last membership entry in this node's log: one set, or two in a joint configuration.
    pub(crate) fn voter_sets(&self, group: u32) -> Vec<BTreeSet<u64>> {
        let metrics = self.group(group).raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().clone()
    }

    /// The members of a group as this node has applied them: sets of voters, and all.
    #[must_use]
    pub fn applied_members(&self, group: u32) -> (Vec<BTreeSet<u64>>, BTreeSet<u64>) {
        let state = self.group(group).machine.state();
        let membership = state.position.membership.membership();
        (
            membership.get_joint_config().clone(),
            membership.nodes().map(|(member, _)| *member).collect(),
        )
    }
}

impl Group {
    /// The members as this node, the leader, sees them.
    fn current_members(&self, answer_age_max: Duration) -> Option<CurrentMembers> {
        if self.leader() != Leader::ThisNode {
            self.log_end_before.store(u64::MAX, Ordering::Relaxed);
            return None;
        }
        let (voters, all, log_end): (_, BTreeSet<u64>, _) = {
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
        let is_ready = |member: &u64| {
            *member == self.node_id
                || self.is_up_to_date(*member, answer_age_max)
                    && self.matched(*member).is_some_and(|matched| matched >= log_end_before)
        };
        Some(CurrentMembers {
            leader: self.node_id,
            voters,
            ready: all.iter().copied().filter(is_ready).collect(),
            all,
        })
    }

    /// Writes one entry with these members, and waits until it is committed.
    ///
    /// Unlike `change_membership`, this call refuses until the leader has committed an entry of its own term. Otherwise two leaders could
    /// each commit a change of the same members, with majorities that share no node.
    async fn set_members(
        &self,
        voters: Vec<BTreeSet<u64>>,
        all: &BTreeSet<u64>,
        wanted: &WantedMembers,
    ) -> Result<(), String> {
        let (before, known) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let stored = &metrics.membership_config;
            let known = stored
                .membership()
                .nodes()
                .map(|(member, node)| (*member, node.clone()));
            (*stored.log_id(), known.collect::<BTreeMap<u64, Member>>())
        };
        let member = |id: &u64| {
            let address = || Member {
                addr: wanted.all.get(id).map(String::as_str).unwrap_or_default().into(),
            };
            (*id, known.get(id).cloned().unwrap_or_else(address))
        };
        let members: BTreeMap<u64, Member> = all.iter().map(member).collect();
        let membership = Membership::new(voters, members).map_err(|error| error.to_string())?;
        tracing::info!(group = self.number, %membership, "changing the members of a group");
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: before,
        };
        match self
            .raft
            .append_membership(membership, Payload::Blank, [unchanged])
            .await
        {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(self.failed(error)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err("leadership has just moved".into()),
            Err(RaftError::APIError(error)) => Err(error.to_string()),
        }
    }
}
