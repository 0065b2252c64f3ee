//! Tests of the crate's public interface.
//!
//! | module | tests |
//! |---|---|
//! | `archive` | archives as users handle them, damaged ones, and those of every release |
//! | `state` | every cell of the table of state, and the manual against it; an undo beside other writers; the protection of data that comes back |
//! | `client` | none: the transport and the requests that the others share |

mod archive;
mod client;
mod state;
