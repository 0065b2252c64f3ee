//! Transfer of leadership: spreads it over the members, and hands it over before a node ends.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use net::rt::{self, Instant};
use node_model::ids::{GroupId, MemberId};

use super::Groups;
use crate::replication::group::{Group, Leader};

/// How often a transfer is checked for success.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes that should not become leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unavailable {
    /// They are shutting down, have ended, or their disks take no writes: they lead no group.
    pub gone: BTreeSet<MemberId>,
    /// Their disks were stalled or nearly full not long ago, or have corrupt records, or their clocks are wrong: they
    /// lead only if there is no other node.
    pub recovering: BTreeSet<MemberId>,
    /// Their disks are nearly full: they lead only if a node that cannot lead at all has no other successor.
    pub full: BTreeSet<MemberId>,
}

impl Groups {
    /// The best member to take over a group from this node.
    fn successor(&self, group: &Group, unavailable: &Unavailable) -> Option<MemberId> {
        let answer_age_max = self.answer_age_max();
        let candidates = group.voters_in_turn().into_iter().filter(|node| {
            *node != group.member_id && !unavailable.gone.contains(node) && group.is_up_to_date(*node, answer_age_max)
        });
        // `false` is less than `true`, and of equal ones the first is taken.
        candidates.min_by_key(|node| (unavailable.full.contains(node), self.is_avoided(*node, unavailable)))
    }

    /// Whether a node leads only if no other can. Its peers may notice a wrong clock before it does.
    fn is_avoided(&self, node: MemberId, unavailable: &Unavailable) -> bool {
        unavailable.recovering.contains(&node) || self.shared.clock.is_contradicted(node)
    }

    fn led_here(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.all().iter().filter(|group| group.leader() == Leader::ThisNode)
    }

    /// Sets which member is to lead a group whenever it can: see [`Groups::balance`]. `None`: any.
    pub fn prefer_leader(&self, group: GroupId, member: Option<MemberId>) {
        let preferred = &self.group(group).preferred_leader;
        preferred.store(member.map_or(u64::MAX, |member| member.0), Ordering::Relaxed);
    }

    /// Transfers the leadership of one group.
    pub async fn transfer_leader(&self, group: GroupId, to: MemberId) {
        self.group(group).transfer(to).await;
    }

    /// Transfers all groups that this node leads, and waits until others lead them or no other node could. `false`: the deadline came
    /// first.
    pub async fn transfer_all(&self, deadline: Instant, unavailable: &(dyn Fn() -> Unavailable + Sync)) -> bool {
        let mut last_try = None;
        loop {
            let unavailable = unavailable();
            let could_lead =
                |node: &MemberId| *node != self.shared.settings.member_id && !unavailable.gone.contains(node);
            let left: Vec<&Arc<Group>> = self
                .led_here()
                .filter(|group| group.voters().iter().any(could_lead))
                .collect();
            if left.is_empty() {
                return true;
            }
            let now = Instant::now();
            if now >= deadline {
                return false;
            }
            // A transfer that failed is tried again, but not before it may have succeeded.
            if last_try.is_none_or(|at: Instant| at.elapsed() > self.shared.settings.raft.heartbeat) {
                last_try = Some(now);
                for group in left {
                    if let Some(successor) = self.successor(group, &unavailable) {
                        group.transfer(successor).await;
                    }
                }
            }
            rt::sleep(POLL_INTERVAL.min(deadline.saturating_duration_since(now))).await;
        }
    }

    /// Transfers all groups that this node leads, as far as others can take over, without waiting. For a node whose disk has stalled.
    pub fn give_up_leadership(&self, unavailable: &Unavailable) {
        for group in self.led_here() {
            if let Some(successor) = self.successor(group, unavailable) {
                // A group whose queue is full waits for the disk itself, and sends no heartbeats.
                group.transfer(successor).now_or_never();
            }
        }
    }

    /// Transfers a group that this node leads to a member with free space, if there is one, without waiting.
    pub fn transfer_to_free_space(&self, group: GroupId, unavailable: &Unavailable) {
        let group = self.group(group);
        let successor = self.successor(group, unavailable);
        if let Some(successor) = successor.filter(|node| !unavailable.full.contains(node)) {
            group.transfer(successor).now_or_never();
        }
    }

    /// Transfers the groups that this node leads to members that are neither gone nor recovering, if there are any, without waiting.
    pub fn transfer_to_healthy(&self, unavailable: &Unavailable) {
        let voters = self.led_here().flat_map(|group| group.voters());
        let avoided = voters.filter(|voter| self.is_avoided(*voter, unavailable)).collect();
        self.give_up_leadership(&Unavailable {
            gone: &unavailable.gone | &avoided,
            ..Unavailable::default()
        });
    }

    /// Transfers the groups that this node leads to those of these members that can store appends, without waiting.
    pub fn transfer_to_one_of(&self, members: &BTreeSet<MemberId>, unavailable: &Unavailable) {
        let voters = self.led_here().flat_map(|group| group.voters());
        let mut gone = &unavailable.gone | &unavailable.full;
        gone.extend(voters.filter(|voter| !members.contains(voter)));
        self.give_up_leadership(&Unavailable {
            gone,
            ..unavailable.clone()
        });
    }

    /// One step towards every member leading as many groups as the others: transfers at most one group to its preferred leader. Returns
    /// whether it did.
    pub async fn balance(&self, unavailable: &Unavailable) -> bool {
        let answer_age_max = self.answer_age_max();
        for group in self.led_here() {
            let Some(preferred) = group.voters_in_turn().first().copied() else {
                continue;
            };
            let is_available = !unavailable.gone.contains(&preferred)
                && !unavailable.full.contains(&preferred)
                && !self.is_avoided(preferred, unavailable);
            if preferred != group.member_id && is_available && group.is_up_to_date(preferred, answer_age_max) {
                group.transfer(preferred).await;
                return true;
            }
        }
        false
    }

    /// The age up to which a follower's last answer shows that it is up.
    pub(crate) fn answer_age_max(&self) -> Duration {
        self.shared.settings.raft.heartbeat * 3
    }
}
