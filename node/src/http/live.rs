//! The encoding of live reads, which wait at the tail of a stream for new data (protocol, "Reads").
//!
//! | file | contents |
//! |---|---|
//! | `cursor` | cursors, which keep caches from repeating old responses |
//! | `event` | the encoding of server-sent events |
//! | `sse` | the response body that sends them |

pub(super) mod cursor;
pub(super) mod event;
pub(super) mod sse;
