//! The encoding of live reads, which wait at the tail of a stream for new data (protocol, "Reads").
//!
//! | file | contents |
//! |---|---|
//! | `cursor` | cursors, which keep caches from repeating old responses |
//! | `event` | the encoding of server-sent events |
//! | `format` | the options of an event stream, and its control events |
//! | `rewritten` | data events with `envelope=true` |
//! | `heartbeat` | the heartbeats and the lifetime of an event stream |
//! | `sse` | the response body that sends them |

pub(super) mod cursor;
pub(super) mod event;
pub(super) mod format;
pub(super) mod heartbeat;
mod rewritten;
pub(super) mod sse;
