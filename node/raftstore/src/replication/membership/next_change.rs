//! Which change of a group's members comes next, on the way to those that are wanted. Pure.
//!
//! ```text
//! voters 1 2 3            new members as learners -> they catch up -> leadership to a member that stays
//! voters 1 2 3 and 1 2 4  the joint configuration: a majority of both
//! voters 1 2 4            then members that are not wanted go
//! ```
//! Nothing else is remembered, so any leader can go on from what the group's log says.

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::MemberId;
use node_policy::decision_row::DecisionRow;

/// The members that a group is to have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WantedMembers {
    /// Every member, with its address.
    pub all: BTreeMap<MemberId, String>,
    /// Those that may vote.
    pub may_vote: BTreeSet<MemberId>,
    /// Those that do not answer. They go on voting, but no change waits until one becomes a voter.
    pub absent: BTreeSet<MemberId>,
    /// How many are to vote, if there are as many.
    pub voters: usize,
    /// Whether groups may begin changes. If not, those under way are finished.
    pub may_begin: bool,
}

/// The members that a group has, as its leader sees them.
#[derive(Debug, Clone)]
pub(super) struct CurrentMembers {
    /// The leader.
    pub(super) leader: MemberId,
    /// One set of voters, or two in a joint configuration.
    pub(super) voters: Vec<BTreeSet<MemberId>>,
    /// All members, voters or not.
    pub(super) all: BTreeSet<MemberId>,
    /// Those that have what the log held a moment ago, and answer. The leader is among them.
    pub(super) ready: BTreeSet<MemberId>,
}

/// The next change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NextChange {
    /// None: the members are as wanted.
    Done,
    /// Nothing yet: the text says what the group waits for.
    Wait(String),
    /// These members: sets of voters, and all.
    Members(Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>),
    /// This member takes over the leadership, because the leader is not to stay a voter.
    Transfer(MemberId),
}

/// The voters that are wanted, given those that there are. Members that vote go on voting if they may. An even number of voters
/// tolerates no more failures than one less, so it is only kept, not aimed at.
fn wanted_voters(present: &BTreeSet<MemberId>, wanted: &WantedMembers) -> BTreeSet<MemberId> {
    let mut voters: BTreeSet<MemberId> = present & &wanted.may_vote;
    let others = &(&wanted.may_vote - &voters) - &wanted.absent;
    let possible = (voters.len() + others.len()).min(wanted.voters);
    let odd = possible - usize::from(possible.is_multiple_of(2) && possible > 0);
    let missing = odd.saturating_sub(voters.len());
    voters.extend(others.into_iter().take(missing));
    voters
}

impl WantedMembers {
    /// Whether a group with these sets of voters and members has what is wanted.
    pub fn are_met_by(&self, voters: &[BTreeSet<MemberId>], all: &BTreeSet<MemberId>) -> bool {
        let [voters] = voters else { return false };
        wanted_voters(voters, self) == *voters && self.all.keys().eq(all)
    }

    /// The voters that a group ends up with that has these now.
    pub fn voters_after(&self, present: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        wanted_voters(present, self)
    }
}

pub(super) fn next_change(current: &CurrentMembers, wanted: &WantedMembers) -> NextChange {
    let CurrentMembers { voters, all, ready, .. } = current;
    let last = voters.last().cloned().unwrap_or_default();
    let target = wanted_voters(&last, wanted);
    if voters.len() > 1 {
        DecisionRow::MembersLeaveJoint.record();
        // Either set may follow. It is the other one if the change was cancelled.
        let end = voters.iter().find(|set| **set == target).unwrap_or(&last);
        return hand_over(current, end).unwrap_or_else(|| NextChange::Members(vec![end.clone()], all.clone()));
    }
    // A voter of the committed joint configuration can be elected after the entry that demotes it. If it went on to remove itself, it
    // would serve no requests, and its heartbeats would prevent an election.
    if let Some(transfer) = hand_over(current, &last) {
        return transfer;
    }
    let members: BTreeSet<MemberId> = wanted.all.keys().copied().collect();
    let superfluous: BTreeSet<MemberId> = &(all - &members) - &last;
    if target == last && superfluous.is_empty() && members.is_subset(all) {
        return NextChange::Done;
    }
    if !wanted.may_begin {
        DecisionRow::MembersPaused.record();
        return NextChange::Wait("paused".into());
    }
    if !members.is_subset(all) {
        DecisionRow::MembersAddLearner.record();
        return NextChange::Members(voters.clone(), all | &members);
    }
    if target != last {
        if let Some(member) = target.difference(&last).find(|member| !ready.contains(member)) {
            DecisionRow::MembersCatchingUp.record();
            return NextChange::Wait(format!("node {} is catching up", member.node()));
        }
        if (&target & ready).len() <= target.len() / 2 {
            DecisionRow::MembersAwaitQuorum.record();
            return NextChange::Wait("a majority of the new voters is unreachable or behind".into());
        }
        let joint = NextChange::Members(vec![last, target.clone()], all.clone());
        return hand_over(current, &target).unwrap_or(joint);
    }
    DecisionRow::MembersRemoveLearner.record();
    NextChange::Members(voters.clone(), all - &superfluous)
}

/// The transfer to a member that has voted before and will, if the leader won't.
fn hand_over(current: &CurrentMembers, voters: &BTreeSet<MemberId>) -> Option<NextChange> {
    if voters.contains(&current.leader) {
        return None;
    }
    let stays = |member: &&MemberId| voters.contains(member) && current.voters[0].contains(member);
    Some(match current.ready.iter().find(stays) {
        Some(member) => {
            DecisionRow::MembersTransfer.record();
            NextChange::Transfer(*member)
        }
        None => {
            DecisionRow::MembersAwaitSuccessor.record();
            NextChange::Wait("no remaining voter is ready to become the leader".into())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(members: &[u64]) -> BTreeSet<MemberId> {
        members.iter().copied().map(MemberId).collect()
    }

    fn wanted(may_vote: &[u64], others: &[u64]) -> WantedMembers {
        let all = may_vote.iter().chain(others);
        WantedMembers {
            all: all.map(|member| (MemberId(*member), format!("n{member}:1"))).collect(),
            may_vote: set(may_vote),
            absent: BTreeSet::new(),
            voters: 3,
            may_begin: true,
        }
    }

    /// Follows the changes to their end. All members that are `up` catch up at once. Returns the sets of voters on the way.
    fn follow(
        mut current: CurrentMembers,
        wanted: &WantedMembers,
        up: &[u64],
    ) -> (Vec<Vec<BTreeSet<MemberId>>>, CurrentMembers, String) {
        let mut way = Vec::new();
        for _ in 0..20 {
            current.ready = &current.all & &set(up);
            match next_change(&current, wanted) {
                NextChange::Done => return (way, current, "done".into()),
                NextChange::Wait(why) => return (way, current, why),
                NextChange::Transfer(to) => {
                    assert!(current.voters.iter().all(|voters| voters.contains(&to)));
                    current.leader = to;
                }
                NextChange::Members(voters, all) => {
                    let shared = voters.iter().any(|set| current.voters.contains(set));
                    assert!(shared, "{voters:?} after {:?}", current.voters);
                    assert!(voters.iter().all(|voters| voters.is_subset(&all)));
                    if voters != current.voters {
                        way.push(voters.clone());
                    }
                    (current.voters, current.all) = (voters, all);
                }
            }
        }
        panic!("it never ends: {current:?}");
    }

    fn group(voters: &[u64], all: &[u64]) -> CurrentMembers {
        CurrentMembers {
            leader: MemberId(voters[0]),
            voters: vec![set(voters)],
            all: set(all),
            ready: BTreeSet::new(),
        }
    }

    #[test]
    fn every_change_goes_through_a_joint_configuration() {
        let table = [
            // before, wanted voters and others, who is up, and the voters at the end
            (
                group(&[1, 2, 3], &[1, 2, 3]),
                wanted(&[1, 2, 13], &[]),
                vec![1, 2, 13],
                vec![1, 2, 13],
            ),
            (
                group(&[3, 1, 2], &[1, 2, 3]),
                wanted(&[1, 2], &[]),
                vec![1, 2, 3],
                vec![1, 2],
            ),
            (
                group(&[1, 2], &[1, 2]),
                wanted(&[1, 2, 4], &[]),
                vec![1, 2, 4],
                vec![1, 2, 4],
            ),
            (group(&[1], &[1]), wanted(&[1, 2, 3], &[]), vec![1, 2, 3], vec![1, 2, 3]),
            (
                group(&[1, 2, 3], &[1, 2, 3, 4]),
                wanted(&[2, 3, 4], &[]),
                vec![1, 2, 3, 4],
                vec![2, 3, 4],
            ),
            (
                group(&[1, 2, 3], &[1, 2, 3, 4]),
                wanted(&[2, 3, 4], &[1]),
                vec![1, 2, 3, 4],
                vec![2, 3, 4],
            ),
        ];
        for (before, wanted, up, voters) in table {
            let from = before.voters[0].clone();
            let (way, after, end) = follow(before, &wanted, &up);
            assert_eq!(end, "done", "{after:?}");
            assert_eq!(way, [vec![from, set(&voters)], vec![set(&voters)]]);
            assert_eq!(after.all, wanted.all.keys().copied().collect());
            assert!(voters.contains(&after.leader.0));
        }
    }

    #[test]
    fn a_member_that_makes_the_number_even_learns_and_does_not_vote() {
        for voters in [&[1][..], &[1, 2, 3]] {
            let all: Vec<u64> = voters.iter().copied().chain([9]).collect();
            let (way, after, end) = follow(group(voters, voters), &wanted(&all, &[]), &all);
            assert_eq!((way.len(), end.as_str()), (0, "done"));
            assert_eq!(after.all, set(&all));
        }
    }

    #[test]
    fn a_change_does_not_wait_for_other_members_that_are_away() {
        let five = WantedMembers {
            absent: set(&[3, 4]),
            voters: 5,
            ..wanted(&[1, 2, 3, 4, 15], &[])
        };
        let before = || group(&[1, 2, 3], &[1, 2, 3, 4]);
        let (_, after, end) = follow(before(), &five, &[1, 2, 15]);
        assert_eq!((after.voters, end.as_str()), (vec![set(&[1, 2, 3])], "done"));
        assert_eq!(after.all, set(&[1, 2, 3, 4, 15]));
        let back = WantedMembers {
            absent: set(&[3]),
            ..five
        };
        let (_, after, end) = follow(before(), &back, &[1, 2, 4, 15]);
        assert_eq!((after.voters, end.as_str()), (vec![set(&[1, 2, 3, 4, 15])], "done"));
    }

    #[test]
    fn a_change_waits_for_new_members_and_a_majority() {
        let (_, _, why) = follow(group(&[1, 2, 3], &[1, 2, 3]), &wanted(&[1, 2, 13], &[]), &[1, 2]);
        assert_eq!(why, "node 13 is catching up");
        let (_, _, why) = follow(group(&[1, 2, 3], &[1, 2, 3]), &wanted(&[1, 2], &[]), &[1, 3]);
        assert!(why.contains("a majority"), "{why}");
        let paused = WantedMembers {
            may_begin: false,
            ..wanted(&[1, 2, 13], &[])
        };
        assert_eq!(follow(group(&[1, 2, 3], &[1, 2, 3]), &paused, &[1, 2, 13]).2, "paused");
    }

    #[test]
    fn a_leader_that_was_elected_after_its_demotion_transfers_its_leadership_first() {
        let demoted = CurrentMembers {
            leader: MemberId(2),
            ready: set(&[1, 2, 3]),
            ..group(&[1, 3], &[1, 2, 3])
        };
        let (removed, drained) = (wanted(&[1, 3], &[]), wanted(&[1, 3], &[2]));
        let paused = WantedMembers {
            may_begin: false,
            ..removed.clone()
        };
        for wanted in [removed, drained, paused] {
            assert_eq!(next_change(&demoted, &wanted), NextChange::Transfer(MemberId(1)));
        }
    }

    #[test]
    fn a_cancelled_or_paused_change_leaves_the_joint_configuration() {
        let joint = CurrentMembers {
            voters: vec![set(&[1, 2, 3]), set(&[1, 2, 13])],
            ..group(&[1], &[1, 2, 3, 13])
        };
        let (way, after, end) = follow(joint.clone(), &wanted(&[1, 2, 3], &[]), &[1, 2, 3, 13]);
        assert_eq!((way, end.as_str()), (vec![vec![set(&[1, 2, 3])]], "done"));
        assert_eq!(after.all, set(&[1, 2, 3]));
        let paused = WantedMembers {
            may_begin: false,
            ..wanted(&[1, 2, 13], &[])
        };
        let (way, _, end) = follow(joint, &paused, &[1, 2, 13]);
        assert_eq!((way, end.as_str()), (vec![vec![set(&[1, 2, 13])]], "paused"));
    }
}
