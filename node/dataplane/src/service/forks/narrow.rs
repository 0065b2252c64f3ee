//! Narrowing: a deleted or trimmed source learns which bytes its forks still need, and frees the others.
//!
//! The request that creates a fork narrows its reference to the fork offset. This module covers the rest: forks from
//! before log format 12, requests that crashed, and forks that need less since they were trimmed, or deleted while
//! they have forks themselves. The leader of the source's group polls for that, so no group has to remember a message.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{ForkOp, Narrow, RangeSet, Reference, StreamName, Token};
use node_raftstore::replication::{ForkNeeds, GroupView, Leader, ReferenceId, RetainingReference};
use serde::{Deserialize, Serialize};

use super::{Forks, error::CleanupError};
use crate::service::{
    error::{ReadError, ReadFailure},
    view::Query,
};

/// The pauses between two passes over all references, and between two pages of them.
const EVERY: Duration = Duration::from_secs(10);
const PAGE_PAUSE: Duration = Duration::from_millis(250);

/// How long one request may take.
const EFFORT: Duration = Duration::from_secs(5);

/// How many generations of forks a periodic pass follows. Below them it relies on the references as they are, which
/// their own groups narrow. Otherwise each pass over a chain of deleted forks would cost the square of its length.
const PERIODIC_DEPTH: u32 = 4;

/// What the forks have answered during one page. The references of a chain all lead to the same descendants.
type Answers = BTreeMap<Token, Arc<ForkNeeds>>;

/// Narrows the references in the groups that this node leads, until it is dropped.
pub(crate) async fn narrow_periodically(forks: Arc<Forks>) {
    let groups = &forks.reader.leaders.groups;
    loop {
        rt::sleep(EVERY).await;
        for group in groups.ids() {
            let mut after = None;
            while groups.leader(group) == Leader::ThisNode {
                match forks.narrow_page(group, after, false).await {
                    Ok(None) => break,
                    Ok(next) => after = next,
                    Err(because) => {
                        tracing::debug!(group = group.0, %because, "failed to narrow fork references; will retry");
                        break;
                    }
                }
                rt::sleep(PAGE_PAUSE).await;
            }
        }
    }
}

impl Forks {
    /// Narrows all references in a group that this node leads to what their forks need now.
    ///
    /// # Errors
    /// If the group of a fork is unavailable. It may be repeated.
    pub async fn narrow_all(&self, group: GroupId) -> Result<(), CleanupError> {
        let mut after = None;
        loop {
            after = self.narrow_page(group, after, true).await?;
            if after.is_none() {
                return Ok(());
            }
            rt::yield_now().await;
        }
    }

    /// Returns where to continue. Unless `is_current` is set, it may miss the latest or most distant trims and
    /// deletions of forks.
    async fn narrow_page(
        &self,
        group: GroupId,
        after: Option<ReferenceId>,
        is_current: bool,
    ) -> Result<Option<ReferenceId>, CleanupError> {
        // A former leader may have released its replica.
        let view = self.reader.views.of(group);
        let Some(page) = view.locally(|replica| replica.retaining_references(after)) else {
            return Ok(None);
        };
        let (references, next) = page?;
        let leaders = &self.reader.leaders;
        if is_current && !references.is_empty() {
            for group in leaders.groups.ids() {
                leaders.barrier(group, Instant::now() + EFFORT).await?;
            }
        }
        let (mut cleaned, mut answers) = (None, Answers::new());
        let depth_max = if is_current { u32::MAX } else { PERIODIC_DEPTH };
        for RetainingReference {
            token,
            reference,
            source,
        } in references
        {
            let needed = loop {
                match self.needed(token, &reference, depth_max, &mut answers).await? {
                    // Its release is on the way up the chain. An erasure waits for it, to remove the names as well.
                    None if is_current => {
                        answers.clear();
                        rt::sleep(PAGE_PAUSE).await;
                    }
                    needed => break reference.narrowed(&needed.unwrap_or_default()),
                }
            };
            // One command removes the producers, whichever reference it names.
            let has_producers =
                source.is_tombstone_with_producers() && cleaned.replace(source.incarnation) != Some(source.incarnation);
            if needed != reference.kept() || has_producers {
                let narrow = ForkOp::Narrow(Box::new(Narrow {
                    token,
                    incarnation: source.incarnation,
                    reference_index: reference.reference_index,
                    needed,
                }));
                self.done(&reference.source, narrow, Instant::now() + EFFORT).await?;
            }
            rt::yield_now().await;
        }
        Ok(next)
    }

    /// Those bytes of a reference that its fork or a descendant can read; `None` if all of them are deleted. It follows
    /// the chain, so that the result does not depend on which groups have narrowed their references already.
    async fn needed(
        &self,
        token: Token,
        reference: &Reference,
        depth_max: u32,
        answers: &mut Answers,
    ) -> Result<Option<RangeSet>, CleanupError> {
        let (mut needed, mut has_reader) = (RangeSet::default(), false);
        let mut pending = vec![(token, reference.fork.clone(), reference.kept(), 0)];
        while let Some((token, fork, ranges, depth)) = pending.pop() {
            let undecided = ranges.intersection(&needed.complement());
            if undecided.is_empty() && has_reader {
                continue;
            }
            let needs = match depth < depth_max {
                true => self.needs_of(token, fork, answers).await?,
                false => None,
            };
            // A fork that is too deep, is being created, or that the replica lacks so far, may need everything.
            let Some(needs) = needs else {
                (needed, has_reader) = (needed.union(&undecided), true);
                continue;
            };
            has_reader |= !needs.is_deleted;
            needed = needed.union(&undecided.intersection(&needs.own));
            for (token, fork, ranges) in &needs.forks {
                pending.push((*token, fork.clone(), undecided.intersection(ranges), depth + 1));
            }
        }
        Ok(has_reader.then_some(needed))
    }

    async fn needs_of(
        &self,
        token: Token,
        fork: StreamName,
        answers: &mut Answers,
    ) -> Result<Option<Arc<ForkNeeds>>, CleanupError> {
        if let Some(needs) = answers.get(&token) {
            return Ok(Some(needs.clone()));
        }
        let view = self.reader.views.of(token.group).until(Instant::now() + EFFORT);
        let query = NeedsOf {
            token: token.index,
            fork,
        };
        let needs = view.query(query).await.map_err(ReadError::from)?.map(Arc::new);
        answers.extend(needs.clone().map(|needs| (token, needs)));
        Ok(needs)
    }
}

/// What a fork needs of its source, in the group of the fork.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NeedsOf {
    token: u64,
    fork: StreamName,
}

impl Query for NeedsOf {
    const NAME: &'static str = "fork-needs";
    const SCANS: bool = true;
    type Output = Option<ForkNeeds>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.fork_needs(&self.fork, self.token)?)
    }
}
