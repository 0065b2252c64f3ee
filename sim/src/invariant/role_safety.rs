//! An edge node never has a log, and only a storage node votes.

use node::config::NodeRole;

use super::Violation;

/// Checks one group on one node.
///
/// # Errors
/// If the node does more than its role allows.
pub fn role_safety(node: u32, role: NodeRole, group: u32, has_log: bool, votes: bool) -> Result<(), Violation> {
    let because = match role {
        NodeRole::Edge if has_log || votes => format!("group {group}: the edge node n{node} has a replica"),
        NodeRole::Learner if votes => format!("group {group}: the learner n{node} is a voter"),
        _ => return Ok(()),
    };
    Err(Violation::new("role-safety", because))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voting_learner_and_an_edge_node_with_a_log_are_caught() {
        let holds = |role, has_log, votes| role_safety(4, role, 0, has_log, votes).is_ok();
        assert!(holds(NodeRole::Storage, true, true));
        assert!(holds(NodeRole::Learner, true, false) && !holds(NodeRole::Learner, true, true));
        assert!(holds(NodeRole::Edge, false, false) && !holds(NodeRole::Edge, true, false));
    }
}
