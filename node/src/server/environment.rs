//! The environment of a node: its disk, index, object store, clock, random numbers, and route to webhook receivers.
//!
//! Settings are in the [`Config`](node_policy::config::Config). Sockets, tasks and timers come from [`net::rt`], which asks
//! the thread it runs on for its engine. Nothing here tells a node whether its environment is simulated.

use std::sync::Arc;

use net::{clock::Clock, encryption::Encryption, entropy::Entropy, rng::RngSource};
use node_api::traces::Traces;
use node_policy::access::Access;
use node_policy::webhook::Webhooks;
use storage::{cold::ColdStore, disk::Disk, index::Index};

/// The environment of one node. Clones are the same.
#[derive(Clone)]
pub struct Environment {
    /// Files: the journal and the node's identity.
    pub disk: Arc<dyn Disk>,
    /// The index of the bytes; lazily durable, rebuilt from the journal.
    pub index: Arc<dyn Index>,
    /// The object store for old bytes; none if they stay.
    pub cold: Option<Arc<dyn ColdStore>>,
    /// The wall clock: stamps commands, and decides nothing else.
    pub clock: Arc<dyn Clock>,
    /// Random numbers, by name.
    pub rng: RngSource,
    /// Random bytes for secrets and signing keys.
    pub entropy: Arc<dyn Entropy>,
    /// Name resolution and TLS for webhook deliveries.
    pub webhooks: Arc<dyn Webhooks>,
    /// Who may do what. By default everything is allowed.
    pub access: Arc<Access>,
    /// Takes traces of requests, if they are wanted.
    pub traces: Option<Arc<dyn Traces>>,
    /// Encryption of connections, if there is any.
    pub encryption: Option<Arc<dyn Encryption>>,
}
