//! Errors that end a run early.

use std::fmt;

/// A run that ended early. It names the seed that reproduces it.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Halt {
    /// The seed of the run.
    pub seed: u64,
    /// The simulated time at the end, in nanoseconds.
    pub at_ns: u64,
    /// The reason.
    pub why: HaltReason,
    /// Tasks at that time, as `host/name` with their steps, those with most steps first.
    pub running: Vec<String>,
}

/// Why a run ended early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HaltReason {
    /// No task can run, and nothing is due, ever.
    Deadlock,
    /// The limit of steps is reached: a task loops, or the run is too long for it.
    Steps(u64),
    /// A task panicked.
    Panic {
        /// On this host.
        host: String,
        /// The name of the task.
        task: &'static str,
        /// The panic message.
        message: String,
    },
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secs, millis) = (self.at_ns / 1_000_000_000, self.at_ns / 1_000_000 % 1_000);
        write!(f, "seed {}, at {secs}.{millis:03} s: ", self.seed)?;
        match &self.why {
            HaltReason::Deadlock => write!(f, "deadlock: no task is runnable and no timer is pending")?,
            HaltReason::Steps(steps) => write!(f, "exceeded the limit of {steps} steps")?,
            HaltReason::Panic { host, task, message } => return write!(f, "{host}/{task} panicked: {message}"),
        }
        if !self.running.is_empty() {
            write!(f, "; tasks: {}", self.running.join(", "))?;
        }
        Ok(())
    }
}
