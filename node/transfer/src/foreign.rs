//! Reads a stream with only the requests of the protocol. Its offsets are opaque and a response may have any length, so
//! positions are counted from the beginning, and bodies are streamed.

use bytes::Bytes;
use futures_util::TryStreamExt;
use http::{Request, Response, Uri};

use super::messages::ArrayDecoder;
use crate::{
    Failure, Remote,
    client::{
        remote::Body,
        response::{is_json, is_true, next_offset},
        retry::Attempts,
        target,
    },
};

#[derive(Default)]
pub(super) struct ForeignReader {
    /// The server's offset of the current response, unless that is the first; and the position there.
    start: (Option<String>, u64),
    response: Option<(Response<Body>, ArrayDecoder)>,
    /// The stored bytes before the next chunk.
    position: u64,
    is_at_tail: bool,
}

impl ForeignReader {
    pub(super) async fn read(&mut self, remote: &Remote, url: &Uri, position: u64) -> Result<Bytes, Failure> {
        if position < self.start.1 {
            *self = Self::default();
        } else if position < self.position {
            self.response = None;
        }
        let mut attempts = Attempts::default();
        while !self.is_at_tail {
            match self.next(remote, url).await {
                Ok(chunk) if self.position > position => {
                    return Ok(chunk.slice(chunk.len() - (self.position - position) as usize..));
                }
                Ok(_) => {}
                Err(failure) => remote.pause(&mut attempts, failure).await?,
            }
        }
        Ok(Bytes::new())
    }

    /// The next chunk, which may be empty. After a failure, the current response is requested again.
    async fn next(&mut self, remote: &Remote, url: &Uri) -> Result<Bytes, Failure> {
        let Some((mut response, mut decoder)) = self.response.take() else {
            let url = target::with_query(url, &[("offset", self.start.0.as_deref().unwrap_or("-1"))])?;
            let request = Request::get(url).header("cache-control", "no-cache");
            self.response = Some((remote.server.open(request).await?, ArrayDecoder::default()));
            self.position = self.start.1;
            return Ok(Bytes::new());
        };
        if let Some(mut chunk) = response.body_mut().try_next().await? {
            if is_json(response.headers()) {
                chunk = decoder.push(&chunk)?;
            }
            self.position += chunk.len() as u64;
            self.response = Some((response, decoder));
            return Ok(chunk);
        }
        decoder.finish()?;
        let headers = response.headers();
        let next = Some(next_offset(headers)?);
        self.is_at_tail = is_true(headers, "stream-up-to-date") || is_true(headers, "stream-closed");
        if !self.is_at_tail && next == self.start.0 {
            return Err(Failure::invalid_response(
                "a read neither advanced nor reached the end of the stream",
            ));
        }
        self.start = (next, self.position);
        Ok(Bytes::new())
    }
}
