//! Random changes of the streams that are transferred, and what a copy must have in common with its source.

use node::copy_api::{Page, StreamState};
use serde_json::{Value, json};

use super::client::Client;

/// The stored length of a record, in a JSON stream and in any other.
const RECORD_BYTES: u64 = 13;

impl Client {
    /// Unique records for one append. They count in the order of time, and so serve as epochs and as `Stream-Seq`.
    fn records(&self, content_type: &str) -> (String, String) {
        let number = (1_000_000_000 + self.appends.replace(self.appends.get() + 1)).to_string();
        let records = vec![format!("\"{number}\""); self.draw(1..4) as usize];
        match content_type {
            "application/json" => (number, format!("[{}]", records.join(","))),
            _ => (number, records.join("\n") + "\n"),
        }
    }

    /// Creates a stream with one append.
    pub(super) async fn create(&self, path: &str, content_type: &str, options: &[(&str, &str)]) {
        let (headers, (_, body)) = (
            [&[("content-type", content_type)], options].concat(),
            self.records(content_type),
        );
        self.send(&format!("PUT /v1/stream/{path}"), &headers, &body).await;
    }

    /// Sends a request that cannot affect a later incarnation, however late it arrives.
    async fn write(&self, state: &StreamState, line: String, headers: &[(&str, &str)], body: &str) -> u16 {
        let token = state.version.incarnation.to_string();
        let common = [("stream-incarnation", &*token), ("content-type", &state.content_type)];
        let headers = [&common, headers].concat();
        self.send(&line, &headers, body).await.status().as_u16()
    }

    /// Appends with a new `Stream-Seq`, in a new epoch of a producer, or with both. Each makes a retry harmless.
    pub(super) async fn append(&self, path: &str, closes: bool) {
        let Some(state) = self.state(path).await else { return };
        let ((number, body), id) = (self.records(&state.content_type), self.one_of(&["a", "b", "transient"]));
        let (has_producer, mut headers) = (!self.one_in(4), Vec::new());
        if has_producer {
            headers.extend([("producer-id", id), ("producer-epoch", &number), ("producer-seq", "0")]);
            headers.extend((id == "transient").then_some(("producer-transient", "true")));
        }
        headers.extend((!has_producer || self.one_in(2)).then_some(("stream-seq", &*number)));
        headers.extend(closes.then_some(("stream-closed", "true")));
        headers.extend(
            (closes && self.one_in(2))
                .then_some(("stream-close-reason", self.one_of(&["complete", "failed", "cancelled"]))),
        );
        let line = format!("POST /v1/stream/{path}");
        self.write(&state, line, &headers, &body).await;
    }

    /// Publishes a unique snapshot at the tail, unless there is one, which a late request could replace.
    pub(super) async fn publish(&self, path: &str) -> Option<StreamState> {
        let state = self.state(path).await?;
        if state.snapshot.as_ref().is_none_or(|it| it.offset < state.tail_offset) {
            let line = format!("PUT /v1/snapshot/{path}?offset={}", state.tail_offset);
            self.write(&state, line, &[], &self.records(&state.content_type).1)
                .await;
        }
        Some(state)
    }

    /// Publishes a snapshot, and trims at any record, which may be within an append.
    pub(super) async fn trim(&self, path: &str) {
        let Some(state) = self.publish(path).await else { return };
        let tail = state.tail_offset;
        let end = self.draw(state.earliest_offset..tail + RECORD_BYTES) / RECORD_BYTES * RECORD_BYTES;
        let line = format!("PUT /v1/retention/{path}?offset={end}");
        self.write(&state, line, &[], "").await;
    }

    pub(super) async fn delete(&self, path: &str) {
        let Some(state) = self.state(path).await else { return };
        self.write(&state, format!("DELETE /v1/stream/{path}"), &[], "").await;
    }

    /// A page, its data and the snapshot; `None` if the stream does not exist.
    async fn page(&self, path: &str, query: &str) -> Option<(Page, String, String)> {
        let response = self.send(&format!("GET /v1/copy/{path}?{query}"), &[], "").await;
        (!matches!(response.status().as_u16(), 404 | 410)).then(|| {
            let (page, data, blob) = Page::decode(response.body()).unwrap_or_else(|_| panic!("{path}: {response:?}"));
            (page, data.escape_ascii().to_string(), blob.escape_ascii().to_string())
        })
    }

    pub(super) async fn state(&self, path: &str) -> Option<StreamState> {
        Some(self.page(path, "max_bytes=0").await?.0.stream)
    }

    /// The state, and the content of the snapshot.
    pub(super) async fn contents(&self, path: &str) -> Option<(StreamState, String)> {
        let (page, _, blob) = self.page(path, "snapshot=true").await?;
        Some((page.stream, blob))
    }

    /// A value that changes whenever the stream is written, trimmed or replaced.
    pub(super) async fn version(&self, path: &str) -> Value {
        let state = self.state(path).await;
        json!(state.map(|it| (it.version.incarnation, it.etag, it.earliest_offset, it.snapshot)))
    }

    /// The `content` of a stream at rest, which every copy keeps, and the parts that a faithful one keeps. Those with
    /// `public` come from the routes of ordinary clients, so that a defect of `/v1/copy` cannot hide on both sides.
    pub(super) async fn observe(&self, path: &str) -> Option<Value> {
        let (mut page, mut data, blob) = self.page(path, "snapshot=true&producers=").await?;
        let (state, mut appends, mut producers) = (page.stream.clone(), Vec::new(), Vec::new());
        loop {
            appends.append(&mut page.appends);
            producers.append(&mut page.producers.producers);
            let offset = state.earliest_offset + appends.iter().map(|append| append.len).sum::<u64>();
            let query = match &page.producers.next {
                Some(next) => format!("offset={offset}&producers={next}"),
                None if offset < state.tail_offset => format!("offset={offset}"),
                None => break,
            };
            let next = self.page(path, &query).await?;
            (page, data) = (next.0, data + &next.1);
        }
        // The last messages with their times, or the last two appends.
        let has_envelopes = state.content_type == "application/json";
        let line = format!("GET /v1/stream/{path}?tail=2&envelope={has_envelopes}");
        let last = self.send(&line, &[], "").await.body().escape_ascii().to_string();
        let last = last.replace(&format!("~{}", state.version.incarnation), "");
        // It is never stored: it gets 403 if the producer is known, and 412 otherwise.
        let stale = [("producer-id", "a"), ("producer-epoch", "0"), ("producer-seq", "0")];
        let stale = [&stale[..], &[("if-match", "\"never\"")]].concat();
        let rejection = self.write(&state, format!("POST /v1/stream/{path}"), &stale, "1").await;
        let (lengths, times): (Vec<_>, Vec<_>) = appends.iter().map(|it| (it.len, it.time_ms)).unzip();
        let writer = state.writer;
        Some(json!({
            "content": [state.content_type, state.earliest_offset, data, state.snapshot, blob, state.ttl_seconds,
                state.expires_at, state.retention_age_seconds, state.retention_bytes,
                writer.closed, writer.close_reason],
            "writers": [producers, writer.stream_seq, writer.idle_timeout_seconds, writer.closed_by],
            "boundaries": lengths, "times": times, "public read": last, "public fencing": rejection,
        }))
    }
}
