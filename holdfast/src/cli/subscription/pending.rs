//! The data of a stream between a subscription's cursor and the tail in a wake.

use std::io::Write;

use bytes::Bytes;
use holdfast_hot_path::decode::json_messages;

use super::lease::WakeLink;
use crate::cli::{
    IoStreams,
    client::{Server, is_json},
    failure::Failure,
    retry::Retry,
    source::Position,
    target,
};

/// How much is read and buffered at once: 4 MiB.
const CHUNK_BYTES: u32 = 4 << 20;

/// Reads pending data, one response at a time.
pub(super) struct PendingData<'a> {
    server: &'a Server,
    link: &'a WakeLink,
    position: Position,
    /// The offset of the first chunk: the cursor, unless the data there was trimmed.
    pub(super) start: String,
    /// The offset after the last chunk.
    pub(super) end: String,
    /// Whether the first chunk is the only one.
    is_bounded: bool,
}

impl<'a> PendingData<'a> {
    pub(super) fn new(server: &'a Server, link: &'a WakeLink, max_bytes: Option<u32>) -> Result<Self, Failure> {
        let stream = target::named_stream(&server.url, &link.path)?;
        let chunk_bytes = max_bytes.unwrap_or(CHUNK_BYTES).to_string();
        let query = [
            ("before", link.tail_offset.as_str()),
            ("max_bytes", chunk_bytes.as_str()),
            // A stale replica may lack the data that the wake announces.
            ("consistency", "linearizable"),
        ];
        Ok(Self {
            server,
            link,
            position: Position::at(target::with_query(&stream, &query)?, link.acked_offset.clone())
                .in_incarnation(link.incarnation.clone()),
            start: link.acked_offset.clone(),
            end: link.tail_offset.clone(),
            is_bounded: max_bytes.is_some(),
        })
    }

    /// The first chunk. Data that retention has deleted is skipped with a warning, or the cursor could never move again.
    pub(super) async fn first(&mut self, io: &mut IoStreams) -> Result<Option<Bytes>, Failure> {
        loop {
            let failure = match self.next(io).await {
                Err(failure) if failure.code() == "offset_trimmed" => failure,
                result => return result,
            };
            let earliest = failure.field("earliest").as_str();
            let Some(earliest) = earliest.filter(|earliest| *earliest > self.start.as_str()) else {
                return Err(failure);
            };
            let _ = writeln!(
                io.stderr,
                "holdfast: {}: skipping offsets {} to {earliest}, which were trimmed",
                self.link.path, self.start
            );
            earliest.clone_into(&mut self.start);
            earliest.clone_into(&mut self.position.offset);
        }
    }

    /// The next chunk, with JSON messages one per line; `None` at the end.
    pub(super) async fn next(&mut self, io: &mut IoStreams) -> Result<Option<Bytes>, Failure> {
        // The protocol's offsets sort as text.
        if self.position.offset >= self.end {
            return Ok(None);
        }
        let mut retry = Retry::new(self.server);
        let response = loop {
            match self.server.call(self.position.request(None)?, "").await {
                Ok(response) => break response,
                Err(failure) => retry.after(failure, io).await?,
            }
        };
        let from = self.position.offset.clone();
        self.position.advance(response.headers())?;
        if self.position.offset <= from {
            return Err(Failure::invalid_response("the stream ends before the tail in the wake"));
        }
        if self.is_bounded {
            self.end.clone_from(&self.position.offset);
        }
        if !is_json(response.headers()) {
            return Ok(Some(response.into_body()));
        }
        let messages = json_messages(response.body())
            .ok_or_else(|| Failure::invalid_response("the response for a JSON stream is not an array"))?;
        let lines = messages.into_iter().flat_map(|message| [message, b"\n"]);
        Ok(Some(lines.collect::<Vec<&[u8]>>().concat().into()))
    }
}

/// Whether a read failed because the stream was deleted or recreated after its wake began.
pub(super) fn is_gone(failure: &Failure) -> bool {
    failure.is_not_found() || (matches!(failure.status(), Some(410 | 412)) && failure.code() != "offset_trimmed")
}
