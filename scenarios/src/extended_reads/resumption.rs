//! `resumption-safety`: readers that resume at their offset, each in one of four ways, while their stream is recreated.

use http::StatusCode;
use rand::RngExt;
use serde_json::Value;

use super::client::{Call, Client, EventStream, Reply};
use super::records::{JSON, Position, RECREATED, parse_offset};
use super::violation::{CheckError, CheckResult, RESUMPTION};

/// How a request names the incarnation that its offset belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protection {
    Header,
    Cursor,
    LastEventId,
    Offset,
}

const PROTECTIONS: [Protection; 4] = [
    Protection::Header,
    Protection::LastEventId,
    Protection::Offset,
    Protection::Cursor,
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    CatchUp,
    LongPoll,
    /// For so many milliseconds, but at least until it is up to date.
    Sse(u64),
}

/// A reader of one stream.
pub(super) struct Reader {
    stream: &'static str,
    protection: Protection,
    /// The token of the incarnation that it reads, and its position there.
    progress: Option<(String, Position)>,
    /// The header value, cursor, event id or offset with which it resumes. Without one it starts over.
    proof: Option<String>,
}

impl Reader {
    fn new(stream: &'static str, protection: Protection) -> Self {
        Self {
            stream,
            protection,
            progress: None,
            proof: None,
        }
    }

    fn call(&self, mode: Mode, more: &str) -> Call {
        let proof = |protection| self.proof.as_deref().filter(|_| self.protection == protection);
        let offset = match (&self.progress, proof(Protection::Offset)) {
            (_, Some(qualified)) => qualified.to_owned(),
            (Some((_, position)), _) if self.protection != Protection::LastEventId => format!("{:020}", position.next),
            _ => "-1".to_owned(),
        };
        let live = match mode {
            Mode::CatchUp => "",
            Mode::LongPoll => "&live=long-poll",
            Mode::Sse(_) => "&live=sse",
        };
        let target = match proof(Protection::Cursor) {
            Some(cursor) => format!("{}?cursor={cursor}{live}{more}", self.stream),
            None => format!("{}?offset={offset}{live}{more}", self.stream),
        };
        Call::to(RESUMPTION, "GET", &target)
            .header_if("Stream-Incarnation", proof(Protection::Header))
            .header_if("Last-Event-ID", proof(Protection::LastEventId))
    }

    /// Keeps the value that protects the next request.
    fn keep_proof(&mut self, cursor: Option<&str>, next_offset: Option<&str>, event_id: Option<&str>) {
        let Some((token, position)) = &self.progress else {
            return;
        };
        let proof = match self.protection {
            Protection::Header => Some(token.as_str()),
            Protection::Cursor => cursor,
            Protection::LastEventId => event_id,
            Protection::Offset => next_offset,
        };
        let protects = |proof: &&str| proof.ends_with(token.as_str()) && position.next > 0;
        self.proof = proof.filter(protects).map(str::to_owned);
    }
}

impl Client {
    /// A cursor names an incarnation only if it has an offset.
    fn protections(&self) -> &'static [Protection] {
        &PROTECTIONS[..3 + usize::from(self.cluster.shape().config.http.offset_in_cursors)]
    }

    /// One request of a reader, which is sometimes replaced by a new one.
    pub(super) async fn resume_any(&mut self, reader: &mut Option<Reader>) -> CheckResult {
        reader.take_if(|reader| reader.proof.is_none() || self.rng.random_bool(0.05));
        let reader = reader.get_or_insert_with(|| {
            let stream = self.one_of(&[RECREATED[0], RECREATED[1], RECREATED[0], RECREATED[1], JSON]);
            Reader::new(stream, self.one_of(self.protections()))
        });
        let sse = Mode::Sse(self.rng.random_range(0..800));
        let mode = match reader.protection {
            Protection::LastEventId => sse,
            _ => self.one_of(&[Mode::CatchUp, Mode::CatchUp, Mode::LongPoll, sse]),
        };
        let more = self.one_of(&["", "", "&max_bytes=16", "&max_bytes=40", "&consistency=local"]);
        self.resume(reader, mode, more).await.map(drop)
    }

    /// Each protection must be offered, let a reader resume, and stop it once the stream is recreated.
    pub(super) async fn check_every_protection(&mut self) -> CheckResult {
        let stream = self.one_of(&RECREATED);
        self.append_conclusively(stream).await?;
        let mut readers: Vec<_> = self.protections().iter().map(|it| Reader::new(stream, *it)).collect();
        for expected in [StatusCode::OK, StatusCode::OK, StatusCode::PRECONDITION_FAILED] {
            if expected != StatusCode::OK {
                self.recreate(stream).await?;
            }
            for reader in &mut readers {
                let mode = match reader.protection {
                    Protection::LastEventId => Mode::Sse(100),
                    _ => Mode::CatchUp,
                };
                let status = self.resume(reader, mode, "").await?;
                if status != expected || status == StatusCode::OK && reader.proof.is_none() {
                    let Reader { protection, proof, .. } = reader;
                    let reason = format!("{protection:?}: expected {expected}, got {status} with {proof:?}");
                    return Err(CheckError::Interrupted(reason));
                }
            }
        }
        Ok(())
    }

    /// Sends the reader's next request, and returns the status of the response.
    async fn resume(&mut self, reader: &mut Reader, mode: Mode, more: &str) -> CheckResult<StatusCode> {
        let (node, call) = (self.any_node(), reader.call(mode, more));
        if let Mode::Sse(span_ms) = mode {
            let mut events = self.open(node, call).await?;
            if self.is_resumed(reader, &events.head)? {
                self.receive_events(reader, &mut events, span_ms).await?;
            }
            return Ok(events.head.status);
        }
        let reply = self.call(node, call).await?;
        if self.is_resumed(reader, &reply)? {
            if reply.status == StatusCode::OK {
                let from = reader.progress.take().map(|(_, position)| position);
                let page = self.parse_page(&reply, reader.stream, from, false)?;
                if reply.header("Stream-Up-To-Date").is_some() {
                    self.observations().see_up_to_date(&page.source, page.end.next)?;
                }
                reader.progress = Some((page.source.token, page.end));
            }
            reader.keep_proof(reply.header("Stream-Cursor"), reply.header("Stream-Next-Offset"), None);
        }
        Ok(reply.status)
    }

    fn is_resumed(&self, reader: &mut Reader, reply: &Reply) -> CheckResult<bool> {
        let token = reader.progress.as_ref().map(|(token, _)| token.as_str());
        let is_gone = self.is_gone(reply, reader.stream, token, None)?;
        if reply.status == StatusCode::PRECONDITION_FAILED {
            self.observations().counts.rejected_resumptions += 1;
            (reader.progress, reader.proof) = (None, None);
        }
        Ok(!is_gone)
    }

    async fn receive_events(&self, reader: &mut Reader, events: &mut EventStream, span_ms: u64) -> CheckResult {
        let (stream, began_ns) = (reader.stream, self.now_ns());
        let mut until_ns = self.deadline_ns();
        let token = events.head.about(stream)?.token;
        while let Some(block) = self.next_block(events, until_ns).await? {
            let source = events.head.about_incarnation(stream, &token);
            // These streams are never trimmed.
            let (_, position) = reader.progress.get_or_insert((token.clone(), Position::at(0)));
            let mut control = Value::Null;
            match (block.event.as_str(), &block.data) {
                ("data", Some(data)) => {
                    let messages = position.consume(stream, data, false);
                    let messages = messages.map_err(|reason| source.violation(reason))?;
                    self.observations().see_messages(&source, &messages)?;
                }
                ("control", Some(data)) => {
                    control = serde_json::from_str(data).unwrap_or_default();
                    if control["streamNextOffset"].as_str().and_then(parse_offset) != Some(position.next) {
                        let reason = format!("the data ends at {}, but the control event is {data}", position.next);
                        return Err(source.violation(reason).into());
                    }
                    self.observations().see_incarnation(&source)?;
                    if control["upToDate"] == true {
                        self.observations().see_up_to_date(&source, position.next)?;
                        until_ns = (began_ns + span_ms * 1_000_000).max(self.now_ns());
                    }
                }
                // Only an `EventSource` takes notice of a block that has just an id.
                _ if block.id.is_none() || reader.protection != Protection::LastEventId => continue,
                _ => {}
            }
            let [cursor, next_offset] = ["streamCursor", "streamNextOffset"].map(|key| control[key].as_str());
            reader.keep_proof(cursor, next_offset, block.id.as_deref());
        }
        Ok(())
    }
}
