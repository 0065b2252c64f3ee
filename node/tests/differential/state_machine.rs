//! The stream state machine alone, with rows and bytes in memory: no node, log or HTTP.
//!
//! It doesn't answer requests that are malformed, or whose answer depends on other modules.

mod fork;

use std::collections::BTreeMap;

use bytes::Bytes;
use node::stream::{
    Append, Command, Condition, Create, Delete, ForkChange, ForkIntent, Lifetime, LogPosition, Offset, Op, Outcome,
    PRODUCER_NUMBER_MAX, ProducerState, ProducerTuple, ReadPlan, ReadPosition, ReadRefusal, Reference, Refusal,
    Retention, RowChange, StateRead, StreamName, StreamPosition, StreamRow, Token, WriteOptions, apply, is_json, plan,
};
use serde_json::Value;

use crate::{
    answer::{Answer, Offsets},
    events,
    step::{EXPIRES_AT, Step, TokenRef},
};

#[derive(Default)]
pub(crate) struct StateMachine {
    streams: BTreeMap<usize, StreamState>,
    intents: BTreeMap<u64, ForkIntent>,
    references: BTreeMap<(u64, Token), Reference>,
    index: u64,
}

#[derive(Default)]
struct StreamState {
    row: Option<StreamRow>,
    producer_states: BTreeMap<(u64, String), ProducerState>,
    /// All its bytes, including those of its source.
    bytes: Vec<u8>,
    /// The ends of its appends.
    ends: Vec<u64>,
    offsets: Offsets,
    tags: Offsets,
}

impl StateMachine {
    /// The answer of the state machine, if it determines one.
    pub(crate) fn answer(&mut self, step: &Step) -> Option<Answer> {
        if !step.is_write() {
            return self.streams.entry(step.stream).or_default().answer_read(step);
        }
        let tags = &self.streams.entry(step.stream).or_default().tags;
        let if_match = match &step.if_match {
            None => None,
            Some(TokenRef::Literal(text)) => Some(Condition::parse(text).ok()?),
            Some(TokenRef::Answered(ago)) => Some(Condition::parse(tags.answered(*ago)).ok()?),
        };
        let outcome = match &step.fork {
            Some(fork) => return self.fork(step, fork, if_match),
            None => {
                let (op, body) = operation(step, if_match)?;
                let outcome = self.apply(step.stream, op, body);
                self.release_sources(outcome)
            }
        };
        Some(
            self.streams
                .entry(step.stream)
                .or_default()
                .answer_write(step, &outcome),
        )
    }

    /// Applies a command, and stores the transition.
    fn apply(&mut self, stream: usize, op: Op, body: String) -> Outcome {
        self.index += 1;
        let command = Command {
            now_ms: 1,
            stream: name(stream),
            op,
            options: WriteOptions::default(),
            external_body: None,
            body: Bytes::from(body),
        };
        let (intent, reference) = match &command.op {
            Op::Fork(op) => (op.intent(), op.reference()),
            _ => (None, None),
        };
        let state = self.streams.entry(stream).or_default();
        let claim_of = |row: &StreamRow| Some((row.incarnation, command.producer()?.id.clone()));
        let producer_state = state.row.as_ref().and_then(claim_of);
        let loaded = StateRead {
            row: state.row.as_ref(),
            producer_state: producer_state.and_then(|key| state.producer_states.get(&key)),
            intent: intent.and_then(|token| self.intents.get(&token)),
            reference: reference.and_then(|key| self.references.get(&key)),
            ..StateRead::default()
        };
        let log_position = LogPosition {
            index: self.index,
            last_now_ms: 1,
        };
        let transition = apply(loaded, &command, log_position);
        if transition.dropped.is_some() {
            state.bytes.clear();
            state.ends.clear();
        }
        match transition.row {
            RowChange::Keep => {}
            RowChange::Put(row) => state.row = Some(row),
            RowChange::Delete => state.row = None,
        }
        if let (Some(producer_state), Some(key)) = (transition.producer_state, state.row.as_ref().and_then(claim_of)) {
            state.producer_states.insert(key, producer_state);
        }
        if let Some(stored) = transition.stored {
            assert_eq!(
                stored.offset.0,
                state.bytes.len() as u64,
                "the append is stored at the tail"
            );
            state.bytes.extend(&command.body);
            state.ends.push(state.bytes.len() as u64);
        }
        for change in transition.forks {
            match change {
                ForkChange::ForkIntent(token, Some(intent)) => drop(self.intents.insert(token, intent)),
                ForkChange::ForkIntent(token, None) => drop(self.intents.remove(&token)),
                ForkChange::Reference(incarnation, token, Some(reference)) => {
                    drop(self.references.insert((incarnation, token), reference));
                }
                ForkChange::Reference(incarnation, token, None) => drop(self.references.remove(&(incarnation, token))),
            }
        }
        transition.outcome
    }
}

impl StreamState {
    /// Converts an outcome into an HTTP answer.
    fn answer_write(&mut self, step: &Step, outcome: &Outcome) -> Answer {
        let mut answer = Answer::default();
        let mut put = |name, value: String| drop(answer.headers.insert(name, value));
        put("x-content-type-options", "nosniff".to_owned());
        answer.status = match outcome {
            Outcome::Created { .. } => {
                self.tags.forget();
                // A fork keeps its inherited offsets.
                if step.fork.is_none() {
                    self.offsets.forget();
                }
                put("location", format!("/v1/stream/S-{}", step.stream));
                201
            }
            Outcome::Exists { .. } => 200,
            Outcome::Appended { producer: Some(_), .. } if !step.body.is_empty() => 200,
            Outcome::Refused(refusal) => {
                match refusal {
                    Refusal::Fenced { epoch } => put("producer-epoch", epoch.to_string()),
                    Refusal::Gap { expected, received } => {
                        put("producer-expected-seq", expected.to_string());
                        put("producer-received-seq", received.to_string());
                    }
                    _ => {}
                }
                match refusal {
                    // A tombstone reserves its name.
                    Refusal::Gone if step.method == "PUT" => 409,
                    refusal => status(refusal),
                }
            }
            _ => 204,
        };
        if let Outcome::Appended { producer: Some(by), .. } | Outcome::Duplicate { producer: by, .. } = outcome {
            put("producer-epoch", by.epoch.to_string());
            put("producer-seq", by.seq.to_string());
        }
        if let (Outcome::Created { .. } | Outcome::Exists { .. }, Some(row)) = (outcome, &self.row) {
            put("content-type", row.content_type.clone());
            add_lifetime(&mut answer, row);
        }
        if let Some(position) = outcome.position() {
            self.add_position(&mut answer, position);
            if answer.ok() {
                self.tags.name(&position.etag().to_string());
            }
        }
        answer
    }

    fn add_position(&mut self, answer: &mut Answer, position: &StreamPosition) {
        let next = self.offsets.name(&position.tail.to_string());
        answer.headers.insert("stream-next-offset", next);
        if position.closed {
            answer.headers.insert("stream-closed", "true".to_owned());
        }
    }

    /// Answers GET and HEAD.
    fn answer_read(&mut self, step: &Step) -> Option<Answer> {
        let read_from = match &step.offset {
            _ if step.unless_same || step.live == Some("later") => return None,
            None if step.live.is_some() => return None,
            None => ReadPosition::Start,
            Some(TokenRef::Literal(text)) => Offset::parse(text).ok()?,
            Some(TokenRef::Answered(ago)) => Offset::parse(self.offsets.answered(*ago)).ok()?,
        };
        let mut answer = Answer::default();
        let nosniff = ("x-content-type-options", "nosniff".to_owned());
        answer.headers.extend([nosniff]);
        let row = match self.row.clone() {
            Some(row) if !row.is_tombstone => row,
            absent => {
                answer.status = if absent.is_some() { 410 } else { 404 };
                return Some(answer);
            }
        };
        answer.status = 200;
        answer.headers.insert("content-type", row.content_type.clone());
        if step.method == "HEAD" {
            add_lifetime(&mut answer, &row);
            self.add_position(&mut answer, &row.position());
            self.tags.name(&row.position().etag().to_string());
            return Some(answer);
        }
        add_lifetime(&mut answer, &row);
        match plan(&row, read_from, u64::MAX) {
            Ok(plan) if step.live == Some("sse") => self.add_events(&mut answer, &row, plan),
            Ok(plan) => {
                let waits = step.live == Some("long-poll");
                answer.headers.insert("stream-cursor", "some".to_owned());
                if waits && plan.is_empty() {
                    answer.status = 204;
                    answer.headers.remove("content-type");
                }
                let bytes = &self.bytes[plan.start.0 as usize..plan.end.0 as usize];
                answer.body = if answer.status == 204 {
                    Vec::new()
                } else if is_json(&row.content_type) {
                    array(bytes)
                } else {
                    bytes.to_vec()
                };
                let next = self.offsets.name(&plan.end.to_string());
                answer.headers.insert("stream-next-offset", next);
                if plan.at_tail {
                    answer.headers.insert("stream-up-to-date", "true".to_owned());
                }
                if plan.closed {
                    answer.headers.insert("stream-closed", "true".to_owned());
                }
            }
            Err(ReadRefusal::BeyondTail { tail }) => {
                answer.status = 400;
                answer.headers.retain(|name, _| !name.starts_with("stream-"));
                let next = self.offsets.name(&tail.to_string());
                answer.headers.insert("stream-next-offset", next);
            }
            Err(ReadRefusal::Trimmed { .. }) => answer.status = 410,
        }
        Some(answer)
    }
}

impl StreamState {
    /// Adds the joined data and the last control event of a read by server-sent events.
    fn add_events(&mut self, answer: &mut Answer, row: &StreamRow, plan: ReadPlan) {
        let text = row.content_type.starts_with("text/");
        let bytes = &self.bytes[plan.start.0 as usize..plan.end.0 as usize];
        answer.headers.retain(|name, _| !name.starts_with("stream-"));
        let mut put = |name, value: String| drop(answer.headers.insert(name, value));
        put("content-type", "text/event-stream".to_owned());
        put("stream-next-offset", "some".to_owned());
        put("streamNextOffset", self.offsets.name(&plan.end.to_string()));
        if plan.closed {
            put("streamClosed", "true".to_owned());
        } else {
            put("streamCursor", "some".to_owned());
            put("upToDate", "true".to_owned());
        }
        answer.body = if is_json(&row.content_type) {
            let array = String::from_utf8_lossy(&array(bytes)).into_owned();
            events::messages(&[array]).expect("what was stored is JSON")
        } else if text {
            // Clients get every line end of an event as a line feed.
            let text = String::from_utf8_lossy(bytes);
            text.replace("\r\n", "\n").replace('\r', "\n").into_bytes()
        } else {
            put("stream-sse-data-encoding", "base64".to_owned());
            bytes.to_vec()
        };
    }
}

fn name(stream: usize) -> StreamName {
    StreamName::flat(&format!("s{stream}")).expect("a valid name")
}

/// Adds the lifetime. Sequences use only one expiry time.
fn add_lifetime(answer: &mut Answer, row: &StreamRow) {
    let (name, value) = match row.lifetime {
        Lifetime::Forever => return,
        Lifetime::Ttl { ms } => ("stream-ttl", (ms / 1000).to_string()),
        Lifetime::ExpiresAt { .. } => ("stream-expires-at", EXPIRES_AT.to_owned()),
    };
    answer.headers.insert(name, value);
}

fn status(refusal: &Refusal) -> u16 {
    match refusal {
        Refusal::NotFound => 404,
        Refusal::Gone => 410,
        Refusal::Conflict { .. }
        | Refusal::Closed { .. }
        | Refusal::ContentType { .. }
        | Refusal::StreamSeq { .. }
        | Refusal::Gap { .. }
        | Refusal::TooManyProducers => 409,
        Refusal::Fenced { .. } => 403,
        Refusal::IfMatch { .. } => 412,
        Refusal::Full => 413,
        _ => 400,
    }
}

/// The operation and the body of a valid request.
fn operation(step: &Step, if_match: Option<Condition>) -> Option<(Op, String)> {
    let closed = closed(step);
    let content_type = step.header("content-type");
    if content_type.is_some_and(|value| !value.contains('/')) || step.header("stream-fork-sub-offset").is_some() {
        return None;
    }
    let mut body = step.body.clone();
    let op = match step.method {
        "DELETE" => Op::Delete(Delete { if_match }),
        "PUT" => {
            let content_type = content_type.unwrap_or("application/octet-stream").to_owned();
            if is_json(&content_type) && !body.is_empty() {
                body = messages(&body)?;
            }
            Op::Create(Create {
                content_type,
                closed,
                if_match,
                lifetime: lifetime(step)?,
                retention: Retention::default(),
                retention_default: Retention::default(),
                registry_index: 0,
            })
        }
        _ => {
            if body.is_empty() && !closed || !body.is_empty() && content_type.is_none() {
                return None;
            }
            if content_type.is_some_and(is_json) && !body.is_empty() {
                body = messages(&body).filter(|messages| !messages.is_empty())?;
            }
            Op::Append(Append {
                content_type: content_type.map(str::to_owned),
                close: closed,
                producer: producer(step)?,
                seq: step.header("stream-seq").map(str::to_owned),
                if_match,
            })
        }
    };
    Some((op, body))
}

/// Whether `Stream-Closed` is `true`; any other value counts as absent.
fn closed(step: &Step) -> bool {
    step.header("stream-closed")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// `None` for invalid headers, `Some(None)` without a producer.
#[expect(clippy::option_option, reason = "a missing producer and an invalid one differ")]
fn producer(step: &Step) -> Option<Option<ProducerTuple>> {
    let headers = ["producer-id", "producer-epoch", "producer-seq"].map(|name| step.header(name));
    let [Some(id), Some(epoch), Some(seq)] = headers else {
        return headers.iter().all(Option::is_none).then_some(None);
    };
    let number = |text: &str| text.parse().ok().filter(|number| *number <= PRODUCER_NUMBER_MAX);
    let (epoch, seq) = (number(epoch)?, number(seq)?);
    (!id.is_empty()).then(|| {
        Some(ProducerTuple {
            id: id.to_owned(),
            epoch,
            seq,
        })
    })
}

fn lifetime(step: &Step) -> Option<Lifetime> {
    match (step.header("stream-ttl"), step.header("stream-expires-at")) {
        (None, None) => Some(Lifetime::Forever),
        (Some(ttl), None) if !ttl.starts_with('0') => {
            let seconds: u64 = ttl.parse().ok()?;
            Some(Lifetime::Ttl { ms: seconds * 1000 })
        }
        (None, Some(EXPIRES_AT)) => Some(Lifetime::ExpiresAt { ms: 4_070_908_800_000 }),
        _ => None,
    }
}

/// The messages of a JSON text, one per line.
fn messages(text: &str) -> Option<String> {
    let messages = match serde_json::from_str(text).ok()? {
        Value::Array(messages) => messages,
        message => vec![message],
    };
    Some(messages.iter().map(|message| format!("{message}\n")).collect())
}

fn array(lines: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(lines);
    let messages: Vec<&str> = text.lines().collect();
    format!("[{}]", messages.join(",")).into_bytes()
}
