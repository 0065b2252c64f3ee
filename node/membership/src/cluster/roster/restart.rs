//! Restarts: the nodes take turns. Each hands over its groups, ends, comes back, and catches up before the next one's turn.

use node_model::ids::NodeId;

use super::operation::{Operation, Turn};
use super::{AdminRequest, AdminRequestError, OperationState, Roster};

/// How long a node may take to come back, in milliseconds.
const RETURN_MS: u64 = 600_000;

impl Roster {
    /// The restart that is under way.
    pub fn restart(&self) -> Option<(u64, &Operation)> {
        let is_running = |operation: &Operation| operation.state == OperationState::Running;
        self.open()
            .filter(|(_, open)| is_running(open) && matches!(open.order, AdminRequest::Restart { .. }))
    }

    fn open_restart(&mut self, number: u64) -> Result<&mut Operation, AdminRequestError> {
        let operation = self
            .operations
            .get_mut(&number)
            .ok_or(AdminRequestError::NoSuchOperation(number))?;
        match operation.state {
            OperationState::Running => Ok(operation),
            state => Err(AdminRequestError::Ended { number, state }),
        }
    }

    /// Gives the turn to the next node, or ends the operation if there is none. `leader`, the node that calls this, comes last. If the one
    /// whose turn it is doesn't come back, the operation is paused.
    pub fn next_turn(&mut self, number: u64, leader: NodeId, now_ms: u64) -> Result<(), AdminRequestError> {
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        let operation = self.open_restart(number)?;
        if let Some(turn) = operation.turn {
            if now_ms.saturating_sub(operation.changed_ms) > RETURN_MS {
                operation.state = OperationState::Paused;
                operation.note = Some(format!(
                    "node {} has not come back; start it, then resume the operation",
                    turn.node
                ));
            }
            return Ok(());
        }
        let AdminRequest::Restart { nodes, .. } = &operation.order else {
            return Ok(());
        };
        let wanted = if nodes.is_empty() { &all } else { nodes };
        let left = wanted
            .iter()
            .filter(|node| !operation.restarted.contains(node) && all.contains(node));
        let next = left.min_by_key(|node| (**node == leader, **node)).copied();
        operation.turn = next.map(|node| Turn { node, process: None });
        operation.changed_ms = now_ms;
        if next.is_none() {
            debug_assert!(
                all.iter()
                    .all(|node| operation.restarted.contains(node) || !nodes.is_empty() && !nodes.contains(node)),
                "a rolling restart ends after only the nodes {:?}",
                operation.restarted
            );
            operation.state = OperationState::Done;
        }
        Ok(())
    }

    /// Notes that the process of the node whose turn it is ends now.
    pub fn leave_for_restart(&mut self, number: u64, process: u32, now_ms: u64) -> Result<(), AdminRequestError> {
        let operation = self.open_restart(number)?;
        if let Some(turn) = &mut operation.turn {
            turn.process = Some(process);
            operation.changed_ms = now_ms;
            // The cause of an earlier pause is resolved.
            operation.note = None;
        }
        Ok(())
    }

    /// Pauses the operation because `node` would not start again. When it is resumed, the node gets another turn.
    pub fn decline_restart(
        &mut self,
        number: u64,
        node: NodeId,
        reason: &str,
        now_ms: u64,
    ) -> Result<(), AdminRequestError> {
        let operation = self.open_restart(number)?;
        if operation.turn.take_if(|turn| turn.node == node).is_some() {
            operation.state = OperationState::Paused;
            operation.changed_ms = now_ms;
            operation.note = Some(format!(
                "node {node} was not stopped: {reason}; fix the cause, then resume the operation"
            ));
        }
        Ok(())
    }

    /// Notes that the node whose turn it was has come back with this version. If another one was asked for, the operation is paused.
    pub fn return_from_restart(&mut self, number: u64, runs: &str, now_ms: u64) -> Result<(), AdminRequestError> {
        let operation = self.open_restart(number)?;
        let Some(turn) = operation.turn.take() else {
            return Ok(());
        };
        operation.changed_ms = now_ms;
        match &operation.order {
            AdminRequest::Restart {
                version: Some(version), ..
            } if version != runs => {
                let node = turn.node;
                operation.state = OperationState::Paused;
                operation.note = Some(format!(
                    "node {node} restarted with version {runs}, not {version}; install the expected version, then resume the operation"
                ));
            }
            _ => operation.restarted.push(turn.node),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{RESTART, roster};
    use super::*;

    fn turn(roster: &Roster) -> Option<NodeId> {
        roster
            .restart()
            .and_then(|(_, operation)| operation.turn)
            .map(|turn| turn.node)
    }

    #[test]
    fn nodes_restart_one_after_the_other_and_the_leader_last() {
        let mut roster = roster(3);
        let number = roster.order(RESTART, None, 1).unwrap();
        let mut turns = Vec::new();
        loop {
            roster.next_turn(number, NodeId(1), 2).unwrap();
            let Some(node) = turn(&roster) else { break };
            // Nothing changes until it is back.
            roster.next_turn(number, NodeId(1), 3).unwrap();
            assert_eq!(turn(&roster), Some(node));
            roster.leave_for_restart(number, 77, 4).unwrap();
            roster.return_from_restart(number, "1", 5).unwrap();
            turns.push(node);
        }
        assert_eq!(turns, [2, 3, 1].map(NodeId));
        let state = OperationState::Done;
        assert_eq!(
            roster.return_from_restart(number, "1", 6),
            Err(AdminRequestError::Ended { number, state })
        );
        assert_eq!(roster.operations[&number].state, OperationState::Done);
    }

    #[test]
    fn a_node_that_declines_pauses_the_restart_and_gets_another_turn() {
        let mut roster = roster(3);
        let number = roster.order(RESTART, None, 1).unwrap();
        roster.next_turn(number, NodeId(1), 2).unwrap();
        roster.decline_restart(number, NodeId(3), "not its turn", 3).unwrap();
        assert_eq!(turn(&roster), Some(NodeId(2)));
        roster.decline_restart(number, NodeId(2), "invalid file", 3).unwrap();
        let paused = &roster.operations[&number];
        assert_eq!((paused.state, paused.turn), (OperationState::Paused, None));
        assert!(paused.note.as_ref().unwrap().contains("invalid file"));
        roster.set_state(number, OperationState::Running, 4).unwrap();
        roster.next_turn(number, NodeId(1), 5).unwrap();
        assert_eq!(turn(&roster), Some(NodeId(2)));
        roster.leave_for_restart(number, 77, 6).unwrap();
        assert_eq!(roster.operations[&number].note, None);
    }

    #[test]
    fn a_restart_is_paused_if_a_node_stays_away_or_returns_with_another_version() {
        let start = || {
            let mut roster = roster(3);
            let order = AdminRequest::Restart {
                nodes: vec![NodeId(2)],
                version: Some("1.4.0".into()),
            };
            let number = roster.order(order, None, 1).unwrap();
            roster.next_turn(number, NodeId(1), 2).unwrap();
            (roster, number)
        };
        let (mut away, number) = start();
        away.next_turn(number, NodeId(1), 2 + RETURN_MS + 1).unwrap();
        let note = away.operations[&number].note.as_ref().unwrap();
        assert!(note.contains("has not come back"), "{note}");
        let (mut old, number) = start();
        old.return_from_restart(number, "1.3.0", 3).unwrap();
        let note = old.operations[&number].note.as_ref().unwrap();
        assert!(note.contains("version 1.3.0, not 1.4.0"), "{note}");
        // Resumed, it is that node's turn again.
        old.set_state(number, OperationState::Running, 4).unwrap();
        old.next_turn(number, NodeId(1), 5).unwrap();
        assert_eq!(turn(&old), Some(NodeId(2)));
        old.return_from_restart(number, "1.4.0", 6).unwrap();
        old.next_turn(number, NodeId(1), 7).unwrap();
        assert_eq!(old.operations[&number].state, OperationState::Done);
    }
}
