//! Simulation scenarios: clusters, clients and faults put together, how a run is executed and checked, and the corpus of failures.
//!
//! | part | what it does |
//! |---|---|
//! | [`table`], [`exploratory`] | the rows of actors, faults and settings from which a seed draws; the scenarios by name |
//! | [`nemesis`] | which fault comes next, and when |
//! | [`scenario`], [`parameters`], [`client_group`] | a scenario, and its written form, which doesn't depend on the seed |
//! | [`runner`], `execution` | a run: fault phase, recovery phase, checks |
//! | [`run`], [`page`] | the result of a run, as text and as a page for a browser |
//! | [`coverage`], `counts`, `rare_events` | what a run must have met to prove anything; counts; rare events by name |
//! | [`actor`] | the list of the actors, each of which is one module |
//! | `liveness` | when progress is due, and how soon a failed leader is replaced |
//! | `finding` | observations that are violations unless a fault explains them |
//! | `one_history` | the property that no two nodes serve different histories |
//! | [`exemptions`] | why checks are skipped |
//! | [`engine`] | the engines that run the simulation |
//! | [`transport`] | the clients' HTTP over simulated sockets |
//! | [`directed`] | a cluster for tests that go step by step |
//! | [`corpus`], [`shrink`], [`replay`] | failures: recorded, minimised, and as the source of a test |
//!
//! The command is `cargo sim`. Everything here needs the feature `sim`.
#![cfg(feature = "sim")]

pub mod actor;
mod audit;
pub mod client_group;
pub mod corpus;
mod costs;
mod counts;
pub mod coverage;
pub mod directed;
pub mod engine;
mod erasure;
mod execution;
pub mod exemptions;
pub mod exploratory;
mod extended_reads;
mod fault_scope;
mod features;
mod finding;
mod inspector;
mod ledger;
mod liveness;
mod needs;
pub mod nemesis;
mod one_history;
pub mod page;
pub mod parameters;
mod rare_events;
pub mod replay;
mod revocations;
pub mod run;
pub mod runner;
pub mod scenario;
pub mod shrink;
mod subscribers;
pub mod table;
mod tenants;
mod transfers;
pub mod transport;

/// A panic ends the run, so a poisoned lock needs no handling.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// `1 node`, `2 nodes`.
#[must_use]
pub fn count_of(count: impl Into<u64>, what: &str) -> String {
    match count.into() {
        1 => format!("1 {what}"),
        count => format!("{count} {what}s"),
    }
}
