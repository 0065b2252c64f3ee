//! Runs the actors of a scenario, and gives them what they need.

use std::sync::Arc;
use std::time::Duration;

use fragile::Fragile;
use jepsen::verdict::CheckResult;
use jepsen::workload::RunState;
use net::rt::JoinHandle;
use sim::actor::Violation;
use sim::cluster::Cluster;

use super::{DEADLINE, Execution, SETTLES_WITHIN, STOPS_WITHIN, Task, lock};
use crate::actor::Actor;
use crate::counts::Coverage;
use crate::transport::SimTransport;

/// When an actor begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begins {
    /// In the idle cluster. Nothing else runs until it has finished.
    Alone,
    /// Before the others, because its preparation takes time.
    First,
    WithClients,
}

/// All that the simulator knows of an actor.
pub(crate) struct Feature {
    /// The name of its task.
    pub(crate) name: &'static str,
    pub(crate) actor: fn(Context) -> Box<dyn sim::actor::Actor>,
    pub(crate) begins: Begins,
    /// How long it may continue after the stop signal, while progress is due.
    pub(crate) finishes_within: Duration,
    /// The entries that it needs in the access rules, if there are any rules.
    pub(crate) tokens: fn() -> String,
    /// How many waiters it uses on one node.
    pub(crate) waiters: u64,
    /// How many connections it uses on one node.
    pub(crate) connections: u64,
    /// Whether it creates forks.
    pub(crate) forks: bool,
    /// The [rare events](crate::rare_events) that it counts.
    pub(crate) rare_events: &'static [&'static str],
}

impl Feature {
    /// An actor that needs nothing special.
    pub(crate) const fn new(name: &'static str, actor: fn(Context) -> Box<dyn sim::actor::Actor>) -> Self {
        Self {
            name,
            actor,
            begins: Begins::WithClients,
            finishes_within: STOPS_WITHIN,
            tokens: String::new,
            waiters: 0,
            connections: 0,
            forks: false,
            rare_events: &[],
        }
    }
}

/// What an actor knows of its run.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) cluster: Cluster,
    pub(crate) state: RunState,
    pub(super) execution: Execution,
}

impl Context {
    /// A transport with the variations of the scenario. A server error that no fault explains is a violation.
    pub(crate) fn transport(&self) -> Arc<SimTransport> {
        self.execution.transport()
    }

    /// A transport without the variations, after `adjust`.
    pub(crate) fn plain_transport(&self, adjust: fn(SimTransport) -> SimTransport) -> Arc<SimTransport> {
        self.execution.register(adjust(self.execution.plain_transport()))
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.execution.control.now_ns()
    }

    pub(crate) fn has(&self, actor: Actor) -> bool {
        self.execution.has(actor)
    }

    pub(crate) fn has_clients(&self, kind: jepsen::workload::WorkloadKind) -> bool {
        self.execution.workloads.iter().any(|it| it.kind == kind)
    }

    /// Whether records may span several sectors.
    pub(crate) fn has_long_records(&self) -> bool {
        self.execution.workloads.iter().any(|it| it.long_one_in > 0)
    }

    /// No stream has data from before this time.
    pub(crate) fn streams_from_ns(&self) -> u64 {
        lock(&self.execution.record).streams_from_ns
    }

    /// Whether the cluster has converged after the fault phase.
    pub(crate) fn has_converged(&self) -> bool {
        lock(&self.execution.record).converged_after.is_some()
    }

    /// Counts one of the [`Feature::rare_events`].
    pub(crate) fn count(&self, event: &'static str) {
        *lock(&self.execution.record).rare_events.entry(event).or_default() += 1;
    }

    /// Adds to the coverage of the run.
    pub(crate) fn cover(&self, add: impl FnOnce(&mut Coverage)) {
        add(&mut lock(&self.execution.record).coverage);
    }

    /// Adds the results of checkers that have judged a history of the actor.
    pub(crate) fn add_results(&self, results: impl IntoIterator<Item = CheckResult>) {
        lock(&self.execution.record).results.extend(results);
    }
}

impl Execution {
    /// Starts the actors that begin at this point, each in a task of its own.
    pub(super) async fn spawn_actors(&self, begins: Begins) -> Result<Vec<Task>, Violation> {
        let mut tasks = Vec::new();
        for feature in self.features.iter().copied().filter(|feature| feature.begins == begins) {
            // Actors are not `Send`, and a simulation has one thread.
            let task = Fragile::new(Box::pin(self.spawn_actor(feature))).await?;
            // It may wait until progress is due, and for a request that describes why it is overdue.
            let within = feature.finishes_within + SETTLES_WITHIN + DEADLINE * 2;
            tasks.push((feature.name, task, within));
        }
        Ok(tasks)
    }

    async fn spawn_actor(&self, feature: &'static Feature) -> Result<JoinHandle<()>, Violation> {
        let mut actor = (feature.actor)(Context {
            cluster: self.cluster.clone(),
            state: self.state.clone(),
            execution: self.clone(),
        });
        actor.prepare().await?;
        let work = async move {
            actor.run().await?;
            actor.finish().await
        };
        Ok(self.spawn_checked(feature.name, Fragile::new(Box::pin(work))))
    }

    /// Starts a task on a client host, and records its violation.
    pub(super) fn spawn_checked(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<(), Violation>> + Send + 'static,
    ) -> JoinHandle<()> {
        let (control, record) = (self.control.clone(), self.record.clone());
        self.control.spawn_on(self.cluster.clients()[0], name, async move {
            if let Err(violation) = work.await {
                lock(&record).fail(violation, control.now_ns());
            }
        })
    }
}
