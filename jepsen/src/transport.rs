//! What the checker needs from its environment: a way to send a request to a node, a clock, and a timer.
//!
//! The caller implements it over simulated or real sockets. Nodes are numbered from 0. The URI of a request has only path and query; the
//! transport adds the address and `Host`.

use std::{future::Future, pin::Pin, time::Duration};

use bytes::Bytes;

/// A boxed future.
pub type Fut<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A connection to the nodes of the server under test.
pub trait Transport: Send + Sync {
    /// Sends a request to a node and waits at most `deadline` for the whole response, including its body.
    ///
    /// # Errors
    /// If there is no whole response. [`TransportError::sent`] says whether the node may have received the request.
    fn call(
        &self,
        node: usize,
        request: http::Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<http::Response<Bytes>, TransportError>>;

    /// [`Transport::call`] with a body that is sent in two pieces, `pause` apart, as by a slow client. The pause does
    /// not count towards `deadline`. By default the body is sent whole.
    ///
    /// # Errors
    /// As [`Transport::call`].
    fn call_slowly(
        &self,
        node: usize,
        request: http::Request<Bytes>,
        pause: Duration,
        deadline: Duration,
    ) -> Fut<'_, Result<http::Response<Bytes>, TransportError>> {
        let _ = pause;
        self.call(node, request, deadline)
    }

    /// Sends a request to a node and waits at most `deadline` for the head of the response; the body comes in pieces.
    ///
    /// # Errors
    /// As [`Transport::call`].
    fn open(
        &self,
        node: usize,
        request: http::Request<Bytes>,
        deadline: Duration,
    ) -> Fut<'_, Result<http::Response<Box<dyn Pieces>>, TransportError>>;

    /// Nanoseconds since some start: one monotonic clock for all clients.
    fn now_ns(&self) -> u64;

    /// The true wall-clock time of that start, in Unix milliseconds, if it is known.
    fn epoch_ms(&self) -> Option<u64> {
        None
    }

    /// The time on the servers' wall clocks, in milliseconds since that start. Clients use it to choose and await deadlines; checkers never
    /// do. By default the clocks are assumed to be right.
    fn wall_clock_ms(&self) -> u64 {
        self.now_ns() / 1_000_000
    }

    /// Waits.
    fn sleep(&self, span: Duration) -> Fut<'_, ()>;
}

/// The body of a streaming response. Dropping it closes the connection.
pub trait Pieces: Send {
    /// Waits for the next piece, at most `patience`.
    fn next(&mut self, patience: Duration) -> Fut<'_, Piece>;
}

/// A body that comes in one piece.
impl Pieces for Option<Bytes> {
    fn next(&mut self, _: Duration) -> Fut<'_, Piece> {
        Box::pin(std::future::ready(self.take().map_or(Piece::End, Piece::Bytes)))
    }
}

/// The result of waiting for a piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// The next bytes.
    Bytes(Bytes),
    /// The time was over before a piece came.
    Late,
    /// The response ended regularly.
    End,
    /// The connection broke, for this reason.
    Broken(String),
}

/// Why there is no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct TransportError {
    /// Whether the node may have received a part of the request. If not, it has certainly had no effect.
    pub sent: bool,
    /// The reason, in words.
    pub why: String,
}
