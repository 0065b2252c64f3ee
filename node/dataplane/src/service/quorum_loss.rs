//! What a node may conclude when it reaches no quorum of a group, and what it advises. Pure.

use std::collections::BTreeSet;

use node_membership::cluster::roster::quorum::has_quorum;
use node_model::ids::MemberId;

/// The extent of a loss of quorum, as one node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumLoss {
    /// The node may be on the smaller side of a partition, beyond which the groups are available.
    Isolated,
    /// Other groups have a quorum.
    Partial,
    /// No group has a quorum.
    Total,
}

/// Whether the `silent` members could be serving a group among themselves. Unknown voters may be any of them.
pub fn may_have_quorum(voters: &[BTreeSet<MemberId>], silent: &BTreeSet<MemberId>) -> bool {
    has_quorum(voters, silent) || voters.is_empty() && !silent.is_empty()
}

impl QuorumLoss {
    /// `groups` has the sets of voters of every group, and whether it lacks a quorum. `silent` members neither respond nor are known
    /// to have stopped.
    pub fn of(
        groups: &[(Vec<BTreeSet<MemberId>>, bool)],
        responding: &BTreeSet<MemberId>,
        silent: &BTreeSet<MemberId>,
    ) -> Self {
        let sets = groups.iter().flat_map(|(voters, _)| voters);
        let voting: BTreeSet<MemberId> = sets.flatten().copied().collect();
        let is_larger_side = voting.intersection(responding).count() > voting.intersection(silent).count();
        let mut lost = groups.iter().filter(|(_, is_lost)| *is_lost);
        if !is_larger_side && lost.any(|(voters, _)| may_have_quorum(voters, silent)) {
            Self::Isolated
        } else if groups.iter().all(|(_, is_lost)| *is_lost) {
            Self::Total
        } else {
            Self::Partial
        }
    }

    /// What an operator can do. A forced recovery would also stop the groups that still accept writes, so only a total outage names it.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Isolated => {
                "The other nodes may still be serving: query one of them, and check this node's network. If they are permanently \
                 lost, see docs/operations/recovery.md#loss-of-a-quorum"
            }
            Self::Partial => {
                "Start or reconnect the missing nodes. If they are permanently lost, see docs/operations/recovery.md#loss-of-a-quorum"
            }
            Self::Total => {
                "Start or reconnect the missing nodes. If they are permanently lost, the last resort is `holdfast recover`: see \
                 docs/operations/recovery.md#loss-of-a-quorum"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::QuorumLoss::{Isolated, Partial, Total};
    use super::*;

    #[test]
    fn a_node_is_isolated_if_the_silent_side_is_no_smaller_and_could_have_a_quorum() {
        let set = |digits: &str| -> BTreeSet<MemberId> {
            digits.bytes().map(|digit| MemberId((digit - b'0').into())).collect()
        };
        let table = [
            // voters of each group, responding, silent; all others have stopped
            ("123", "1", "23", Isolated),
            ("123", "1", "", Total),
            ("123", "1", "3", Total),
            ("12345", "12", "345", Isolated),
            ("123", "1456", "23", Isolated),
            ("123", "4", "", Total),
            ("123 134", "12", "", Partial),
            ("123 134", "12", "34", Isolated),
            ("123 345", "123", "45", Partial),
            ("145 245 345", "123", "45", Total),
            ("?", "4", "1", Isolated),
            ("?", "4", "", Total),
        ];
        for (groups, responding, silent, expected) in table {
            let group = |voters: &str| {
                let voters = Vec::from_iter((voters != "?").then(|| set(voters)));
                let is_lost = !has_quorum(&voters, &set(responding));
                (voters, is_lost)
            };
            let surveyed: Vec<_> = groups.split(' ').map(group).collect();
            let loss = QuorumLoss::of(&surveyed, &set(responding), &set(silent));
            assert_eq!(loss, expected, "{groups}: {responding} respond, {silent} are silent");
            assert_eq!(loss.remedy().contains("holdfast recover"), loss == Total);
        }
    }
}
