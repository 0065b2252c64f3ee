//! Start and shutdown of a node, its listener, and the requests of other nodes.
//!
//! | file | holds |
//! |---|---|
//! | `environment` | the disk, index, object store, clock and random numbers that a node is handed |
//! | `node` | a running node, as the program and the simulator use it |
//! | `preflight` | checks before anything is written; the quarantine of corrupt data |
//! | `start` | start and shutdown |
//! | `lifecycle`, `notices` | the shutdown of a node, and how it notifies the others |
//! | `leadership` | spreads leaders over the nodes |
//! | `listener` | accepts connections and hands them to HTTP or to `peer` |
//! | `peer_requests` | hands the requests of other nodes to the part they are for |
//! | `usage_exchange` | what requests took from limits, over all nodes |

mod environment;
mod leadership;
mod lifecycle;
mod listener;
mod node;
mod notices;
mod peer_requests;
mod preflight;
mod start;
mod usage_exchange;

pub use environment::Environment;
pub use lifecycle::Ending;
pub use node::Node;
pub use preflight::{preflight, request_quarantine};
pub use start::StartError;
