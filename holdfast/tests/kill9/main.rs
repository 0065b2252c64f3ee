//! Real processes on real files, killed with SIGKILL under load and restarted: acknowledged data must survive.
//!
//! | file | tests |
//! |---|---|
//! | `single` | one process, killed during appends |
//! | `three` | a cluster of three: started in any order, killed one by one, two at once and all at once |
//! | `failover` | how long appends wait when a leader is killed |
//! | `cold_data` | data that moves to a folder or a bucket |
//! | `refusals` | data directories that a node must refuse |
//! | `encryption` | TLS between nodes, and certificates that change |
//! | `rotation` | all credentials of a secured cluster are replaced under load |
//! | `reconfiguration` | `config check`, SIGHUP, and the check before a rolling restart |
//! | `procedures/` | the procedures of the operator's manuals, on aged data |
//!
//! `process` configures the harness and runs commands, `workload` writes and verifies streams.
#![expect(
    clippy::disallowed_methods,
    reason = "the test uses files and processes, and belongs to no node"
)]

mod cold_data;
mod encryption;
mod failover;
mod first_start;
#[expect(dead_code, reason = "TLS is tested where the backend is")]
#[path = "../../../storage/s3/tests/moto/mod.rs"]
mod moto;
mod procedures;
mod process;
mod reconfiguration;
mod refusals;
mod rotation;
mod single;
mod three;
mod workload;

use harness::ports;
