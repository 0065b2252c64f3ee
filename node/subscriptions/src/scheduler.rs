//! Starts the tasks of subscriptions in the groups that this node leads.
//!
//! What there is to do follows from the group's replicated state alone, so a new leader continues where the old one
//! stopped. A group with nothing to do waits for the next write to its subscriptions' rows, and is not polled.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Quantum};
use node_dataplane::service::tasks::Task;
use node_model::ids::GroupId;
use node_model::stream::subscription::{SubscriptionCatalog, SubscriptionId, Timer};
use node_raftstore::replication::Leader;

use super::{Subscriptions, disruptions::Disruptions, jobs::Jobs, wakes::Reserved};

/// How often a follower of a group with unfinished work checks whether it has become the leader.
const FOLLOWER_PAUSE: Duration = Duration::from_millis(100);

/// The longest wait of a leader with unfinished work: its clock may jump, or its leadership end.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The most tasks that one round starts.
const STARTS_MAX: Quantum = Quantum::new(1..=1000);

/// A round passes over all running tasks under the group's lock. The pause after it is one millisecond for so many.
const TASKS_PER_PAUSE_MS: usize = 200;

/// A group's time counts as frozen if it is so far ahead of the leader's clock, in milliseconds.
const FROZEN_AHEAD_MS: u64 = 1000;

/// A task of a group's leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Drain,
    CheckWatches,
    Settle(SubscriptionId),
    Upgrade(SubscriptionId),
    /// A timer is due.
    Due(SubscriptionId, Timer),
    /// A timer is running, and the group's time stands still.
    Frozen(SubscriptionId, Timer),
}

/// The tasks that the state of a group calls for at this time.
fn due_jobs(catalog: &SubscriptionCatalog, now_ms: u64) -> impl Iterator<Item = Job> {
    let due = catalog.timers().take_while(move |(due_ms, ..)| *due_ms <= now_ms);
    iter::empty()
        .chain((catalog.outbox_rows() > 0).then_some(Job::Drain))
        .chain(catalog.unconfirmed().next().map(|_| Job::CheckWatches))
        .chain(catalog.unsettled().cloned().map(Job::Settle))
        .chain(due.map(|(_, id, timer)| Job::Due(id.clone(), timer)))
        .chain(catalog.outdated().cloned().map(Job::Upgrade))
}

/// The leases and backoffs that end after this time.
fn timer_jobs(catalog: &SubscriptionCatalog, now_ms: u64) -> impl Iterator<Item = Job> {
    let future = catalog.timers().skip_while(move |(due_ms, ..)| *due_ms <= now_ms);
    future.map(|(_, id, timer)| Job::Frozen(id.clone(), timer))
}

/// Those that were set before the group's time was set back, and so end later than any other can.
fn rewound_timer_jobs(catalog: &SubscriptionCatalog, now_ms: u64) -> impl Iterator<Item = Job> {
    let far = catalog.timers().rev();
    let far = far.take_while(move |(due_ms, ..)| *due_ms > now_ms + Timer::Wake.longest_ms());
    let rewound = far.filter(move |(due_ms, _, timer)| *due_ms > now_ms + timer.longest_ms());
    rewound.map(|(_, id, timer)| Job::Frozen(id.clone(), timer))
}

/// Whether a leader has nothing to do, now or later.
fn is_idle(catalog: &SubscriptionCatalog) -> bool {
    due_jobs(catalog, u64::MAX).next().is_none()
}

/// Runs the tasks of subscriptions, until it is dropped.
pub fn run(subscriptions: Arc<Subscriptions>) -> Task {
    Box::pin(async move {
        let groups = subscriptions.leaders.groups.ids();
        join_all(groups.map(|group| subscriptions.clone().serve(group))).await;
    })
}

impl Subscriptions {
    async fn serve(self: Arc<Self>, group: GroupId) {
        let groups = &self.leaders.groups;
        let view = groups.view(group);
        let disruptions = Arc::new(Disruptions::new(self.leaders.clone(), group));
        let mut jobs = Jobs::new();
        loop {
            let seen = view.subscription_writes();
            if view.subscription_catalog(is_idle) {
                view.wait_for_subscription_writes(seen).await;
            } else if groups.leader(group) == Leader::ThisNode {
                disruptions.reset();
                self.lead(group, &mut jobs, &disruptions).await;
                // The next leader does not send a webhook again, so this node still records the responses.
                jobs.retain(|job| matches!(job, Job::Due(_, Timer::Lease(_))));
            } else {
                rt::sleep(FOLLOWER_PAUSE).await;
                disruptions.record();
            }
        }
    }

    /// Runs the tasks of a group until none is left or scheduled, or this node no longer leads it.
    async fn lead(self: &Arc<Self>, group: GroupId, jobs: &mut Jobs<Job>, disruptions: &Arc<Disruptions>) {
        let groups = &self.leaders.groups;
        let view = groups.view(group);
        let reserved = Reserved::default();
        while groups.leader(group) == Leader::ThisNode {
            jobs.reap();
            disruptions.monitor();
            let seen = view.subscription_writes();
            let now_ms = groups.now_ms(group);
            let is_frozen = now_ms > groups.wall_clock_ms().saturating_add(FROZEN_AHEAD_MS);
            let (due, next_ms) = view.subscription_catalog(|catalog| {
                let timers = is_frozen.then(|| timer_jobs(catalog, now_ms)).into_iter().flatten();
                let timers = timers.chain(
                    (!is_frozen)
                        .then(|| rewound_timer_jobs(catalog, now_ms))
                        .into_iter()
                        .flatten(),
                );
                let due = due_jobs(catalog, now_ms).chain(timers);
                let due = due.filter(|job| !jobs.is_running(job));
                (
                    due.take(STARTS_MAX.get()).collect::<Vec<_>>(),
                    catalog.next_due_ms(now_ms),
                )
            });
            let is_complete = due.len() < STARTS_MAX.get();
            let issuers = reserved
                .subscriptions()
                .into_iter()
                .filter(|id| !jobs.is_running(&Job::Due(id.clone(), Timer::Wake)));
            let finished: Vec<_> = issuers.filter(|_| is_complete).collect();
            for job in due {
                self.start(jobs, group, job, &reserved, disruptions);
            }
            // Each wake of these has taken its slot by now, unless it was never issued or has ended.
            finished.iter().for_each(|id| reserved.release(id));
            if jobs.count() == 0 && view.subscription_catalog(is_idle) {
                return;
            }
            if jobs.count() >= TASKS_PER_PAUSE_MS {
                rt::sleep(Duration::from_millis((jobs.count() / TASKS_PER_PAUSE_MS) as u64)).await;
            }
            if is_complete {
                let until_due = next_ms.map(|next_ms| Duration::from_millis(next_ms.saturating_sub(now_ms)));
                let wait = until_due.map_or(LEADER_WAIT_MAX, |until_due| until_due.min(LEADER_WAIT_MAX));
                let event = rt::race(view.wait_for_subscription_writes(seen), jobs.finished());
                rt::race(event, rt::sleep(wait)).await;
            }
        }
    }

    fn start(
        self: &Arc<Self>,
        jobs: &mut Jobs<Job>,
        group: GroupId,
        job: Job,
        reserved: &Reserved,
        disruptions: &Arc<Disruptions>,
    ) {
        let this = self.clone();
        match job.clone() {
            Job::Drain => jobs.start(job, "subscriptions: drain", this.drain(group)),
            Job::CheckWatches => jobs.start(job, "subscriptions: check watches", this.check_watches(group)),
            Job::Settle(id) => jobs.start(job, "subscriptions: settle", this.take_over(id)),
            Job::Upgrade(id) => jobs.start(job, "subscriptions: upgrade", this.upgrade(id)),
            Job::Due(id, Timer::Wake) => jobs.start(job, "subscriptions: wake", this.advance(id, reserved.clone())),
            Job::Due(id, Timer::Lease(generation)) => {
                let slot = reserved.take(&id, generation);
                jobs.start(
                    job,
                    "subscriptions: lease",
                    this.attend(id, generation, slot, disruptions.clone()),
                );
            }
            Job::Due(id, Timer::Retry) => jobs.start(job, "subscriptions: requeue", this.requeue(id)),
            Job::Frozen(id, timer) => jobs.start(job, "subscriptions: timer", this.time_out(id, timer)),
        }
    }
}
