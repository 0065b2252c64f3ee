//! The interface of everything that acts on a simulated cluster and checks the result: clients, monitors and procedures.

use async_trait::async_trait;

pub use crate::invariant::Violation;

/// A participant of a run. It gets all that it needs when it is constructed, and reports a violation by returning it.
///
/// Its futures need not be `Send`, because a simulation has one thread.
#[async_trait(?Send)]
pub trait Actor {
    /// Sets up what must exist before the first fault.
    ///
    /// # Errors
    /// The first violation.
    async fn prepare(&mut self) -> Result<(), Violation> {
        Ok(())
    }

    /// Acts while faults may be injected, until its work is done or the run is stopped.
    ///
    /// # Errors
    /// The first violation.
    async fn run(&mut self) -> Result<(), Violation>;

    /// Makes the final checks, after [`run`](Self::run) has succeeded.
    ///
    /// # Errors
    /// The first violation.
    async fn finish(&mut self) -> Result<(), Violation> {
        Ok(())
    }
}
