//! The requests of a compaction. Each is idempotent, and fails unless the stream is the incarnation that the first one saw.

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, Uri};

use node::stream::{IncarnationToken, Offset};
use node_transfer::client::remote::LINEARIZABLE;

use super::plan::Offsets;
use crate::cli::{
    IoStreams,
    client::{Server, header, is_json},
    failure::Failure,
    manage,
    retry::Retry,
    target,
};

/// How much is read and buffered at once: 1 MiB.
const PAGE_BYTES: &str = "1048576";

/// One incarnation of a JSON stream.
pub(super) struct Incarnation<'a> {
    server: &'a Server,
    stream: Uri,
    snapshot: Uri,
    retention: Uri,
    token: String,
    content_type: String,
}

impl<'a> Incarnation<'a> {
    pub(super) async fn open(server: &'a Server, url: &Uri, io: &mut IoStreams) -> Result<(Self, Offsets), Failure> {
        let snapshot = target::resource(url, "snapshot")?;
        let retention = target::resource(url, "retention")?;
        let stream = target::with_query(url, &[LINEARIZABLE])?;
        let response = manage::head(server, &stream, io).await?;
        let headers = response.headers();
        let token = header(headers, "stream-incarnation").ok_or_else(|| Failure::unsupported("compaction"))?;
        let content_type = header(headers, "content-type").unwrap_or_default();
        if !is_json(headers) {
            let message = format!("only JSON streams can be compacted, and this one is {content_type}");
            return Err(Failure::refused("not_json", message));
        }
        let incarnation = Self {
            server,
            stream,
            snapshot,
            retention,
            token: token.to_owned(),
            content_type: content_type.to_owned(),
        };
        Ok((incarnation, offsets(headers)?))
    }

    pub(super) fn token(&self) -> Option<IncarnationToken> {
        self.token.parse().ok()
    }

    pub(super) async fn offsets(&self, io: &mut IoStreams) -> Result<Offsets, Failure> {
        match self.send(Method::HEAD, &self.stream, Bytes::new(), io).await {
            // The response to HEAD has no body, and so no reason.
            Err(failure) if failure.is_client_error() => {
                let read = self.get(&self.stream, &[("offset", "now")], io).await;
                Err(read.err().unwrap_or(failure))
            }
            result => offsets(result?.headers()),
        }
    }

    /// The snapshot at this offset, if it is still the newest.
    pub(super) async fn snapshot(&self, offset: Offset, io: &mut IoStreams) -> Result<Bytes, Failure> {
        let offset = offset.to_string();
        let response = self
            .get(&self.snapshot, &[("offset", &offset), LINEARIZABLE], io)
            .await?;
        Ok(response.into_body())
    }

    /// An array of envelopes that begins at `from` and ends at or before `end`, and the offset after it.
    pub(super) async fn page(&self, from: Offset, end: Offset, io: &mut IoStreams) -> Result<(Bytes, Offset), Failure> {
        // A cache ignores the precondition, so the incarnation is also part of the URL.
        let (start, before) = (from.to_string(), format!("{end}~{}", self.token));
        let query = [
            ("offset", start.as_str()),
            ("before", before.as_str()),
            ("envelope", "true"),
            ("max_bytes", PAGE_BYTES),
        ];
        let response = self.get(&self.stream, &query, io).await?;
        let next = offset(response.headers(), "stream-next-offset")?;
        if next <= from || next > end {
            return Err(Failure::invalid_response(&format!(
                "a read from {from} to {end} ended at {next}"
            )));
        }
        Ok((response.into_body(), next))
    }

    pub(super) async fn publish(&self, offset: Offset, snapshot: Bytes, io: &mut IoStreams) -> Result<(), Failure> {
        let len = snapshot.len();
        let url = target::with_query(&self.snapshot, &[("offset", &offset.to_string())])?;
        match self.send(Method::PUT, &url, snapshot, io).await {
            Err(failure) if failure.status() == Some(413) => Err(failure.with_message(format!(
                "the snapshot of {len} bytes exceeds the limit of the server (http.max_snapshot) or of a proxy"
            ))),
            result => result.map(drop),
        }
    }

    /// Trims the data before `offset`, and returns the earliest offset.
    pub(super) async fn trim(&self, before: Offset, io: &mut IoStreams) -> Result<Offset, Failure> {
        let url = target::with_query(&self.retention, &[("offset", &before.to_string())])?;
        let response = self.send(Method::PUT, &url, Bytes::new(), io).await?;
        offset(response.headers(), "stream-earliest-offset")
    }

    async fn get(&self, url: &Uri, query: &[(&str, &str)], io: &mut IoStreams) -> Result<Response<Bytes>, Failure> {
        let url = target::with_query(url, query)?;
        self.send(Method::GET, &url, Bytes::new(), io).await
    }

    async fn send(
        &self,
        method: Method,
        url: &Uri,
        body: Bytes,
        io: &mut IoStreams,
    ) -> Result<Response<Bytes>, Failure> {
        let mut retry = Retry::new(self.server);
        let mut may_have_had_effect = false;
        loop {
            let mut request = Request::builder().method(&method).uri(url);
            request = request.header("stream-incarnation", &self.token);
            if !body.is_empty() {
                request = request.header("content-type", &self.content_type);
            }
            let failure = match self.server.call(request, body.clone()).await {
                Ok(response) => return Ok(response),
                Err(failure) if method.is_safe() => failure.without_effect(),
                Err(failure) if may_have_had_effect => failure.after_unknown_attempt(),
                Err(failure) => failure,
            };
            may_have_had_effect = failure.is_unknown();
            retry.after(failure, io).await?;
        }
    }
}

/// Whether another compactor or retention has changed the stream since its offsets were read.
pub(super) fn is_conflict(failure: &Failure) -> bool {
    matches!(
        failure.code(),
        "snapshot_not_found" | "snapshot_older" | "snapshot_exists" | "offset_trimmed" | "no_snapshot"
    )
}

fn offsets(headers: &HeaderMap) -> Result<Offsets, Failure> {
    let name = "stream-snapshot-offset";
    Ok(Offsets {
        earliest: offset(headers, "stream-earliest-offset")?,
        snapshot: headers.contains_key(name).then(|| offset(headers, name)).transpose()?,
        tail: offset(headers, "stream-next-offset")?,
    })
}

fn offset(headers: &HeaderMap, name: &str) -> Result<Offset, Failure> {
    let offset = header(headers, name).and_then(node::stream::byte_offset);
    offset
        .map(Offset)
        .ok_or_else(|| Failure::invalid_response(&format!("the response lacks a valid {name}")))
}
