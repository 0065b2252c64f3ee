//! Traces: when each step of a request began and ended. The program sends them to a collector, if one is configured.

use std::{fmt::Debug, sync::Arc, time::Duration};

use net::rt::{Instant, Mutex, MutexGuard};

/// A step of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// What was done.
    pub name: &'static str,
    /// When it began, after the request.
    pub began: Duration,
    /// When it ended, after the request began.
    pub ended: Duration,
}

/// A request, from its head to the head of its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestTrace {
    /// The header `traceparent`: what the client does, of which this is a part.
    pub parent: Option<String>,
    /// Its method.
    pub method: String,
    /// Its path, without the query.
    pub path: String,
    /// The status of the response.
    pub status: u16,
    /// How long it took.
    pub took: Duration,
    /// Its steps, by their ends.
    pub steps: Vec<Step>,
}

/// Takes the traces of a node.
pub trait Traces: Debug + Send + Sync {
    /// Takes a trace. It must not wait.
    fn take(&self, trace: RequestTrace);
}

/// Records the steps of a request. An extension of the request.
#[derive(Clone)]
pub(crate) struct Recorder {
    began: Instant,
    steps: Arc<Mutex<Vec<Step>>>,
}

impl Recorder {
    /// Begins now.
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            steps: Arc::default(),
        }
    }

    /// Adds a step.
    pub(crate) fn step(&self, name: &'static str, began: Instant, ended: Instant) {
        let after = |time: Instant| time.saturating_duration_since(self.began);
        let (began, ended) = (after(began), after(ended));
        self.steps().push(Step { name, began, ended });
    }

    /// How long the request has taken, and its steps.
    pub(crate) fn finish(self) -> (Duration, Vec<Step>) {
        let steps = std::mem::take(&mut *self.steps());
        (self.began.elapsed(), steps)
    }

    #[track_caller]
    fn steps(&self) -> MutexGuard<'_, Vec<Step>> {
        self.steps.acquire()
    }
}
