//! Simulated S3: an HTTP server on a host of the simulated network, and what the real AWS SDK needs to reach it. So
//! signing, retries, timeouts and error handling are simulated, too.
//!
//! It stores objects in a [`SimulatedColdStore`], where invariants look at them. Faults affect requests only: objects
//! are always whole and durable.
//!
//! | file | holds |
//! |---|---|
//! | `mod.rs` | the server's state and faults |
//! | `fault.rs` | the kinds of faults |
//! | `server.rs` | handling of a request |
//! | `request.rs` | parsing of requests |
//! | `signature.rs` | authentication |
//! | `response.rs`, `body.rs` | responses |
//! | `body.rs` | which bytes of an answer arrive? |
//! | `uploads.rs` | uploads in parts |
//! | `listing.rs` | listings, current or stale |
//! | `client.rs` | clock, credentials and address for the SDK |
//! | `connector.rs` | the SDK's HTTP client |

mod body;
mod client;
mod connector;
mod fault;
mod listing;
mod request;
mod response;
mod server;
mod signature;
mod uploads;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net::rng::{RngSource, RngStream};
use rand::{Rng, RngExt};

use crate::cold::SimulatedColdStore;
use crate::engine::{Control, Down, HostId};
use crate::events::EventSink;
use crate::net::Net;

pub use fault::{Outage, RequestFault, S3Faults};
use listing::Recent;
use uploads::Uploads;

/// The port of the server.
const PORT: u16 = 9000;
/// The only bucket.
const BUCKET: &str = "sim";
/// Its region.
const REGION: &str = "us-east-1";
/// The only valid access key.
const KEY_ID: &str = "AKIASIMULATED";
/// Its secret.
const SECRET: &str = "what only the nodes and the false S3 know";

/// A simulated S3. Clones are the same server.
#[derive(Clone)]
pub struct SimulatedS3(Arc<Inner>);

struct Inner {
    control: Control,
    net: Net,
    host: HostId,
    cold: SimulatedColdStore,
    events: EventSink,
    state: Mutex<State>,
}

struct State {
    rng: RngStream,
    faults: S3Faults,
    outage: Option<Outage>,
    /// The faults of the next requests, one each, whatever the probabilities.
    next: VecDeque<RequestFault>,
    recent: Recent,
    uploads: Uploads,
    /// How often each fault happened.
    occurrences: BTreeMap<RequestFault, u64>,
    requests: u64,
}

impl SimulatedS3 {
    /// A healthy server on a host of its own, over the objects of `cold`. It uses the random stream `s3`.
    #[must_use]
    pub fn new(control: &Control, net: &Net, cold: &SimulatedColdStore, rng: &RngSource) -> Self {
        let mut rng = rng.stream("s3");
        // The SDK takes random pauses and ids from a generator of the thread, and accepts no other. Seeded once, it is
        // deterministic, as a simulation is one thread. (If its tracing spans are recorded, it takes more numbers.)
        fastrand::seed(rng.next_u64());
        let host = control.host("s3");
        let state = State {
            rng,
            faults: S3Faults::default(),
            outage: None,
            next: VecDeque::new(),
            recent: Recent::default(),
            uploads: Uploads::default(),
            occurrences: BTreeMap::new(),
            requests: 0,
        };
        let s3 = Self(Arc::new(Inner {
            control: control.clone(),
            net: net.clone(),
            host,
            cold: cold.clone(),
            events: EventSink::for_host(control, host),
            state: Mutex::new(state),
        }));
        s3.serve();
        s3
    }

    /// Its host.
    #[must_use]
    pub fn host(&self) -> HostId {
        self.0.host
    }

    /// Changes the faults, from the next request on. An outage begins and ends at once.
    pub fn change(&self, change: impl FnOnce(&mut S3Faults)) {
        let (out, was_down) = {
            let state = &mut *self.state();
            change(&mut state.faults);
            let before = state.outage;
            state.outage = match (state.faults.out, before) {
                (false, _) => None,
                (true, Some(outage)) => Some(outage),
                (true, None) => Some(Outage::ALL[state.rng.random_range(0..Outage::ALL.len())]),
            };
            (state.outage, before.is_some_and(|outage| outage.is_down()))
        };
        match out {
            Some(outage) if !was_down => self.go_out(outage),
            None if was_down => {
                self.0.control.boot(self.0.host);
                self.serve();
            }
            _ => {}
        }
    }

    /// Ends all faults.
    pub fn repair(&self) {
        self.change(|faults| *faults = S3Faults::default());
        self.state().next.clear();
    }

    /// Starts an outage of this kind, or changes it to this kind.
    pub fn out(&self, outage: Outage) {
        self.repair();
        {
            let mut state = self.state();
            state.outage = Some(outage);
            state.faults.out = true;
        }
        self.go_out(outage);
    }

    /// Sets the faults of the next requests, one each.
    pub fn next(&self, faults: impl IntoIterator<Item = RequestFault>) {
        self.state().next.extend(faults);
    }

    /// How often a fault happened.
    #[must_use]
    pub fn occurrences(&self, fault: RequestFault) -> u64 {
        self.state().occurrences.get(&fault).copied().unwrap_or_default()
    }

    /// How many requests were received in full.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.state().requests
    }

    /// How many uploads in parts were neither completed nor aborted.
    #[must_use]
    pub fn uploads(&self) -> usize {
        self.state().uploads.len()
    }

    fn go_out(&self, outage: Outage) {
        match outage {
            Outage::Refuses => self.0.control.kill(self.0.host, Down::Crash),
            Outage::Silent => self.0.control.kill(self.0.host, Down::PowerLoss),
            Outage::Unavailable => {}
        }
    }

    fn serve(&self) {
        let s3 = self.clone();
        let serving = async move { s3.listen().await };
        drop(self.0.control.spawn_on(self.0.host, "s3", serving));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A poisoned lock means that a test has failed already.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SimulatedS3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedS3")
            .field("faults", &self.state().faults)
            .finish_non_exhaustive()
    }
}
