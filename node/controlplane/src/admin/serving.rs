//! The decision behind `/readyz/serving`. Pure; `docs/reference/api-administration.md#readiness` has it as a table.
//!
//! A node is ready if it serves every group that has a quorum, and its replicas count for their quorums. A load balancer and a
//! disruption budget both act on it. So a node gives way only to a peer that serves more, and a new member holds the budget until it votes.

use std::collections::BTreeSet;

use node_dataplane::service::{
    catch_up::Currency,
    peer_reports::{PeerReach, Reach},
    quorum_loss::may_have_quorum,
    reachability::Contact,
};
use node_membership::cluster::roster::quorum::has_quorum;
use node_model::ids::{GroupId, MemberId};
use node_policy::decision_row::DecisionRow;

/// What a node knows without asking another.
#[derive(Debug, Clone)]
pub(super) struct Facts {
    pub(super) member: MemberId,
    /// Why it can serve no group, such as a shutdown or a full disk.
    pub(super) defects: Vec<String>,
    /// By group.
    pub(super) groups: Vec<GroupFacts>,
    /// Present while the operation that adds this node as a storage node is open.
    pub(super) joining: Option<Joining>,
    /// The other members.
    pub(super) peers: BTreeSet<MemberId>,
    pub(super) peer_reach: PeerReach,
}

#[derive(Debug, Clone)]
pub(super) struct GroupFacts {
    pub(super) contact: Contact,
    pub(super) currency: Currency,
    /// The committed voters: one set, two in a joint configuration, or none if they are unknown.
    pub(super) voters: Vec<BTreeSet<MemberId>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Joining {
    /// How many voters each group is to have.
    pub(super) voters: usize,
}

/// Why a node is not ready; empty if it is.
pub(super) fn reasons(facts: &Facts) -> Vec<String> {
    let mut reasons = own_reasons(facts);
    if let Some(conclusion) = cut_off(facts) {
        reasons.extend(facts.numbered().filter_map(|(group, it)| match &it.contact {
            Contact::Unreachable { lasted, because } => Some(format!(
                "group {group} has been unreachable for {} s: {because}",
                lasted.as_secs()
            )),
            _ => None,
        }));
        reasons.push(conclusion);
    }
    reasons
}

/// The reasons that do not depend on what peers reach. A replica of an unreachable group can neither catch up nor be promoted.
pub(super) fn own_reasons(facts: &Facts) -> Vec<String> {
    let groups = facts.numbered().filter(|(_, group)| !group.is_unreachable());
    let replicas = groups.filter_map(|(number, group)| {
        let (row, reason) = match group.currency {
            Currency::Starting => (
                DecisionRow::ReadinessStarting,
                "this node has not caught up since it started",
            ),
            Currency::Behind => (DecisionRow::ReadinessBehind, "this node is far behind the leader"),
            Currency::Current if facts.awaits_vote(group) => (
                DecisionRow::ReadinessAwaitsVote,
                "this node does not vote yet, and the group lacks a voter",
            ),
            Currency::Current => return None,
        };
        row.record();
        Some(format!("group {number}: {reason}"))
    });
    if !facts.defects.is_empty() {
        DecisionRow::ReadinessDefect.record();
    }
    facts.defects.iter().cloned().chain(replicas).collect()
}

/// Why the groups that this node does not reach make it unready, if they do.
fn cut_off(facts: &Facts) -> Option<String> {
    let unreachable = facts.groups_where(GroupFacts::is_unreachable);
    if unreachable.is_empty() {
        DecisionRow::ReadinessReachesAll.record();
        return None;
    }
    let responding: BTreeSet<MemberId> = facts.peer_reach.keys().copied().chain([facts.member]).collect();
    let has_responding_quorum = |group: &GroupFacts| has_quorum(&group.voters, &responding);
    let reached = facts.groups_where(|group| group.contact == Contact::Reached);
    let is_electing = |group: &GroupFacts| group.contact == Contact::Interrupted && has_responding_quorum(group);
    let serves_nothing = reached.is_empty() && !facts.groups.iter().any(is_electing);
    // If each node lacks another group, all stay ready: otherwise no request would be served at all.
    let serves_more = |reach: &Reach| {
        !reach.confirmed.is_disjoint(&unreachable)
            && (serves_nothing || reach.takes_clients && reach.unreachable.is_disjoint(&reached))
    };
    if let Some((peer, _)) = facts.peer_reach.iter().find(|(_, reach)| serves_more(reach)) {
        DecisionRow::ReadinessPeerServesMore.record();
        return Some(format!("node {} serves more groups than this node", peer.node()));
    }
    if !serves_nothing {
        DecisionRow::ReadinessReachesSome.record();
        return None;
    }
    let silent = &facts.peers - &responding;
    if facts.groups.iter().any(|group| may_have_quorum(&group.voters, &silent)) {
        DecisionRow::ReadinessCutOff.record();
        return Some("this node serves no group, and the nodes that it cannot reach may have a quorum".to_owned());
    }
    DecisionRow::ReadinessTotalOutage.record();
    let is_starting = facts.groups.iter().any(|group| group.currency == Currency::Starting);
    is_starting.then(|| "this node serves no group, and has not caught up since it started".to_owned())
}

impl Facts {
    fn numbered(&self) -> impl Iterator<Item = (GroupId, &GroupFacts)> {
        (0..).map(GroupId).zip(&self.groups)
    }

    pub(super) fn groups_where(&self, holds: impl Fn(&GroupFacts) -> bool) -> BTreeSet<GroupId> {
        let groups = self.numbered().filter(|(_, group)| holds(group));
        groups.map(|(number, _)| number).collect()
    }

    /// Whether a group is short of a voter until this node is promoted. The target of an ordinary move is not: its source still votes.
    fn awaits_vote(&self, group: &GroupFacts) -> bool {
        let lacks_this_node = |voters: &BTreeSet<MemberId>| {
            let has_predecessor = voters.iter().any(|voter| voter.node() == self.member.node());
            let is_short = |joining: Joining| voters.intersection(&self.peers).count() < joining.voters;
            !voters.contains(&self.member) && (has_predecessor || self.joining.is_some_and(is_short))
        };
        group.voters.iter().any(lacks_this_node)
    }
}

impl GroupFacts {
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(self.contact, Contact::Unreachable { .. })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use node_model::ids::NodeId;

    use super::*;

    /// The member that this node, number 1, has replaced.
    const PREDECESSOR: MemberId = MemberId(1);
    const THIS: MemberId = MemberId::new(NodeId(1), 1);

    fn member(name: char) -> MemberId {
        match name {
            'p' => PREDECESSOR,
            '1' => THIS,
            digit => MemberId(digit.to_digit(10).unwrap().into()),
        }
    }

    /// Node 1 of five. Each word is a group: its voters, with `+` between two sets; `?` if it is interrupted or `!` if it is
    /// unreachable; and `s` if the replica is starting or `b` if it is behind.
    fn node(groups: &str) -> Facts {
        let group = |word: &str| {
            let sets = word.trim_end_matches(['?', '!', 's', 'b']).split_terminator('+');
            GroupFacts {
                voters: sets.map(|set| set.chars().map(member).collect()).collect(),
                contact: match word {
                    _ if word.contains('?') => Contact::Interrupted,
                    _ if word.contains('!') => Contact::Unreachable {
                        lasted: Duration::from_secs(9),
                        because: "no leader".into(),
                    },
                    _ => Contact::Reached,
                },
                currency: match word {
                    _ if word.contains('s') => Currency::Starting,
                    _ if word.contains('b') => Currency::Behind,
                    _ => Currency::Current,
                },
            }
        };
        Facts {
            member: THIS,
            defects: Vec::new(),
            groups: groups.split(' ').map(group).collect(),
            joining: None,
            peers: "2345".chars().map(member).collect(),
            peer_reach: PeerReach::new(),
        }
    }

    impl Facts {
        /// These peers respond, confirm these groups, and do not reach those.
        fn with(mut self, peers: &str, confirmed: &[u32], unreachable: &[u32]) -> Self {
            let reach = Reach {
                confirmed: confirmed.iter().copied().map(GroupId).collect(),
                unreachable: unreachable.iter().copied().map(GroupId).collect(),
                takes_clients: true,
            };
            let peers = peers.chars().map(|peer| (member(peer), reach.clone()));
            self.peer_reach.extend(peers);
            self
        }

        fn with_unready_peers(mut self) -> Self {
            for reach in self.peer_reach.values_mut() {
                reach.takes_clients = false;
            }
            self
        }

        fn added(mut self, voters: usize) -> Self {
            self.joining = Some(Joining { voters });
            self
        }
    }

    #[test]
    fn a_node_is_ready_unless_a_peer_serves_more_or_its_replicas_do_not_count() {
        let table = [
            ("healthy", node("123 234")),
            ("elections", node("123? 234?")),
            ("partial outage", node("123 134!").with("2", &[], &[1])),
            ("partial outage, election", node("123? 134!").with("2", &[], &[1])),
            ("partial outage, restarted", node("123 134!s !s").with("2", &[], &[1])),
            ("connected quorums without leaders", node("123!").with("2", &[], &[0])),
            ("each lacks another group", node("123 134!").with("3", &[1], &[0])),
            (
                "only an unready peer serves more",
                node("123 134!").with("3", &[1], &[]).with_unready_peers(),
            ),
            ("edge, learner, drained, or the target of a move", node("234 234+123")),
            ("the target of a repair", node("123 239")),
            ("added to complete groups", node("234").added(3)),
            ("the second of two", node("2").added(1)),
            ("added, and promoted", node("123").added(3)),
            ("replacement in a lost group", node("123 p45!").with("23", &[], &[1])),
        ];
        for (case, facts) in table {
            assert_eq!(reasons(&facts), [""; 0], "{case}");
        }
    }

    #[test]
    fn an_unready_node_gives_the_reason() {
        let (more, isolated, no_vote) = ("serves more groups", "may have a quorum", "does not vote yet");
        let full = Facts {
            defects: vec!["the disk is full".into()],
            ..node("123")
        };
        let table = [
            ("own defect", full, "the disk is full"),
            ("restarted", node("123 123?s"), "group 1: this node has not caught up"),
            ("lagging", node("123b 134!"), "group 0: this node is far behind"),
            ("isolated", node("123! 123!"), isolated),
            ("isolated, noticed in one group", node("123! 123?"), isolated),
            ("minority", node("12345!").with("2", &[], &[0]), isolated),
            ("edge, voters unknown", node("!s"), isolated),
            (
                "no leader since the start",
                node("123!s").with("23", &[], &[0]),
                "since it started",
            ),
            (
                "edge without a leader's link",
                node("234! 234").with("34", &[0], &[]),
                more,
            ),
            ("the same, election", node("234! 234? 234").with("34", &[0], &[]), more),
            (
                "voter without a leader's link",
                node("123! 123").with("3", &[0], &[]),
                more,
            ),
            (
                "the same, partial outage",
                node("123! 123 145!").with("3", &[0], &[2]),
                more,
            ),
            (
                "any peer serves more than nothing",
                node("123!").with("3", &[0], &[]).with_unready_peers(),
                more,
            ),
            ("replacement", node("123 p23"), no_vote),
            ("replacement, joint configuration", node("p23+123"), no_vote),
            ("third of three", node("2").added(3), no_vote),
            ("successor of a removed node", node("239").added(3), no_vote),
        ];
        for (case, facts, expected) in table {
            let reasons = reasons(&facts);
            assert!(
                reasons.last().is_some_and(|reason| reason.contains(expected)),
                "{case}: {reasons:?}"
            );
        }
    }
}
