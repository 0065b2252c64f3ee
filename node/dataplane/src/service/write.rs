//! Writes: carries a command to the leader of its group, here or on another node, and returns its outcome.
//!
//! | file | contents |
//! |---|---|
//! | `attempt` | how one attempt can fail |
//! | `forward` | the protocol between a follower and the leader |
//! | `retry` | the retry policy, a pure state machine |

mod attempt;
mod forward;
mod retry;

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::TryFutureExt;
use net::entropy::Entropy;
use net::rt::{self, Instant};
use node_membership::cluster::ClusterMembership;
use node_membership::peer::NotExecuted;
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{Command, EvictProducer, Op, Outcome, Refusal, RequestId, group_of};
use node_policy::config::WriteRouting;
use node_raftstore::replication::{Leader, ProposeError};

use super::claim_order::{ClaimOrder, Verdict};
use super::{early_appends::EarlyAppends, error::WriteError, leaders::Leaders, upload_ahead::Uploads};
use attempt::AttemptError;
use retry::{Decision, RetryPolicy};

/// Subtracted from the deadline of a forwarded command, so that its response arrives in time.
const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// The pause before an idempotent command of unknown outcome is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// Carries commands to the leaders of their groups.
pub struct Writer {
    leaders: Arc<Leaders>,
    membership: ClusterMembership,
    early: EarlyAppends,
    claims: ClaimOrder,
    uploads: Option<Uploads>,
    entropy: Arc<dyn Entropy>,
}

impl Writer {
    pub(super) fn new(
        leaders: Arc<Leaders>,
        membership: ClusterMembership,
        uploads: Option<Uploads>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        Self {
            early: EarlyAppends::new(leaders.config.http.max_inflight),
            claims: ClaimOrder::new(leaders.groups.count()),
            leaders,
            membership,
            uploads,
            entropy,
        }
    }

    /// How many appends wait for their predecessor.
    pub(super) fn early_appends(&self) -> u64 {
        self.early.count()
    }

    /// Lets a create or a close be retried after an unknown outcome. A deletion is never
    /// retried: its id makes the group record it, even for a fork or a stream from an earlier log format.
    pub(super) fn assign_request_id(&self, group: GroupId, command: &mut Command) {
        command.options.lifecycle.request = Some(RequestId {
            nonce: NonZeroU64::MIN | u64::from_le_bytes(self.entropy.bytes()),
            first_index: self.leaders.groups.committed_lower_bound(group),
        });
    }

    /// Carries a command to the leader of its stream's group.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn write(&self, mut command: Command, deadline: Instant) -> Result<Outcome, WriteError> {
        self.write_routed(&mut command, WriteRouting::Forward, deadline).await
    }

    /// The same for a client's command, which may be redirected to the leader instead. A retry may change the command.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub fn write_routed(
        &self,
        command: &mut Command,
        routing: WriteRouting,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, WriteError>> {
        let group = group_of(&command.stream, self.leaders.groups.count());
        self.carry(group, command, routing, deadline)
    }

    /// Writes the first append of a producer. If the stream remembers as many producers as it may, the one that was idle longest is
    /// evicted first, provided that it was idle for long enough.
    pub(super) async fn write_of_new_producer(
        &self,
        command: &Command,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        loop {
            let outcome = self.write_routed(&mut command.clone(), routing, deadline).await?;
            let is_full = outcome == Outcome::Refused(Refusal::TooManyProducers);
            if !is_full || Instant::now() >= deadline {
                return Ok(outcome);
            }
            // An eviction is final, so one node with a short setting must not decide it.
            let idle = self.membership.longest_declared("http.producer_idle");
            let evict = Op::EvictProducer(EvictProducer {
                idle_ms: u64::try_from(idle.as_millis()).unwrap_or(u64::MAX),
            });
            let evict = Command::new(command.stream.clone(), evict, Bytes::new());
            match self.write(evict, deadline).await {
                // There is room now, unless another new producer takes it first.
                Ok(Outcome::Alive { .. }) => {}
                // The append is certainly not stored, whatever the outcome of the eviction.
                Ok(_) | Err(_) => return Ok(outcome),
            }
        }
    }

    /// Carries a command to the leader of a group, which must be one where it [belongs](Command::belongs_to). The leader stamps
    /// `now_ms`.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn write_to(
        &self,
        group: GroupId,
        mut command: Command,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        self.carry(group, &mut command, routing, deadline).await
    }

    /// The command is borrowed from here on, because each `async fn` that took it would hold two copies in the future
    /// of every append.
    fn carry(
        &self,
        group: GroupId,
        command: &mut Command,
        routing: WriteRouting,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, WriteError>> {
        let explain = move |because| self.leaders.explain(group, because);
        self.retry(group, command, routing, deadline)
            .map_err(move |error| match error {
                WriteError::NoLeader { because } => WriteError::NoLeader {
                    because: explain(because),
                },
                WriteError::Unknown { because } => WriteError::Unknown {
                    because: explain(because),
                },
                error => error,
            })
    }

    /// Makes attempts until one ends the write.
    async fn retry(
        &self,
        group: GroupId,
        command: &mut Command,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        let leaders = &self.leaders;
        let mut policy = RetryPolicy::new(command, || leaders.groups.committed_lower_bound(group));
        let redirects = routing == WriteRouting::Redirect && command.is_client_command();
        let began = Instant::now();
        let (mut backoff, mut attempt_began) = (Leaders::backoff(deadline), began);
        loop {
            let leader = leaders.groups.leader(group);
            if let Leader::Other { node } = leader
                && redirects
                && !policy.may_be_stored()
            {
                return Err(self.redirect(node));
            }
            let attempt = self.attempt(leader, group, command, began, deadline).await;
            if let Err(AttemptError::NotStored(because) | AttemptError::Failed(WriteError::Unknown { because })) =
                &attempt
            {
                leaders.note_missed(group, leader, attempt_began, because);
            }
            if policy.skip_earlier_deletion(&attempt, command) {
                continue;
            }
            let because = match policy.decide(attempt, Instant::now()) {
                Decision::Finish(result) => return result,
                Decision::Retry { because } => because,
            };
            policy.prepare_retry(command);
            debug_assert!(
                !policy.may_be_stored()
                    || command.options.lifecycle.request.is_some()
                    || matches!(&command.op, Op::Append(append) if append.producer.is_some() && append.if_match.is_some()),
                "a command that may be stored is retried without deduplication"
            );
            backoff.pause_max = policy.pause_max().unwrap_or(backoff.pause_max);
            backoff.deadline = leaders.may_wait(group, began, deadline);
            if !backoff.wait().await {
                return Err(policy.timed_out(because));
            }
            attempt_began = Instant::now();
        }
    }

    fn redirect(&self, node: MemberId) -> WriteError {
        match self.leaders.peers.known().remove(&node) {
            Some(leader) => WriteError::Redirect { leader },
            None => WriteError::NoLeader {
                because: format!("the address of node {} is unknown", node.node()),
            },
        }
    }

    async fn attempt(
        &self,
        leader: Leader,
        group: GroupId,
        command: &Command,
        began: Instant,
        deadline: Instant,
    ) -> Result<Outcome, AttemptError> {
        if leader == Leader::Unknown {
            return Err(AttemptError::NotStored("no leader".into()));
        }
        let reachable = self.leaders.confirm_reachable(group, began, deadline).await;
        reachable.map_err(|error| AttemptError::NotStored(error.to_string()))?;
        match leader {
            Leader::Other { node } => forward::send(&self.leaders.peers, node, group, command, deadline).await,
            _ => self.propose(group, command, deadline).await,
        }
    }

    async fn propose(&self, group: GroupId, command: &Command, deadline: Instant) -> Result<Outcome, AttemptError> {
        let groups = &self.leaders.groups;
        let numbered = self.early.in_order(groups, group, command, deadline).await;
        let ahead = match &self.uploads {
            // Boxed to keep the future small.
            Some(uploads) if uploads.is_long(command) => {
                Box::pin(uploads.send_ahead(&self.leaders, group, command, deadline))
                    .await
                    .map(Box::new)
            }
            _ => None,
        };
        let command = ahead.as_ref().map_or(command, |ahead| &ahead.command);
        let first_index = cfg!(debug_assertions).then(|| groups.view(group).applied_lower_bound());
        let submitted = match self.leaders.check_space(group, command, deadline).await {
            Ok(()) if ClaimOrder::concerns(command) => {
                let verdict = Box::pin(self.claims.admit(groups, group, command, deadline)).await;
                let _lock = match verdict.map_err(AttemptError::NotStored)? {
                    Verdict::Propose(lock) => lock,
                    Verdict::Reject(outcome) => return Ok(outcome),
                };
                Box::pin(groups.submit(group, command, deadline)).await
            }
            // Boxed, because its future is large and ends at once, while this one lasts until the commit.
            Ok(()) => Box::pin(groups.submit(group, command, deadline)).await,
            Err(error) => Err(error),
        };
        let answer = match submitted {
            Ok(proposal) => {
                if let Some(numbered) = &numbered {
                    numbered.handed_over();
                }
                self.leaders
                    .while_reachable(group, Instant::now(), deadline, proposal.outcome())
                    .await
                    .unwrap_or_else(|rt::Elapsed| Err(ProposeError::deadline_passed()))
            }
            Err(error) => Err(error),
        };
        debug_assert!(
            answer.is_err() || !first_index.is_some_and(|index| groups.view(group).visibly_lacks(index)),
            "a write is acknowledged before it is applied"
        );
        if let Some(ahead) = ahead {
            ahead.answered(&answer);
        }
        if let Some(numbered) = numbered {
            numbered.answered(&answer);
        }
        match answer? {
            // The stream is not where the uploaded body was to go.
            Outcome::NOT_STORED => Err(AttemptError::NotStored(
                "the leader changed or the stream was recreated during the upload".into(),
            )),
            outcome => Ok(outcome),
        }
    }

    /// Handles a forwarded command: proposes it once, on this node only.
    pub async fn answer_forward(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        let leaders = &self.leaders;
        let command = forward::decode_request(leaders.config.raft.log_format_max(), payload)?;
        if !command.belongs_to(group, leaders.groups.count()) {
            return Err(NotExecuted(format!("the command does not belong to group {group}")));
        }
        let began = Instant::now();
        let deadline = began + leaders.config.http.request_deadline.saturating_sub(RESPONSE_MARGIN);
        let reachable = leaders.confirm_reachable(group, began, deadline).await;
        reachable.map_err(|error| NotExecuted(error.to_string()))?;
        let attempt = self.propose(group, &command, deadline).await;
        if let Err(AttemptError::Failed(WriteError::Unknown { because })) = &attempt {
            tracing::debug!(group = group.0, because, "outcome of forwarded write is unknown");
        }
        forward::encode_response(attempt)
    }

    /// Writes a command that may be applied twice without harm, again and again until its outcome is known. Says besides whether the
    /// outcome of an attempt was unknown: what is refused at last may have been done at first.
    pub(crate) async fn repeat(&self, command: Command, deadline: Instant) -> (Result<Outcome, WriteError>, bool) {
        let group = group_of(&command.stream, self.leaders.groups.count());
        self.repeat_in(group, command, deadline).await
    }

    /// The same for a command of a certain group.
    pub async fn repeat_in(
        &self,
        group: GroupId,
        command: Command,
        deadline: Instant,
    ) -> (Result<Outcome, WriteError>, bool) {
        let mut unknown = None;
        loop {
            match (
                self.write_to(group, command.clone(), WriteRouting::Forward, deadline)
                    .await,
                unknown,
            ) {
                (Err(error @ WriteError::Unknown { .. }), _) if Instant::now() + REPEAT_PAUSE < deadline => {
                    unknown = Some(error);
                    rt::sleep(REPEAT_PAUSE).await;
                }
                // That this attempt did nothing says nothing of the one before.
                (Err(_), Some(error)) => return (Err(error), true),
                (result, unknown) => return (result, unknown.is_some()),
            }
        }
    }
}
