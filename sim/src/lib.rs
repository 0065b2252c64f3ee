//! Deterministic simulator: runs servers with simulated hosts, network, disks and clocks, and injects faults.
//!
//! A simulation is an executor with a seed. Code that does its I/O through [`net::rt`](::net::rt) and the traits of
//! [`storage`] runs in it as it does in production. The seed alone decides what happens: the same seed gives the same
//! run, to the byte.
//!
//! # For your own server
//!
//! Only [`cluster`], [`invariant`] and [`log_capture`] are specific to Holdfast.
//! The crate is not on crates.io. With a
//! clone of Holdfast beside your own project:
//!
//! ```toml
//! [dependencies]
//! sim = { path = "../holdfast/sim" }
//! net = { path = "../holdfast/net" }
//! tokio = { version = "1", features = ["io-util"] }
//! ```
//!
//! This program stores a note on another machine, which loses power a moment later:
//!
//! ```
//! use std::time::Duration;
//!
//! use net::rt::{self, TcpListener, TcpStream};
//! use sim::disk::{PowerLoss, SimulatedDisk};
//! use sim::engine::{Down, Engine, Options};
//! use sim::events::EventSink;
//! use sim::net::{Net, NetOptions};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! fn is_stored(seed: u64, synced: bool) -> bool {
//!     let mut engine = Engine::new(seed, Options::default());
//!     let control = engine.control();
//!     let _net = Net::new(&control, NetOptions::default());
//!     let (server, client) = (control.host("server"), control.host("client"));
//!     let disk = SimulatedDisk::new(&control.rng(), EventSink::for_host(&control, server));
//!
//!     // Your server: it uses sockets and files, and doesn't know that they are simulated.
//!     let mounted = disk.mount();
//!     drop(control.spawn_on(server, "server", async move {
//!         let listener = TcpListener::bind("0.0.0.0:80").await.unwrap();
//!         let (mut stream, _) = listener.accept().await.unwrap();
//!         let mut note = [0; 5];
//!         stream.read_exact(&mut note).await.unwrap();
//!         let file = mounted.create("note").await.unwrap();
//!         file.write_at(0, vec![note.to_vec().into()]).await.unwrap();
//!         if synced {
//!             file.sync().await.unwrap();
//!             mounted.sync_dir("").await.unwrap();
//!         }
//!         stream.write_all(b"done").await.unwrap();
//!     }));
//!     let request = control.spawn_on(client, "client", async move {
//!         // With some seeds the server doesn't listen yet.
//!         let mut stream = loop {
//!             match TcpStream::connect(&Net::addr(server, 80).to_string()).await {
//!                 Ok(stream) => break stream,
//!                 Err(_) => rt::sleep(Duration::from_millis(1)).await,
//!             }
//!         };
//!         stream.write_all(b"hello").await.unwrap();
//!         let mut response = [0; 4];
//!         stream.read_exact(&mut response).await.unwrap();
//!     });
//!     let result = engine.run_until(async move { request.await });
//!     result.expect("no panic and no deadlock").expect("a response");
//!
//!     control.kill(server, Down::PowerLoss);
//!     disk.power_loss(PowerLoss::Any);
//!     disk.written("note").is_some_and(|note| &note[..] == b"hello")
//! }
//!
//! assert!((0..100).all(|seed| is_stored(seed, true)));
//! assert!(!(0..100).all(|seed| is_stored(seed, false)), "some seed shows the bug, and reproduces it");
//! ```
//!
//! # Modules
//!
//! | | |
//! |---|---|
//! | [`engine`] | the executor, simulated time, hosts |
//! | [`net`], [`disk`], [`index`], [`cold`], [`clock`] | simulated implementations of what a server uses |
//! | [`fault`] | all faults, in one table |
//! | [`cluster`], [`cluster::operator`] | Holdfast's nodes in a simulation, and the procedures that are carried out on them |
//! | [`cluster::checks`], [`invariant`] | what must hold at every moment, and once faults have ended |
//! | [`actor`] | the interface of clients and procedures that act on such a cluster |
//! | [`environment`], `turmoil`, `madsim` | other engines for the same cluster |
//! | [`events`], [`trace`], [`log_capture`] | what happened in a run |

pub mod actor;
mod adapter;
pub mod clock;
pub mod cluster;
pub mod cold;
pub mod disk;
pub mod engine;
pub mod environment;
pub mod events;
pub mod index;
pub mod invariant;
pub mod log_capture;
#[cfg(madsim)]
pub mod madsim;
pub mod net;
#[cfg(feature = "sdk")]
pub mod s3;
mod thread_bound;
pub mod trace;
pub mod turmoil;
#[doc(hidden)]
pub use cluster::fault;
