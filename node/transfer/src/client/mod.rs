//! The parts of an HTTP client that need neither sockets nor a terminal.

pub mod failure;
pub mod headers;
mod hints;
pub mod listing;
pub mod remote;
pub mod response;
pub mod retry;
pub mod target;
