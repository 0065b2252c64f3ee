//! Retries of a command's requests, with a notice on standard error.

use std::io::Write;

use bytes::Bytes;
use http::{Response, request::Builder};
use node_transfer::client::retry::Attempts;

use super::{IoStreams, client::Server, failure::Failure};

/// A series of failed attempts.
pub(super) struct Retry {
    attempts: Attempts,
    /// With `--json`.
    is_quiet: bool,
}

impl Retry {
    pub(super) fn new(server: &Server) -> Self {
        Self {
            attempts: Attempts::default(),
            is_quiet: server.json,
        }
    }

    /// Never gives up on a transient failure.
    pub(super) fn unlimited(server: &Server) -> Self {
        Self {
            attempts: Attempts::unlimited(),
            is_quiet: server.json,
        }
    }

    /// See [`Attempts::after`].
    pub(super) async fn after(&mut self, failure: Failure, io: &mut IoStreams) -> Result<(), Failure> {
        let notice = |failure: &Failure| {
            if !self.is_quiet {
                announce(failure, io);
            }
        };
        self.attempts.after(failure, notice).await
    }
}

/// Says that a request is repeated.
pub(super) fn announce(failure: &Failure, io: &mut IoStreams) {
    // The command does not depend on standard error.
    let _ = writeln!(io.stderr, "holdfast: {failure}; retrying");
}

/// Sends a request without a body, and repeats it while it is turned away without effect.
pub(super) async fn call(
    server: &Server,
    request: impl Fn() -> Builder,
    io: &mut IoStreams,
) -> Result<Response<Bytes>, Failure> {
    call_with_body(server, request, Bytes::new(), io).await
}

/// The same, with a body.
pub(super) async fn call_with_body(
    server: &Server,
    request: impl Fn() -> Builder,
    body: Bytes,
    io: &mut IoStreams,
) -> Result<Response<Bytes>, Failure> {
    let mut retry = Retry::new(server);
    loop {
        match server.call(request(), body.clone()).await {
            Err(failure) if failure.is_unavailable() => retry.after(failure, io).await?,
            result => return result,
        }
    }
}
