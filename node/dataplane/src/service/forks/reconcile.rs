//! Reconciliation of forks: leaders finish what crashed or failed attempts to fork, and expired forks, left over in their groups.
//!
//! Three things may be left over: an intent that no request works on any more; a release that is due; and a reference that was never
//! confirmed, whose token must be looked up in the fork's group. Each is left alone at first, because a request may still work on it.
//! This node alone measures that time, from when it first saw the item: a wrong clock or a new leader can only delay it.

use std::{sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{ForkOp, ForkOutcome, PendingRelease, StreamName, Token, group_of};
use node_raftstore::replication::{GroupView, Leader, UnconfirmedReference};
use serde::{Deserialize, Serialize};

use super::{Forks, error::CleanupError, narrow::NeedsOf};
use crate::service::{
    error::{ReadError, ReadFailure},
    leftovers::Leftovers,
    view::{Handler, Query},
};

pub(in crate::service) const QUERIES: &[Handler] = &[Handler::of::<StateOf>(), Handler::of::<NeedsOf>()];

/// The pause between two rounds.
const EVERY: Duration = Duration::from_secs(1);

/// How old an item must be before it counts as left over.
const AGE_MIN: Duration = Duration::from_millis(1_500);

/// How long one item is worked on.
const EFFORT: Duration = Duration::from_secs(5);

/// The most pages of items that are read of one group in a round.
const PAGES: usize = 16;

/// After how many failures the rest of a group waits for the next round.
const FAILURES: usize = 4;

/// An item that may be left over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    /// The group's open intent with this token.
    Open(GroupId, u64),
    /// The group's due release with this token.
    Release(GroupId, u64),
    /// The group's reference to this incarnation with this token.
    UnconfirmedReference(GroupId, u64, Token),
}

/// The state of the fork that a token belongs to.
#[derive(Serialize, Deserialize)]
enum TokenState {
    /// A request may still be making the fork.
    Open,
    /// The fork exists.
    Exists,
    /// It will never exist, or was deleted.
    Gone,
}

/// Finishes what forks left over in the groups that this node leads, until it is dropped.
pub(crate) async fn reconcile(forks: Arc<Forks>) {
    let groups = &forks.reader.leaders.groups;
    let mut leftovers = Leftovers::default();
    loop {
        rt::sleep(EVERY).await;
        leftovers.next_round();
        for group in groups.ids() {
            if groups.leader(group) == Leader::ThisNode
                && let Err(because) = forks.reconcile_group(group, &mut leftovers).await
            {
                tracing::debug!(group = group.0, %because, "fork reconciliation incomplete; will retry");
            }
        }
    }
}

impl Forks {
    async fn reconcile_group(&self, group: GroupId, leftovers: &mut Leftovers<Item>) -> Result<(), CleanupError> {
        let view = self.reader.views.of(group);
        let (mut after, mut failed) = ((0, None), Vec::new());
        for _ in 0..PAGES {
            // A former leader may have released its replica.
            let Some(page) = view.locally(|replica| replica.unfinished_forks(after)) else {
                break;
            };
            let (intents, unconfirmed_references) = page?;
            if (intents.is_empty() && unconfirmed_references.is_empty()) || failed.len() >= FAILURES {
                break;
            }
            for pending_release in intents {
                after.0 = pending_release.token;
                if pending_release.intent.release_pending {
                    if leftovers.age(Item::Release(group, pending_release.token)) >= AGE_MIN {
                        failed.extend(self.release(pending_release, Instant::now() + EFFORT).await.err());
                    }
                } else if leftovers.age(Item::Open(group, pending_release.token))
                    >= self.reader.leaders.config.http.request_deadline + AGE_MIN
                {
                    failed.extend(self.abandon(pending_release).await.err());
                }
            }
            for item in unconfirmed_references {
                after.1 = Some((item.incarnation, item.token));
                if leftovers.age(Item::UnconfirmedReference(group, item.incarnation, item.token)) >= AGE_MIN {
                    failed.extend(self.resolve(item).await.err());
                }
            }
        }
        failed.pop().map_or(Ok(()), Err)
    }

    /// Gives up an attempt that no request works on any more.
    async fn abandon(&self, pending_release: PendingRelease) -> Result<(), CleanupError> {
        let deadline = Instant::now() + EFFORT;
        let abort = ForkOp::Abort {
            token: pending_release.token,
        };
        match self.done(&pending_release.intent.fork, abort, deadline).await? {
            ForkOutcome::Aborted {
                pending_release: Some(pending_release),
            } => {
                tracing::info!(event = "fork_abandoned", fork = %pending_release.intent.fork, "aborted abandoned fork");
                self.release(*pending_release, deadline).await
            }
            _ => Ok(()),
        }
    }

    /// Confirms a reference whose fork exists, and releases one whose fork doesn't.
    async fn resolve(&self, item: UnconfirmedReference) -> Result<(), CleanupError> {
        let UnconfirmedReference {
            token,
            incarnation,
            reference,
        } = item;
        let deadline = Instant::now() + EFFORT;
        let source = &reference.source;
        match self.state_of(token, &reference.fork, deadline).await? {
            TokenState::Open => Ok(()),
            TokenState::Exists => {
                let confirm = ForkOp::Confirm {
                    token,
                    incarnation,
                    reference_index: reference.reference_index,
                };
                self.done(source, confirm, deadline).await.map(drop)
            }
            TokenState::Gone => {
                tracing::info!(event = "fork_reference_released", %source, fork = %reference.fork, "releasing the reference of a failed fork");
                match self
                    .done(source, ForkOp::Release { token, incarnation }, deadline)
                    .await?
                {
                    ForkOutcome::Released {
                        pending_release: Some(pending_release),
                    } => self.release(*pending_release, deadline).await,
                    _ => Ok(()),
                }
            }
        }
    }

    /// The present state of a token.
    async fn state_of(&self, token: Token, fork: &StreamName, deadline: Instant) -> Result<TokenState, CleanupError> {
        check_group(token, fork, self.reader.leaders.groups.count())?;
        self.reader.leaders.barrier(token.group, deadline).await?;
        let query = StateOf {
            token: token.index,
            fork: fork.clone(),
        };
        let view = self.reader.views.of(token.group).until(deadline);
        Ok(view.query(query).await.map_err(ReadError::from)?)
    }
}

/// In any other group than that of its fork, a token would count as gone, and the reference of a live fork would be released.
fn check_group(Token { group, .. }: Token, fork: &StreamName, groups: u32) -> Result<(), CleanupError> {
    if group != group_of(fork, groups) {
        let fork = fork.clone();
        return Err(CleanupError::WrongGroup { fork, group });
    }
    Ok(())
}

/// The state of a token, in the group of its fork.
#[derive(Clone, Serialize, Deserialize)]
struct StateOf {
    token: u64,
    fork: StreamName,
}

impl Query for StateOf {
    const NAME: &'static str = "fork-state";
    type Output = TokenState;

    fn run(&self, replica: &GroupView) -> Result<TokenState, ReadFailure> {
        // The intent first: once it isn't open any more, the fork exists, or never will.
        let intent = replica.intent(self.token)?;
        if intent.is_some_and(|intent| !intent.release_pending) {
            return Ok(TokenState::Open);
        }
        Ok(match replica.row(&self.fork)? {
            Some(row) if row.is_based_on(self.token) => TokenState::Exists,
            _ => TokenState::Gone,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_looked_up_only_in_the_group_of_its_fork() {
        let fork = StreamName::from_parts("b", "fork");
        let valid = GroupId::all(5).filter(|&group| check_group(Token { group, index: 1 }, &fork, 4).is_ok());
        assert_eq!(valid.collect::<Vec<_>>(), [group_of(&fork, 4)]);
    }
}
