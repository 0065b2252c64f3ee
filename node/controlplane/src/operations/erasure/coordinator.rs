//! The coordinator of erasures: the leader of the record's group. Its successor resumes at the recorded phase.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::admin_api::{Erasure, ErasurePhase};
use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant, Mutex};
use node_dataplane::service::Service;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{StreamName, group_of};
use node_raftstore::replication::{Duty, DutyRecorder, ErasureWait, Leader};

use super::record::{ErasureError, Record};
use super::steps::{Confirmation, Step, is_per_group, next_phase};
use super::worker::{StepState, Worker};
use crate::operations::{store::RosterStore, unreachable::unreachable_reason};

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often changed reasons for waiting are recorded, and how many of them.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const REASONS_MAX: usize = 8;

/// The pause after an erasure, in which clients read its report.
const REPORT_LIFETIME_MIN: Duration = Duration::from_secs(2);

/// How long a phase may take however short `erasure.every` is: it waits for a backup and for grace periods.
const PHASE_SLACK: Duration = Duration::from_secs(15);

/// Names the check [`misses_deadline`] in the record of the duty.
const DEADLINE_CHECK: &str = "deadline";

/// Whether a phase alone has used up `erasure.every`, and is stalled. That setting is a deadline, and may be much
/// shorter than the period of the duty.
fn misses_deadline(every: Duration, lasted: Duration, stalled: Duration) -> bool {
    !every.is_zero() && lasted > every + PHASE_SLACK && stalled > every
}

/// Who performs a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Assignee {
    LeaderOf(GroupId),
    Member(MemberId),
}

type Confirmations = BTreeMap<Assignee, Confirmation>;

/// The least work that each step of a phase has had left. A step that fails begins again, which is no progress.
#[derive(Default)]
struct Progress {
    phase: Option<(u64, ErasurePhase)>,
    least: BTreeMap<(Assignee, String), usize>,
}

impl Progress {
    /// Whether a step has come further than ever before.
    fn advances(&mut self, phase: (u64, ErasurePhase), assignee: Assignee, state: &StepState) -> bool {
        if self.phase.replace(phase) != Some(phase) {
            self.least.clear();
        }
        let left = match state {
            Ok(_) => Some(("", 0)),
            Err(reason) => ErasureWait::work_left(reason),
        };
        left.is_some_and(|(kind, left)| {
            let least = self.least.entry((assignee, kind.to_owned())).or_insert(usize::MAX);
            let is_less = left < *least;
            *least = left.min(*least);
            is_less
        })
    }
}

/// The erasures of a cluster, as one node takes part in them.
pub struct Erasures {
    service: Arc<Service>,
    worker: Arc<Worker>,
    duty: DutyRecorder,
    progress: Mutex<Progress>,
}

impl Erasures {
    pub(crate) fn new(service: Arc<Service>) -> Self {
        let worker = Arc::new(Worker::new(service.clone()));
        let duty = service.groups.duties().of_node(Duty::Erasure);
        Self {
            service,
            worker,
            duty,
            progress: Mutex::default(),
        }
    }

    /// The latest erasure.
    pub async fn status(&self) -> Result<Erasure, ErasureError> {
        Ok(Record::read(&self.service).await?.erasure)
    }

    /// Requests an erasure. It follows the running one, which may have missed the caller's deletions.
    pub async fn request(&self) -> Result<Erasure, ErasureError> {
        let request = |record: &mut Record| record.erasure.requested = record.erasure.number + 1;
        Ok(Record::update(&self.service, request).await?.erasure)
    }

    /// Handles [`Message::Erase`].
    pub fn answer(&self, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
        let state = serde_json::from_slice(payload).and_then(|step| serde_json::to_vec(&self.worker.poll(step)));
        Ok(vec![state.map_err(|error| NotExecuted(error.to_string()))?.into()])
    }

    /// Coordinates erasures whenever this node leads the record's group.
    pub(crate) async fn run(&self) {
        let mut cached = None;
        loop {
            self.service.groups.ticks().wait(IDLE_INTERVAL).await;
            if !self.is_coordinator() {
                continue;
            }
            match self.has_work(&mut cached).await {
                Ok(false) => self.duty.idle(),
                Ok(true) => {
                    if let Err(error) = self.coordinate().await {
                        tracing::debug!(%error, "erasure interrupted; retrying");
                        self.duty.blocked(error);
                    }
                    rt::sleep(REPORT_LIFETIME_MIN).await;
                }
                Err(error) => self.duty.blocked(error),
            }
        }
    }

    fn group(&self) -> GroupId {
        group_of(&StreamName::erasure(), self.service.groups.count())
    }

    fn is_coordinator(&self) -> bool {
        self.service.groups.leader(self.group()) == Leader::ThisNode
    }

    fn is_due(&self, record: &Record) -> bool {
        let groups = &self.service.groups;
        record.is_due(
            groups.wall_clock_ms(),
            self.service.config.erasure.every,
            groups.restores(),
        )
    }

    /// `cached` is the record with the tail of its stream, so that an idle cluster sends no requests.
    async fn has_work(&self, cached: &mut Option<(u64, Record)>) -> Result<bool, ErasureError> {
        let Ok(Some(row)) = self.service.groups.view(self.group()).row(&StreamName::erasure()) else {
            return Ok(self.is_due(&Record::default()));
        };
        let record = match cached.take().filter(|(tail, _)| *tail == row.tail.0) {
            Some((_, record)) => record,
            None => Record::read(&self.service).await?,
        };
        let has_work = record.erasure.phase.is_some() || self.is_due(&record);
        *cached = Some((row.tail.0, record));
        Ok(has_work)
    }

    /// Begins or resumes an erasure, and runs it until it completes or another node takes over.
    async fn coordinate(&self) -> Result<(), ErasureError> {
        let groups = &self.service.groups;
        let Some(term) = groups.leading_term(self.group()) else {
            return Ok(());
        };
        let begin_if_due = |record: &mut Record| {
            if self.is_due(record) {
                record.begin(groups.wall_clock_ms(), groups.restores());
            }
        };
        let mut record = Record::update(&self.service, begin_if_due).await?;
        while let Some(phase) = record.erasure.phase {
            let confirmations = self.run_phase(&record, phase, term).await;
            self.duty.set_defect(DEADLINE_CHECK, None);
            let Some(confirmations) = confirmations? else {
                break;
            };
            debug_assert!(
                !is_per_group(phase)
                    || groups
                        .ids()
                        .all(|group| confirmations.contains_key(&Assignee::LeaderOf(group))),
                "the phase {phase:?} ends before every group has confirmed it"
            );
            // Members would silently skip the groups without one.
            debug_assert!(
                phase == ErasurePhase::Deletions || record.cuts.len() == groups.count() as usize,
                "the phase {phase:?} ran without a cut for each group"
            );
            record = self
                .update(&record, |record| complete_phase(record, &confirmations))
                .await?;
            self.duty.succeeded();
            if record.erasure.phase.is_none() {
                tracing::info!(
                    event = "erasure_done",
                    number = record.erasure.number,
                    "erasure completed"
                );
            }
        }
        Ok(())
    }

    /// Changes the record, unless another coordinator has left the phase of `seen`.
    async fn update(&self, seen: &Record, change: impl Fn(&mut Record)) -> Result<Record, ErasureError> {
        let change = |record: &mut Record| {
            if (record.erasure.number, record.erasure.phase) == (seen.erasure.number, seen.erasure.phase) {
                change(record);
            }
        };
        Record::update(&self.service, change).await
    }

    /// Polls all assignees until they have confirmed. Returns `None` if this node no longer leads in `term`.
    async fn run_phase(
        &self,
        record: &Record,
        phase: ErasurePhase,
        term: u64,
    ) -> Result<Option<Confirmations>, ErasureError> {
        let (mut confirmations, began) = (Confirmations::new(), Instant::now());
        let (mut reported, mut reported_at, mut has_warned) = (record.erasure.waiting.clone(), began, false);
        let (every, mut progressed_at) = (self.service.config.erasure.every, began);
        // This node may lose and regain the leadership during one poll. Another coordinator may then have left the phase,
        // whose steps the workers would reject indefinitely.
        while self.service.groups.leading_term(self.group()) == Some(term) {
            // Each time, because a lost node may have been replaced or removed.
            let Some(mut pending) = self.assignees(phase).await else {
                self.duty.blocked("cannot read the members of the cluster");
                break;
            };
            pending.retain(|assignee| !confirmations.contains_key(assignee));
            if pending.is_empty() {
                return Ok(Some(confirmations));
            }
            let states = join_all(pending.iter().map(|assignee| self.poll(*assignee, record, phase))).await;
            let mut waiting = Vec::new();
            for (assignee, state) in pending.into_iter().zip(states) {
                if self
                    .progress
                    .acquire()
                    .advances((record.erasure.number, phase), assignee, &state)
                {
                    self.duty.progressed();
                    progressed_at = Instant::now();
                }
                match (state, assignee) {
                    (Ok(confirmation), _) => drop(confirmations.insert(assignee, confirmation)),
                    (Err(reason), Assignee::LeaderOf(group)) => waiting.push(format!("group {group}: {reason}")),
                    (Err(reason), Assignee::Member(id)) => waiting.push(format!("node {}: {reason}", id.node())),
                }
            }
            if waiting.is_empty() {
                continue;
            }
            self.duty.pending(waiting.len() as u64);
            waiting.truncate(REASONS_MAX);
            self.duty.blocked(waiting.join("; "));
            let is_late = misses_deadline(every, began.elapsed(), progressed_at.elapsed());
            let defect = is_late.then(|| "it has made no progress for longer than `erasure.every`".to_owned());
            self.duty.set_defect(DEADLINE_CHECK, defect);
            if !has_warned && record.is_older(self.service.groups.wall_clock_ms(), every) {
                has_warned = true;
                tracing::warn!(
                    event = "erasure_overdue",
                    ?phase,
                    ?waiting,
                    "erasure takes longer than `erasure.every`"
                );
            }
            if waiting != reported && reported_at.elapsed() >= REPORT_INTERVAL {
                self.update(record, |record| record.erasure.waiting.clone_from(&waiting))
                    .await?;
                (reported, reported_at) = (waiting, Instant::now());
            }
            rt::sleep((began.elapsed() / 8).clamp(POLL_INTERVAL_MIN, IDLE_INTERVAL)).await;
        }
        Ok(None)
    }

    async fn assignees(&self, phase: ErasurePhase) -> Option<Vec<Assignee>> {
        if is_per_group(phase) {
            return Some(self.service.groups.ids().map(Assignee::LeaderOf).collect());
        }
        let store = RosterStore::new(self.service.clone());
        let roster = store.read(false, Instant::now() + RESPONSE_TIMEOUT).await.ok()?;
        Some(
            roster
                .nodes
                .values()
                .map(|node| Assignee::Member(node.member))
                .collect(),
        )
    }

    /// Starts a step unless it has been started, and returns its state.
    async fn poll(&self, assignee: Assignee, record: &Record, phase: ErasurePhase) -> StepState {
        let own_id = self.service.membership.member_id();
        let (member, group) = match assignee {
            Assignee::Member(member) => (member, None),
            Assignee::LeaderOf(group) => match self.service.groups.leader(group) {
                Leader::ThisNode => (own_id, Some(group)),
                Leader::Other { node } => (node, Some(group)),
                Leader::Unknown => return Err("no leader".into()),
            },
        };
        let step = Step {
            number: record.erasure.number,
            phase,
            group,
            cuts: record.cuts.clone(),
        };
        if member == own_id {
            return self.worker.poll(step);
        }
        let payload = vec![serde_json::to_vec(&step).map_err(|error| error.to_string())?.into()];
        let request = self
            .service
            .peers
            .request(member, Message::Erase, GroupId(0), payload, RESPONSE_TIMEOUT);
        let unreachable = |error| format!("unreachable: {}", unreachable_reason(&self.service, member, error));
        let response = request.await.map_err(unreachable)?;
        serde_json::from_slice(&response).map_err(|error| format!("malformed response: {error}"))?
    }
}

fn complete_phase(record: &mut Record, confirmations: &Confirmations) {
    let cuts = confirmations.values().map(|confirmation| confirmation.cut);
    if let Some(cuts) = cuts.collect() {
        record.cuts = cuts;
    }
    let erasure = &mut record.erasure;
    erasure.phase = erasure.phase.and_then(next_phase);
    erasure.waiting.clear();
    for (assignee, confirmation) in confirmations {
        erasure.remains.merge(confirmation.remains.clone());
        if let (Assignee::Member(member), None) = (assignee, erasure.phase) {
            erasure.confirmed.insert(member.node());
        }
    }
    if erasure.phase.is_none() {
        debug_assert!(
            !erasure.confirmed.is_empty(),
            "an erasure completes, but no node has confirmed its disk"
        );
        erasure.erased_before_ms = Some(erasure.began_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_and_stalled_phase_of_a_periodic_erasure_misses_the_deadline() {
        // `erasure.every`, and for how many seconds the phase has lasted and been stalled.
        for (seconds, expected) in [
            ([4, 20, 5], true),
            ([4, 19, 19], false),
            ([4, 500, 4], false),
            ([0, 500, 500], false),
        ] {
            let [every, lasted, stalled] = seconds.map(Duration::from_secs);
            assert_eq!(misses_deadline(every, lasted, stalled), expected, "{seconds:?}");
        }
    }

    #[test]
    fn only_work_that_no_earlier_attempt_has_done_is_progress() {
        let (mut progress, assignee) = (Progress::default(), Assignee::LeaderOf(GroupId(0)));
        let left = |count| Err(ErasureWait::Objects(count).to_string());
        let table = [
            // The number of the erasure, the state of the step; whether it is progress.
            (1, left(5), true),
            (1, left(5), false),
            (1, Err("access denied".to_owned()), false),
            (1, left(6), false),
            (1, left(5), false),
            (1, left(4), true),
            (1, Ok(Confirmation::default()), true),
            (1, Ok(Confirmation::default()), false),
            (2, left(9), true),
        ];
        for (number, state, expected) in table {
            let phase = (number, ErasurePhase::Objects);
            assert_eq!(progress.advances(phase, assignee, &state), expected, "{state:?}");
        }
    }
}
