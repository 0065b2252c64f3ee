//! Resource limits of a connection.

use std::time::Duration;

/// Resource limits of one connection.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Timeout for a request's head, counted from when the connection became idle, so it closes idle connections, too. Over
    /// HTTP/2: how long there may be no request.
    pub head_patience: Duration,
    /// The most bytes of a request's head; a longer one gets status 431.
    pub head_bytes_max: usize,
    /// The most header fields of a request; more get status 431.
    pub headers_max: usize,
    /// Bytes of the buffer in each direction (HTTP/1.1), or of the send buffer of a stream (HTTP/2). At least 8 KiB.
    pub buffer_bytes: usize,
    /// The receive window of an HTTP/2 stream. An upload transfers at most one window per round trip. An
    /// [`UnreadBudget`](super::UnreadBudget) bounds the memory of large ones.
    pub window_bytes: u32,
    /// The most concurrent requests of an HTTP/2 connection.
    pub streams_max: u32,
    /// How long a response may stay unread before the connection is closed. On an HTTP/2 connection that still reads others, only
    /// the stream is reset.
    pub write_patience: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_patience: Duration::from_secs(30),
            head_bytes_max: 32 * 1024,
            headers_max: 100,
            buffer_bytes: 64 * 1024,
            window_bytes: 64 * 1024,
            streams_max: 128,
            write_patience: Duration::from_secs(30),
        }
    }
}
