//! Progress reports of the operations on a backup.

use std::fmt::Display;

/// Receives progress reports.
pub trait Progress: Send {
    /// `done` steps out of `of` are finished.
    fn step(&mut self, what: &str, done: u64, of: u64);

    /// Whether to carry out a plan that fences a cluster. Nothing has been changed yet.
    fn confirm(&mut self, _plan: &dyn Display) -> bool {
        true
    }
}

/// Ignores them.
impl Progress for () {
    fn step(&mut self, _: &str, _: u64, _: u64) {}
}
