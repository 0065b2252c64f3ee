//! A cluster without faults reaches the documented placement: the members of each group are those of the roster, its voters are in as
//! many zones as possible, no move would even the load, and only members have its rows. This shares no code with the planner.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use node::config::NodeRole;

/// A node of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct PlacedNode {
    /// Its number.
    pub id: u32,
    /// Its `server.role`.
    pub role: NodeRole,
    /// Its zone.
    pub zone: Option<u32>,
    /// Whether it is neither drained nor leaving.
    pub is_active: bool,
}

/// The nodes of a group, by their numbers.
#[derive(Clone, Debug, Default)]
pub struct PlacedGroup {
    /// The voters that the roster names; `None` if it places no groups.
    pub wanted: Option<BTreeSet<u32>>,
    /// Its voters.
    pub voters: BTreeSet<u32>,
    /// Its voters and learners.
    pub members: BTreeSet<u32>,
    /// The nodes whose indexes have its rows.
    pub holders: BTreeSet<u32>,
}

/// The first problem found, in a cluster whose groups are to have so many `voters`. `is_balanced`: no order of an operator has stopped
/// the balancing.
#[must_use]
pub fn placement_is_reached(
    voters: usize,
    is_balanced: bool,
    nodes: &[PlacedNode],
    groups: &[PlacedGroup],
) -> Option<String> {
    let may_vote = |node: &&PlacedNode| node.role == NodeRole::Storage && node.is_active;
    let candidates: Vec<&PlacedNode> = nodes.iter().filter(may_vote).collect();
    let is_placed = groups.iter().all(|group| group.wanted.is_some());
    if !is_placed {
        let count = nodes.len();
        let is_plain = count <= voters && nodes.iter().all(|node| node.role == NodeRole::Storage);
        return (!is_plain).then(|| format!("the roster places no groups, with {count} nodes and {voters} voters"));
    }
    groups.iter().enumerate().find_map(|(number, group)| {
        let problem = wrong_members(voters, nodes, &candidates, group)
            .or_else(|| better_voters(is_balanced, &candidates, groups, group))?;
        let voters = &group.voters;
        Some(format!("group {number} has the voters {voters:?}, but {problem}"))
    })
}

fn wrong_members(
    voters: usize,
    nodes: &[PlacedNode],
    candidates: &[&PlacedNode],
    group: &PlacedGroup,
) -> Option<String> {
    let possible = voters.min(candidates.len());
    // An even number of voters tolerates no more failures than one voter less, which is a learner then.
    let is_full = group.voters.len() == possible || possible.is_multiple_of(2) && group.voters.len() + 1 == possible;
    let is_candidate = |id: &u32| candidates.iter().any(|node| node.id == *id);
    let learners = nodes.iter().filter(|node| node.role == NodeRole::Learner);
    let learners: BTreeSet<u32> = learners.map(|node| node.id).collect();
    let copies = &group.members - &learners;
    if group.wanted.as_ref() != Some(&copies) {
        Some(format!(
            "replicas on {copies:?}, while the roster names {:?}",
            group.wanted
        ))
    } else if !is_full || copies.len() > possible {
        Some(format!("replicas on {copies:?}, and is to have {possible}"))
    } else if !copies.iter().all(is_candidate) {
        Some(format!("not all of {copies:?} are active storage nodes"))
    } else if !learners.is_subset(&group.members) {
        Some(format!("not all of the learners {learners:?} are members"))
    } else {
        let former = group.holders.difference(&group.members).next();
        former.map(|id| format!("n{id} keeps its rows"))
    }
}

/// A move of one voter that spreads the voters better over the zones, or equally well and evens the load.
fn better_voters(
    is_balanced: bool,
    candidates: &[&PlacedNode],
    groups: &[PlacedGroup],
    group: &PlacedGroup,
) -> Option<String> {
    let load = |id: u32| groups.iter().filter(|group| group.members.contains(&id)).count();
    let (inside, outside): (Vec<&PlacedNode>, Vec<&PlacedNode>) =
        candidates.iter().partition(|node| group.members.contains(&node.id));
    let mut moves = inside.iter().flat_map(|from| outside.iter().map(move |to| (from, to)));
    moves.find_map(|(from, to)| {
        let neighbours = |node: &PlacedNode| {
            let staying = inside.iter().filter(|other| other.id != from.id);
            staying
                .filter(|other| node.zone.is_some() && other.zone == node.zone)
                .count()
        };
        let gain = match neighbours(to).cmp(&neighbours(from)) {
            Ordering::Less => "relieve a zone",
            Ordering::Equal if is_balanced && load(from.id) > load(to.id) + 1 => "even the load",
            _ => return None,
        };
        Some(format!("a move from n{} to n{} would {gain}", from.id, to.id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Six nodes in three zones.
    fn problem(groups: &[[u32; 3]], change: impl FnOnce(&mut PlacedGroup)) -> String {
        let node = |id| PlacedNode {
            id,
            role: NodeRole::Storage,
            zone: Some(id % 3),
            is_active: true,
        };
        let group = |voters: &[u32; 3]| PlacedGroup {
            wanted: Some((*voters).into()),
            voters: (*voters).into(),
            members: (*voters).into(),
            holders: (*voters).into(),
        };
        let mut groups: Vec<PlacedGroup> = groups.iter().map(group).collect();
        change(&mut groups[0]);
        placement_is_reached(3, true, &[1, 2, 3, 4, 5, 6].map(node), &groups).unwrap_or_default()
    }

    #[test]
    fn an_even_placement_over_all_zones_is_reached() {
        assert_eq!(problem(&[[1, 2, 3], [4, 5, 6]], |_| ()), "");
    }

    #[test]
    fn each_deviation_is_caught() {
        let even = [[1, 2, 3], [4, 5, 6]];
        let (uneven, crowded) = ([[1, 2, 3], [1, 5, 6]], [[1, 2, 4], [3, 5, 6]]);
        let table = [
            (problem(&uneven, |_| ()), "from n1 to n4 would even the load"),
            (problem(&crowded, |_| ()), "would relieve a zone"),
            (problem(&even, |group| group.holders.extend([4])), "n4 keeps its rows"),
            (problem(&even, |group| group.members.extend([4])), "the roster names"),
            (problem(&even, |group| group.voters = [2, 3].into()), "is to have 3"),
            (problem(&even, |group| group.wanted = None), "places no groups"),
        ];
        for (problem, expected) in table {
            assert!(problem.contains(expected), "{problem}: {expected}");
        }
    }
}
