//! Memory limits of a node. The tests run one after the other, because they measure the whole process. Data is stored in real
//! files, which take no memory.
//!
//! | file | measures |
//! |---|---|
//! | `allocations` | allocations per append, against a budget |
//! | `stalled_readers` | many stalled readers |
//! | `disconnects` | a hundred thousand readers that disconnect |
//! | `snapshot` | a snapshot larger than the limit for request bodies |
#![expect(
    clippy::disallowed_methods,
    reason = "the test has real files, and reads the memory of this process"
)]

mod allocations;
mod disconnects;
#[path = "../../../storage/tests/ports/mod.rs"]
mod ports;
#[path = "../http/server.rs"]
#[expect(dead_code, reason = "half of what the tests of HTTP need")]
mod server;
mod snapshot;
mod stalled_readers;
#[path = "../http/three_nodes.rs"]
mod three_nodes;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use net::rt;
use node::{Node, config::Config, server::Environment};
use storage::local::LocalDisk;

use server::Server;

/// Longer than any of these tests takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);

static RUNNING: Mutex<()> = Mutex::new(());

/// Runs a test against a node with files, while no other test runs.
fn with_files(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Server)) {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = tempfile::tempdir().expect("a folder");
    let mut config = Config::default();
    config.server.listen = "127.0.0.1:0".to_owned();
    change(&mut config);
    let environment = Environment {
        disk: Arc::new(LocalDisk::open(folder.path()).expect("a folder of our own")),
        ..server::environment()
    };
    let ran = rt::block_on(async {
        let server = Server::new(Node::start(config, environment).await.expect("the node starts"));
        let finished = rt::timeout(TIMEOUT, test(&server)).await;
        server.node.shutdown(Duration::ZERO).await;
        finished
    });
    ran.expect("a runtime").expect("an end");
}

/// Anonymous memory of this process in MiB.
fn anonymous_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).expect("a line");
    kib.parse::<u64>().expect("a number") / 1024
}

/// Open files and sockets of this process.
fn open_files() -> usize {
    std::fs::read_dir("/proc/self/fd").expect("Linux").count()
}
