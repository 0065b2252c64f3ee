//! Start and shutdown of a node, and the requests of other nodes.
//!
//! | file | holds |
//! |---|---|
//! | `environment` | the disk, index, object store, clock and random numbers that a node is handed |
//! | `node` | a running node, as the program and the simulator use it |
//! | `preflight` | checks before anything is written; the quarantine of corrupt data |
//! | `corrupt_index` | the rebuild of a node whose index is corrupt |
//! | `relocation` | the start of a single node whose directory may be a copy |
//! | `start`, `tasks` | the start; the background tasks |
//! | `shutdown`, `lifecycle`, `notices` | the graceful shutdown; its state; how a node notifies the others |
//! | `error` | why a node does not start, or stops by itself |
//! | `leadership` | spreads leaders over the nodes |
//! | `peer_requests` | hands the requests of other nodes to the part they are for |
//! | `usage_exchange` | what requests took from limits, over all nodes |

mod corrupt_index;
mod environment;
mod error;
mod leadership;
mod lifecycle;
mod node;
mod notices;
mod peer_requests;
mod preflight;
mod relocation;
mod shutdown;
mod start;
mod tasks;
mod usage_exchange;

pub use environment::Environment;
pub use error::{Ending, FatalError, RestartReason, StartError};
pub use node::Node;
pub use preflight::{Preflight, preflight, request_quarantine};
