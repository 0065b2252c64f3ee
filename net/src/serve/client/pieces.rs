//! Streaming responses: the body is read piece by piece, since it may have no end.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::{CallError, CallErrorKind, Client, Connection, split_target};
use crate::rt::{self, Instant};

/// The body of a response, piece by piece. Dropping it closes the connection.
#[derive(Debug)]
pub struct Pieces<B = Full<Bytes>> {
    body: Incoming,
    _connection: Connection<B>,
}

impl<B> Client<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    /// Sends a request and waits for the head of the response, within `timeout`. The body is read by [`Pieces::next`].
    ///
    /// # Errors
    /// The head of the response didn't arrive.
    pub async fn open(&self, request: Request<B>, timeout: Duration) -> Result<Response<Pieces<B>>, CallError> {
        let deadline = Instant::now() + timeout;
        let (server, request) = split_target(request)?;
        let (connection, response) = self.send(&server, request, deadline).await?;
        Ok(response.map(|body| Pieces {
            body,
            _connection: connection,
        }))
    }
}

impl<B> Pieces<B> {
    /// The next piece, within `timeout`; `None` at the end of the body.
    ///
    /// # Errors
    /// No piece arrived. After [`CallErrorKind::Deadline`] the call can be repeated without losing data.
    pub async fn next(&mut self, timeout: Duration) -> Result<Option<Bytes>, CallErrorKind> {
        let deadline = Instant::now() + timeout;
        loop {
            let frame = rt::timeout_at(deadline, self.body.frame()).await;
            match frame.map_err(|_| CallErrorKind::Deadline)? {
                None => return Ok(None),
                Some(Err(error)) => return Err(CallErrorKind::Connection(error)),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}
