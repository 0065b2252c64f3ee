//! Black-box checker for servers of durable streams: clients, histories of what they saw, and the properties that must hold.
//!
//! It speaks HTTP only and knows nothing of how a server is built. [`workload`]s send requests through a [`client`] over a
//! [`transport`] that the caller provides; every request is recorded in the [`history`]; each [`checker`] tests one property of it, and
//! [`report`] prints the result.
//!
//! # Check your own server
//!
//! Start it empty, then run
//!
//! ```text
//! cargo run --package jepsen --example judge_a_server -- http://127.0.0.1:4437
//! ```
//!
//! The core of that example:
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//!
//! use futures_util::future::{join, join_all};
//! use jepsen::{checker::PROPERTIES, client::Client, history::Recorder, report, transport::Transport, verdict};
//! use jepsen::workload::{RunState, appenders, create_streams, final_reads, readers, tailers};
//!
//! async fn is_correct(nodes: usize, transport: Arc<dyn Transport>, rng: fn(u32) -> Box<dyn rand::Rng + Send>) -> bool {
//!     // `false`: offsets are opaque. More can be checked where they are numbers of bytes.
//!     let (recorder, state) = (Recorder::new(false), RunState::new(nodes, 3));
//!     let client = |id| {
//!         let mut client = Client::new(id, transport.clone(), recorder.clone(), Duration::from_secs(5));
//!         client.numbers_anew = true; // The protocol lets a server return the JSON number `1.50` as `1.5`.
//!         client
//!     };
//!     assert!(create_streams(&mut client(0), &state).await, "streams can be created");
//!     let workloads = [appenders(3), readers(3), tailers(3)];
//!     let each = workloads.iter().flat_map(|workload| (0..workload.clients).map(move |_| workload));
//!     let clients = (1..).zip(each).map(|(id, workload)| workload.run(client(id), state.clone(), rng(id)));
//!     let phases = async {
//!         transport.sleep(Duration::from_secs(60)).await; // Fault phase: kill nodes, partition the network.
//!         recorder.begin_recovery(); // All faults are healed.
//!         transport.sleep(Duration::from_secs(5)).await;
//!         state.stop();
//!     };
//!     join(phases, join_all(clients)).await;
//!     final_reads(&mut client(99), &state).await;
//!
//!     let history = recorder.history();
//!     let results = verdict::check(&PROPERTIES, &history);
//!     print!("{}", report::to_text(&history, &results, &report::RunInfo::default()));
//!     results.iter().all(|result| result.verdict.passes())
//! }
//! ```
//!
//! Every property can be checked of every server. The report lists one as `not exercised` if the history has no relevant request (buckets, snapshots,
//! forks, retention). Checks that calculate with offsets are skipped if offsets are opaque. Appends with `If-Match`
//! ([`workload::conditional`]) and `consistency=local` ([`workload::local_readers`]) are extensions of Holdfast. [`subscriptions`] have their own
//! workload, history and properties.
//!
//! The crate is not on crates.io. With a clone of Holdfast beside your own project:
//!
//! ```toml
//! [dependencies]
//! jepsen = { path = "../holdfast/jepsen" }
//! futures-util = "0.3"
//! rand = "0.10"
//! ```
//!
//! `ci/suites/checkers/reference-server` checks the protocol's reference server with the clients of the example. That
//! server omits the space after `data:` in events, so a line of text that begins with a space loses it.
//! [`checker::read_integrity`] reports this correctly; the job ignores it with [`client::Client::bare_events`].
//!
//! # How the checkers are tested
//!
//! Each has valid and invalid histories as unit tests, and must find the defect of faulty servers (`tests/integration/`). The verdict of
//! [`linear`] is compared with two independent checkers that use another specification (`examples/second_opinion`). A history can be
//! exported as JSON lines.

pub mod checker;
pub mod client;
pub mod context;
pub mod exemption;
mod exercised;
pub mod history;
pub mod linear;
pub mod model;
pub mod record;
pub mod report;
mod single_client;
pub mod snapshots;
pub mod subscriptions;
pub mod timeline;
pub mod transport;
pub mod verdict;
pub mod workload;

pub use record::format;
