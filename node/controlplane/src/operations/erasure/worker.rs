//! Runs the steps that are assigned to this node, and keeps their results until the next phase.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::admin_api::ErasurePhase;
use net::rt::{self, Mutex};
use net::serve::Shutdown;
use node_dataplane::service::Service;
use node_model::ids::GroupId;

use super::steps::{Confirmation, Step, Steps};

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The confirmation of a step, or what it waits for.
pub(super) type StepState = Result<Confirmation, String>;

/// The steps of one phase.
struct Assignments {
    phase: (u64, ErasurePhase),
    states: BTreeMap<Option<GroupId>, Arc<Mutex<StepState>>>,
    superseded: Shutdown,
}

pub(super) struct Worker {
    steps: Steps,
    current: Mutex<Option<Assignments>>,
}

impl Worker {
    pub(super) fn new(service: Arc<Service>) -> Self {
        Self {
            steps: Steps::new(service),
            current: Mutex::default(),
        }
    }

    /// Starts a step unless it has been started, and returns its state.
    pub(super) fn poll(self: &Arc<Self>, step: Step) -> StepState {
        let (mut current, phase) = (self.current.acquire(), (step.number, step.phase));
        if let Some(earlier) = current.take_if(|current| current.phase < phase) {
            earlier.superseded.begin();
        }
        let current = current.get_or_insert_with(|| Assignments {
            phase,
            states: BTreeMap::new(),
            superseded: Shutdown::new(),
        });
        if current.phase != phase {
            return Err("another coordinator has begun a later phase".into());
        }
        let state = current.states.entry(step.group).or_insert_with(|| {
            let state = Arc::new(Mutex::new(Err("in progress".into())));
            let (worker, superseded, shared) = (self.clone(), current.superseded.clone(), state.clone());
            drop(rt::spawn("erasure step", async move {
                let cancelled = rt::race(worker.steps.service.shutdown.begun(), superseded.begun());
                rt::race(cancelled, worker.run(&step, &shared)).await;
            }));
            state
        });
        state.acquire().clone()
    }

    async fn run(&self, step: &Step, state: &Mutex<StepState>) {
        let report = |reason: String| *state.acquire() = Err(reason);
        loop {
            match self.steps.perform(step, &report).await {
                Ok(confirmation) => return *state.acquire() = Ok(confirmation),
                Err(error) => report(error.to_string()),
            }
            rt::sleep(RETRY_AFTER).await;
        }
    }
}
