//! Adapter for openraft: its types and their encoding, and its runtime on [`net::rt`].

pub(super) mod runtime;
pub(super) mod shapes;
pub(super) mod types;
pub(super) mod watch;
