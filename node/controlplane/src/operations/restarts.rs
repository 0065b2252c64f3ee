//! Restarts of nodes, one after the other: each node carries out its own turn.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use node_membership::cluster::roster::{AdminRequest, AdminRequestError, Operation, Roster, Turn};
use node_membership::peer::PeerState;

use super::{AdminRequestRefused, Operations};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Why a node would not start, in one line. Each [`RestartCheck`] has its own errors.
pub type RestartCheckError = Box<dyn std::error::Error + Send + Sync>;

/// Finds out whether a node would start again.
pub trait RestartCheck: Send + Sync {
    /// Validates the binary and the configuration of the next start, and returns the version of that binary.
    ///
    /// # Errors
    /// When the node would not start.
    fn run(&self) -> BoxFuture<'_, Result<String, RestartCheckError>>;
}

impl Operations {
    pub fn set_restart_check(&self, check: Arc<dyn RestartCheck>) {
        *self.restart_check.acquire() = Some(check);
    }

    /// Waits until this node is to restart.
    pub async fn must_restart(&self) {
        self.restarts.begun().await;
    }

    /// Takes the next step of a restart, if it is this node's.
    pub(super) async fn restart(&self, roster: &Roster) {
        let Some((number, operation)) = roster.restart() else {
            return;
        };
        let (me, now_ms) = (self.service.config.server.node_id, self.clock.now_ms());
        let stepped = match operation.turn {
            Some(turn) if turn.node == me && turn.process.is_none_or(|process| process == self.process) => {
                self.take_turn(number, turn, &operation.order).await
            }
            Some(turn) if turn.node == me => {
                // Otherwise an outage of the identity provider would leave no node ready.
                if self.service.access.awaits_keys() || !self.has_caught_up().await {
                    return;
                }
                self.update_turn(turn, |roster| roster.return_from_restart(number, VERSION, now_ms))
                    .await
                    .map(drop)
            }
            _ if !self.is_in_charge() || operation.turn.is_none() && !self.all_answer(roster) => return,
            Some(_) if !is_late(operation, now_ms) => return,
            _ => self.update(|roster| roster.next_turn(number, me, now_ms)).await,
        };
        if let Err(error) = stepped {
            tracing::debug!(number, %error, "failed to advance the rolling restart; retrying");
        }
    }

    /// Stops this node for its turn. If it would not come back as ordered, it keeps running and pauses the operation.
    async fn take_turn(&self, number: u64, turn: Turn, order: &AdminRequest) -> Result<(), AdminRequestRefused> {
        let check = self.restart_check.acquire().clone();
        let next_version = match check {
            Some(check) => check.run().await,
            None => Ok(VERSION.to_owned()),
        };
        let (node, now_ms) = (self.service.config.server.node_id, self.clock.now_ms());
        if let Some(reason) = obstacle(order, next_version) {
            let declined = self.update_turn(turn, |roster| roster.decline_restart(number, node, &reason, now_ms));
            if declined.await? {
                tracing::warn!(
                    event = "restart_paused",
                    number,
                    reason,
                    "restart check failed; this node keeps running and the rolling restart is paused"
                );
            }
            return Ok(());
        }
        let left = self.update_turn(turn, |roster| roster.leave_for_restart(number, self.process, now_ms));
        if left.await? {
            self.restarts.begin();
        }
        Ok(())
    }

    /// Applies `change` if the turn is still `seen`, and returns whether it is.
    ///
    /// A node chooses its step from a cached roster. If that is stale, the step would apply to the turn of the next node.
    async fn update_turn(
        &self,
        seen: Turn,
        change: impl Fn(&mut Roster) -> Result<(), AdminRequestError> + Send + Sync,
    ) -> Result<bool, AdminRequestRefused> {
        self.update(|roster| {
            let current = roster.restart().and_then(|(_, operation)| operation.turn);
            if current != Some(seen) {
                return Ok(false);
            }
            change(roster).map(|()| true)
        })
        .await
    }

    /// Whether this node has everything that is committed now.
    async fn has_caught_up(&self) -> bool {
        let deadline = self.deadline();
        for group in self.service.groups.ids() {
            if self.service.leaders.barrier(group, deadline).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Whether this node reaches all others. A node only restarts then, for another may be needed.
    fn all_answer(&self, roster: &Roster) -> bool {
        let peers = self.service.peers.status();
        let connected = peers.iter().filter(|peer| peer.state == PeerState::Connected).count();
        connected + 1 >= roster.nodes.len()
    }
}

/// Why a node must not stop for this order, given the result of its [`RestartCheck`].
fn obstacle(order: &AdminRequest, next_version: Result<String, RestartCheckError>) -> Option<String> {
    match (order, next_version) {
        (_, Err(reason)) => Some(reason.to_string()),
        (
            AdminRequest::Restart {
                version: Some(wanted), ..
            },
            Ok(installed),
        ) if *wanted != installed => Some(format!("the installed binary has version {installed}, not {wanted}")),
        _ => None,
    }
}

/// Whether a node takes so long to come back that the operation should look into it.
fn is_late(operation: &Operation, now_ms: u64) -> bool {
    now_ms.saturating_sub(operation.changed_ms) > 60_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stops_only_if_it_would_come_back_as_ordered() {
        for (wanted, checked, expected) in [
            (None, Ok("2"), None),
            (Some("2"), Ok("2"), None),
            (Some("3"), Ok("2"), Some("the installed binary has version 2, not 3")),
            (None, Err("invalid"), Some("invalid")),
            (Some("2"), Err("invalid"), Some("invalid")),
        ] {
            let order = AdminRequest::Restart {
                nodes: Vec::new(),
                version: wanted.map(str::to_owned),
            };
            let found = obstacle(&order, checked.map(str::to_owned).map_err(RestartCheckError::from));
            assert_eq!(found.as_deref(), expected, "{wanted:?} {checked:?}");
        }
    }
}
