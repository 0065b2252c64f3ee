//! Memory limits of a node. The tests run one after the other, because they measure the whole process. Data is stored in real
//! files, which take no memory. They count heap allocations, which unlike resident memory do not depend on the system.
//!
//! | file | measures |
//! |---|---|
//! | `allocations` | allocations per append and memory per waiting reader, against budgets |
//! | `stalled_readers` | many stalled readers |
//! | `disconnects` | thousands of readers that disconnect |
//! | `snapshot` | a snapshot larger than the limit for request bodies |

mod allocations;
mod disconnects;
mod snapshot;
mod stalled_readers;

use std::{
    alloc::System,
    sync::{Arc, Mutex, PoisonError},
};

use node::{config::Config, server::Environment};
use node_testkit::{server, three_nodes};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use storage::local::LocalDisk;

use server::Server;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

static RUNNING: Mutex<()> = Mutex::new(());

/// Runs a test against a node with files, while no other test runs.
fn with_files(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Server)) {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a folder");
    let environment = Environment {
        disk: Arc::new(LocalDisk::open(folder.path()).expect("a folder of our own")),
        ..server::environment()
    };
    server::with_environment(environment, change, test);
}

/// The live heap allocations of this process, in bytes.
fn heap_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated.saturating_sub(stats.bytes_deallocated)
}

fn heap_mib() -> usize {
    heap_bytes() >> 20
}
