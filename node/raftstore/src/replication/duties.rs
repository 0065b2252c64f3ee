//! Duties: the background work of a node, which is judged by its progress and not by its errors.
//!
//! A worker that hangs or has exited reports no error. So each duty has a clock that only its worker can restart, and a duty whose clock
//! exceeds its [period](Duty::period) is overdue. The clock runs only while the node is responsible for the duty, which
//! [`Duties::assign`] is told from outside. A worker need not report that it starts or stops leading.
//!
//! A worker takes a [`DutyRecorder`] from `groups.duties().of(duty, group)` or `of_node(duty)`, and calls in **every** round:
//!
//! | when | call | restarts the clock |
//! |---|---|---|
//! | it has checked, and no work is due (also: work waits by design, as for a grace period) | [`idle`](DutyRecorder::idle) | yes |
//! | it knows how much work is due | [`pending`](DutyRecorder::pending) | no |
//! | a part of the work is durably done, such as each file of a long round | [`progressed`](DutyRecorder::progressed) | yes |
//! | all work that was due is done | [`succeeded`](DutyRecorder::succeeded) | yes |
//! | an attempt has failed, or it waits for something | [`blocked`](DutyRecorder::blocked) | no |
//! | it has done a step of a long pass, which does not show that an earlier failure is over | [`working`](DutyRecorder::working) | unless it is blocked |
//! | it has found, or no longer finds, damage that time does not repair | [`set_defect`](DutyRecorder::set_defect) | no: overdue at once |
//!
//! Do not call `idle` while a failed attempt waits for its retry: that work is still due.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use net::rt::{Instant, Mutex};
use node_model::ids::GroupId;
use node_policy::config::Config;
use serde::{Deserialize, Serialize};

/// A period allows for so many rounds, so that one failed round is not reported.
const ROUNDS_PER_PERIOD: u32 = 3;

/// It also allows for one slow request, however short the rounds are.
const PERIOD_SLACK: Duration = Duration::from_secs(15);

/// The interval of work that has no setting for it, or whose single steps may take long.
const SLOW_INTERVAL: Duration = Duration::from_secs(100);

/// A kind of background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Duty {
    /// Backs up a group. Per group; the backlog is in log entries.
    Backup,
    /// Checks that the object store has what a group refers to. Per group; the backlog is in missing or damaged objects.
    Audit,
    /// Moves cold data to the object store. Per group; the backlog is in bytes.
    Tiering,
    /// Deletes unreferenced objects, and rewrites those that are mostly garbage. Per group; the backlog is in objects.
    Collection,
    /// Empties journal segments that are mostly dead. Per node; the backlog is in segments.
    Compaction,
    /// Merges the short chunks of idle streams. Per node; the backlog is in ranges of rows.
    Joining,
    /// Verifies the index and the journal. Per node; the backlog is in segments.
    Scrub,
    /// Coordinates erasures. Per node, on the leader of the group with their record; the backlog is in unfinished steps.
    Erasure,
}

impl Duty {
    pub const ALL: [Self; 8] = [
        Self::Backup,
        Self::Audit,
        Self::Tiering,
        Self::Collection,
        Self::Compaction,
        Self::Joining,
        Self::Scrub,
        Self::Erasure,
    ];

    /// Whether the leader of each group performs it for that group, in the object store.
    #[must_use]
    pub fn is_per_group(self) -> bool {
        matches!(self, Self::Backup | Self::Audit | Self::Tiering | Self::Collection)
    }

    /// The longest time without progress that is not reported.
    #[must_use]
    pub fn period(self, config: &Config) -> Duration {
        let interval = match self {
            Self::Backup => config.cold.record_every,
            Self::Tiering => config.cold.every,
            Self::Audit | Self::Collection => config.cold.sweep_every.max(config.cold.every),
            Self::Compaction => config.index.flush_interval.max(SLOW_INTERVAL),
            Self::Joining => config.journal.join_after.max(SLOW_INTERVAL),
            Self::Scrub => SLOW_INTERVAL,
            Self::Erasure if config.erasure.every.is_zero() => SLOW_INTERVAL,
            Self::Erasure => config.erasure.every.min(SLOW_INTERVAL),
        };
        interval * ROUNDS_PER_PERIOD + PERIOD_SLACK
    }
}

impl Display for Duty {
    /// The name in JSON, metrics and messages.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The record of one duty on a node, for one group if it is [per group](Duty::is_per_group).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DutyState {
    pub duty: Duty,
    pub group: Option<GroupId>,
    pub period: Duration,
    /// When work was last done. Finding nothing to do does not count.
    pub last_success: Option<Instant>,
    /// The time on its clock.
    pub stalled_for: Duration,
    pub backlog: u64,
    /// Why the last attempt made no progress, and for how long attempts have failed.
    pub blocker: Option<(String, Duration)>,
    pub defects: Vec<String>,
    /// Whether it must be reported: it is stalled, or has defects.
    pub is_overdue: bool,
    /// Whether its clock exceeds the period.
    pub is_stalled: bool,
    /// Whether its worker has restarted the clock since this node became responsible.
    pub is_confirmed: bool,
}

impl DutyState {
    /// Whether it has missed a round.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.stalled_for > self.period / ROUNDS_PER_PERIOD
    }
}

#[derive(Debug, Default)]
struct Record {
    /// Since when this node is responsible, and the period.
    assigned: Option<(Instant, Duration)>,
    restarted_at: Option<Instant>,
    last_success: Option<Instant>,
    backlog: u64,
    blocker: Option<(String, Instant)>,
    defects: BTreeMap<&'static str, String>,
}

type Key = (Duty, Option<GroupId>);

/// The records of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Duties {
    records: Arc<Mutex<BTreeMap<Key, Record>>>,
    /// The duties for which this node has ceased to be responsible, and when that was.
    former: Arc<Mutex<Vec<(Instant, DutyState)>>>,
}

impl Duties {
    /// The recorder of a duty that is [per group](Duty::is_per_group).
    #[must_use]
    pub fn of(&self, duty: Duty, group: GroupId) -> DutyRecorder {
        debug_assert!(duty.is_per_group(), "{duty} is not recorded per group");
        self.recorder((duty, Some(group)))
    }

    /// The recorder of any other duty.
    #[must_use]
    pub fn of_node(&self, duty: Duty) -> DutyRecorder {
        debug_assert!(!duty.is_per_group(), "{duty} is recorded per group");
        self.recorder((duty, None))
    }

    fn recorder(&self, key: Key) -> DutyRecorder {
        let duties = self.clone();
        DutyRecorder { duties, key }
    }

    /// Sets the duties that this node is responsible for, each with its period. Not for workers.
    pub fn assign(&self, now: Instant, periods: &BTreeMap<(Duty, Option<GroupId>), Duration>) {
        let key_of = |state: &DutyState| (state.duty, state.group);
        let mut ended = self.states(now);
        // A duty that was neither stalled nor attended to tells nothing about an earlier stall.
        ended.retain(|state| (state.is_stalled || state.is_confirmed) && !periods.contains_key(&key_of(state)));
        let mut former = self.former.acquire();
        // After two periods, the clock of the successor has run out too, however long its election took.
        former
            .retain(|(at, state)| now < *at + state.period * 2 && !ended.iter().any(|it| key_of(it) == key_of(state)));
        former.extend(ended.into_iter().map(|state| (now, state)));
        drop(former);
        let mut records = self.records.acquire();
        // What a former leader knew is out of date when it leads again.
        records.retain(|key, _| periods.contains_key(key));
        for (key, period) in periods {
            records.entry(*key).or_default().assigned.get_or_insert((now, *period));
        }
    }

    /// The duties that this node has given up recently; overdue if they were stalled then. A new leader starts a new
    /// clock, which would hide a stall. Those that were on time show that the stall of an earlier leader is over.
    #[must_use]
    pub fn former(&self, now: Instant) -> Vec<DutyState> {
        let former = self.former.acquire();
        let states = former.iter().map(|(at, state)| DutyState {
            is_overdue: state.is_stalled,
            stalled_for: state.stalled_for + now.saturating_duration_since(*at),
            ..state.clone()
        });
        states.collect()
    }

    /// The duties that this node is responsible for.
    #[must_use]
    pub fn states(&self, now: Instant) -> Vec<DutyState> {
        let records = self.records.acquire();
        let age = |at: Instant| now.saturating_duration_since(at);
        // For each duty: how many groups take turns, and the last success in any of them.
        let mut workers: BTreeMap<Duty, (u32, Option<Instant>)> = BTreeMap::new();
        for ((duty, _), record) in records.iter() {
            let (groups, last_success) = workers.entry(*duty).or_default();
            (*groups, *last_success) = (*groups + 1, record.last_success.max(*last_success));
        }
        let states = records.iter().filter_map(|(&(duty, group), record)| {
            let (since, period) = record.assigned?;
            let stalled_for = age(record.restarted_at.map_or(since, |at| at.max(since)));
            // A group may wait for its turn while the worker makes progress in others, but not for ever.
            let (groups, last_success) = workers[&duty];
            let is_queued = record.blocker.is_none() && last_success.is_some_and(|at| age(at) <= period);
            let allowed = if is_queued { period * groups } else { period };
            Some(DutyState {
                duty,
                group,
                period,
                last_success: record.last_success,
                stalled_for,
                backlog: record.backlog,
                blocker: record.blocker.clone().map(|(cause, since)| (cause, age(since))),
                defects: record.defects.values().cloned().collect(),
                is_overdue: stalled_for > allowed || !record.defects.is_empty(),
                is_stalled: stalled_for > allowed,
                is_confirmed: record.restarted_at.is_some(),
            })
        });
        states.collect()
    }
}

/// What a worker reports to. Each call takes one short lock, and none logs.
#[derive(Clone)]
pub struct DutyRecorder {
    duties: Duties,
    key: Key,
}

impl DutyRecorder {
    /// No work is due. Clears the backlog and the blocker.
    pub fn idle(&self) {
        self.update(|record| {
            (record.restarted_at, record.backlog, record.blocker) = (Some(Instant::now()), 0, None);
        });
    }

    /// So much work is due, in the unit of the [`Duty`].
    pub fn pending(&self, backlog: u64) {
        self.update(|record| record.backlog = backlog);
    }

    /// A part of the work is done for good. Clears the blocker. Work that a retry would repeat is not progress.
    pub fn progressed(&self) {
        let now = Some(Instant::now());
        self.update(|record| (record.restarted_at, record.last_success, record.blocker) = (now, now, None));
    }

    /// A step of a long pass is done. Unless the duty is blocked, that restarts the clock: steps that succeed in every pass must not
    /// hide one that always fails.
    pub fn working(&self) {
        self.update(|record| {
            if record.blocker.is_none() {
                record.restarted_at = Some(Instant::now());
            }
        });
    }

    /// All work that was due is done. Clears the backlog and the blocker.
    pub fn succeeded(&self) {
        self.progressed();
        self.pending(0);
    }

    /// Why there is no progress: an error, or what the worker waits for. It is shown after a colon once the duty is overdue, so it
    /// should name the object or the node.
    pub fn blocked(&self, cause: impl Display) {
        let cause = cause.to_string();
        self.update(|record| {
            let since = record.blocker.take().map_or_else(Instant::now, |(_, since)| since);
            record.blocker = Some((cause, since));
        });
    }

    /// Sets or clears a finding, such as a missing object, that makes the duty overdue at once, whatever its progress. `check` names
    /// the check that found it, so that several checks do not overwrite each other. `defect` is a full clause.
    pub fn set_defect(&self, check: &'static str, defect: Option<String>) {
        self.update(|record| match defect {
            Some(defect) => drop(record.defects.insert(check, defect)),
            None => drop(record.defects.remove(check)),
        });
    }

    fn update(&self, change: impl FnOnce(&mut Record)) {
        change(self.duties.records.acquire().entry(self.key).or_default());
    }
}

#[cfg(test)]
mod tests {
    use net::rt;

    use super::*;

    const PERIOD: Duration = Duration::from_secs(30);
    const STEP: Duration = Duration::from_secs(20);

    /// The backups of so many groups.
    fn assign(duties: &Duties, groups: u32) {
        let periods = GroupId::all(groups).map(|group| ((Duty::Backup, Some(group)), PERIOD));
        duties.assign(Instant::now(), &periods.collect());
    }

    fn overdue(duties: &Duties) -> Vec<bool> {
        duties
            .states(Instant::now())
            .iter()
            .map(|state| state.is_overdue)
            .collect()
    }

    #[test]
    fn only_progress_or_the_lack_of_work_keeps_a_duty_from_being_overdue() {
        // What the worker does in each round, whether the duty is then overdue, and whether it has had a success.
        type Round = fn(&DutyRecorder);
        let table: [(Round, bool, bool); 9] = [
            (|_| {}, true, false),
            (|duty| duty.pending(7), true, false),
            (|duty| duty.blocked("denied"), true, false),
            (DutyRecorder::idle, false, false),
            (DutyRecorder::working, false, false),
            (DutyRecorder::progressed, false, true),
            (DutyRecorder::succeeded, false, true),
            (
                |duty| {
                    duty.blocked("denied");
                    duty.working();
                },
                true,
                false,
            ),
            (
                |duty| {
                    duty.set_defect("sizes", Some("an object is empty".into()));
                    duty.set_defect("names", None);
                    duty.succeeded();
                },
                true,
                true,
            ),
        ];
        net_testkit::run(async move {
            for (row, (round, is_overdue, has_succeeded)) in table.into_iter().enumerate() {
                let duties = Duties::default();
                assign(&duties, 1);
                for _ in 0..2 {
                    round(&duties.of(Duty::Backup, GroupId(0)));
                    rt::sleep(STEP).await;
                }
                let state = duties.states(Instant::now()).remove(0);
                let found = (state.is_overdue, state.last_success.is_some());
                assert_eq!(found, (is_overdue, has_succeeded), "row {row}");
            }
        });
    }

    #[test]
    fn a_group_waits_for_its_turn_for_a_limited_time() {
        net_testkit::run(async {
            let duties = Duties::default();
            assign(&duties, 3);
            duties.of(Duty::Backup, GroupId(2)).blocked("denied");
            for step in 1..=5 {
                duties.of(Duty::Backup, GroupId(0)).progressed();
                rt::sleep(STEP).await;
                assert_eq!(overdue(&duties), [false, step == 5, step >= 2], "step {step}");
            }
        });
    }

    #[test]
    fn a_former_leader_is_not_overdue_but_remembers_a_stall() {
        net_testkit::run(async {
            let duties = Duties::default();
            assign(&duties, 1);
            rt::sleep(STEP * 2).await;
            assign(&duties, 0);
            assert!(overdue(&duties).is_empty());
            rt::sleep(STEP).await;
            assign(&duties, 1);
            assert_eq!(overdue(&duties), [false]);
            let former = duties.former(Instant::now()).remove(0);
            assert!(former.is_overdue && former.stalled_for >= STEP * 3);
            for has_resumed in [false, true] {
                if has_resumed {
                    duties.of(Duty::Backup, GroupId(0)).idle();
                }
                assign(&duties, 0);
                assert_eq!(duties.former(Instant::now())[0].is_overdue, !has_resumed);
                assign(&duties, 1);
            }
            rt::sleep(PERIOD * 2).await;
            assign(&duties, 1);
            assert!(duties.former(Instant::now()).is_empty());
        });
    }
}
