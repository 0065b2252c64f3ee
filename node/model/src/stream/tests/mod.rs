//! Tests of the stream state machine: one file for each part of the protocol, mostly as tables of commands and
//! outcomes.

mod append;
mod bucket;
mod close;
mod codec;
mod condition;
mod copy;
mod create;
mod fork;
mod incarnation;
mod json_mode;
mod lifecycle;
mod lifetime;
mod property;
mod reconcile;
mod retention;
mod retention_change;
mod snapshot;
mod spelling;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::stored::tests::{assert_reads, hex, unhex};
use super::*;

/// One stream with its rows and bytes, as the replicated state machine stores them.
#[derive(Debug, Clone, Default, PartialEq)]
struct TestStream {
    row: Option<StreamRow>,
    producer_states: BTreeMap<(u64, String), ProducerState>,
    bytes: Vec<u8>,
    /// Blobs that are being uploaded.
    uploads: BTreeMap<u64, BlobRow>,
    /// The bytes of all blobs that are not garbage.
    blobs: BTreeMap<u64, Vec<u8>>,
    log_position: u64,
    last_now_ms: u64,
    restores: u64,
}

impl TestStream {
    /// Applies a command, and stores what the transition says. The token of the outcome is verified and removed, so that
    /// outcomes can be compared with rows.
    fn apply(&mut self, command: &Command) -> Outcome {
        let transition = self.evaluate(command);
        self.log_position += 1;
        self.last_now_ms = transition.now_ms;
        if let Some(incarnation) = transition.dropped {
            self.producer_states.retain(|(of, _), _| *of != incarnation);
            self.bytes.clear();
        }
        match transition.row {
            RowChange::Keep => {}
            RowChange::Put(row) => self.row = Some(row),
            RowChange::Delete => self.row = None,
        }
        if let Some(id) = transition.evicted_producer {
            let incarnation = self.position().incarnation;
            let producer_state = self
                .producer_states
                .remove(&(incarnation, id))
                .expect("an evicted producer was known");
            self.producer_states
                .insert((incarnation, EVICTED_PRODUCERS.to_owned()), producer_state);
        }
        if let Some(producer_state) = transition.producer_state {
            let incarnation = self
                .row
                .as_ref()
                .expect("a producer state belongs to a stream")
                .incarnation;
            let id = command
                .producer()
                .expect("a producer state belongs to a producer")
                .id
                .clone();
            self.producer_states
                .insert((incarnation, producer_state.row_id(&id).into_owned()), producer_state);
        }
        for (id, state) in transition.imported.into_iter().flat_map(|imported| imported.producers) {
            let key = (self.position().incarnation, state.row_id(&id).into_owned());
            self.producer_states.insert(key, state);
        }
        if let Some((blob, row)) = transition.blobs.put {
            self.blobs.entry(blob).or_default();
            self.uploads.insert(blob, row);
        }
        if let Some(blob) = transition.blobs.ended {
            assert!(self.uploads.remove(&blob).is_some(), "an upload ends once");
        }
        for blob in transition.blobs.dropped {
            assert!(self.blobs.remove(&blob).is_some(), "a blob is garbage once");
        }
        if let Some(stored) = transition.stored
            && let Some(blob) = self.blobs.get_mut(&stored.incarnation)
        {
            assert_eq!(stored.offset.0, blob.len() as u64, "stored where the blob ended");
            blob.extend(&command.body);
        } else if let Some(stored) = transition.stored {
            assert_eq!(
                stored.offset.0,
                self.bytes.len() as u64,
                "stored where the stream ended"
            );
            assert_eq!(stored.len, command.body.len() as u64);
            assert_eq!(Some(stored.incarnation), self.row.as_ref().map(|row| row.incarnation));
            self.bytes.extend(&command.body);
        }
        let mut outcome = transition.outcome;
        if let Some(position) = outcome.position() {
            let row = self.row.as_ref().expect("a position belongs to a stream");
            assert_eq!(
                position.token,
                Some(IncarnationToken::of(&command.stream, row, self.restores))
            );
        }
        outcome.set_token(None);
        outcome
    }

    fn evaluate(&self, command: &Command) -> Transition {
        let incarnation = self.row.as_ref().map(|row| row.incarnation);
        let known = || {
            self.producer_states
                .iter()
                .filter(|((of, _), _)| Some(*of) == incarnation)
        };
        let idlest = known().filter(|((_, id), _)| id != EVICTED_PRODUCERS);
        let find = |id: &str| {
            let row = self.row.as_ref()?;
            let get = |id: &str| Ok::<_, ()>(self.producer_states.get(&(row.incarnation, id.to_owned())).copied());
            row.find_producer(id, ProducerLimit::default(), get).unwrap()
        };
        let producer_state = command.producer().and_then(|tuple| find(&tuple.id));
        let imported_producers = match &command.op {
            Op::Import(import) => import.producers.iter().map(|producer| find(&producer.id)).collect(),
            _ => Vec::new(),
        };
        let log_position = LogPosition {
            index: self.log_position + 1,
            last_now_ms: self.last_now_ms,
        };
        apply(
            StateRead {
                row: self.row.as_ref(),
                producer_state: producer_state.as_ref(),
                has_evicted_producers: known().any(|((_, id), _)| id == EVICTED_PRODUCERS),
                imported_producers: &imported_producers,
                idlest: idlest
                    .map(|((_, id), producer_state)| (id.as_str(), producer_state.used_ms))
                    .min_by_key(|(id, since)| (*since, *id)),
                blob: command.blob().and_then(|blob| self.uploads.get(&blob)),
                uploads: self.uploads.len(),
                restores: self.restores,
                ..StateRead::default()
            },
            command,
            log_position,
        )
    }

    /// A stream of this type.
    fn stream(content_type: &str) -> Self {
        let mut state = Self::default();
        assert!(matches!(state.apply(&create(content_type)), Outcome::Created { .. }));
        state
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes).expect("tests write text")
    }

    fn position(&self) -> StreamPosition {
        self.row.as_ref().expect("there").position()
    }

    fn token(&self) -> IncarnationToken {
        IncarnationToken::of(&delete().stream, self.row.as_ref().expect("there"), self.restores)
    }

    /// The present entity tag.
    fn tag(&self) -> String {
        self.position().etag().to_string()
    }
}

fn command(op: Op) -> Command {
    Command {
        now_ms: 1_000,
        ..Command::new(StreamName::flat("log").expect("legal"), op, Bytes::new())
    }
}

/// `PUT` without a body.
fn create(content_type: &str) -> Command {
    command(Op::Create(Create {
        content_type: content_type.to_owned(),
        closed: false,
        if_match: None,
        lifetime: Lifetime::Forever,
        retention: Retention::default(),
        retention_default: Retention::default(),
        registry_index: 0,
    }))
}

/// `POST` of a text body.
fn append(body: &str) -> Command {
    let content_type = (!body.is_empty()).then(|| "text/plain".to_owned());
    command(Op::Append(Append {
        content_type,
        close: false,
        producer: None,
        seq: None,
        if_match: None,
    }))
    .body(body)
}

/// `POST` that closes, with a body or without.
fn close(body: &str) -> Command {
    append(body).closed()
}

/// `DELETE`.
fn delete() -> Command {
    command(Op::Delete(Delete { if_match: None }))
}

/// Adds headers to a command.
impl Command {
    fn at(self, now_ms: u64) -> Self {
        Self { now_ms, ..self }
    }

    fn with_lifetime(mut self, lifetime: Lifetime) -> Self {
        self.create().lifetime = lifetime;
        self
    }

    fn with_retention(mut self, retention: Retention) -> Self {
        self.create().retention = retention;
        self
    }

    fn create(&mut self) -> &mut Create {
        match &mut self.op {
            Op::Create(create) => create,
            other => panic!("no create: {other:?}"),
        }
    }

    fn body(self, body: &str) -> Self {
        Self {
            body: Bytes::copy_from_slice(body.as_bytes()),
            ..self
        }
    }

    fn closed(mut self) -> Self {
        match &mut self.op {
            Op::Create(create) => create.closed = true,
            Op::Append(append) => append.close = true,
            other => panic!("it does not close: {other:?}"),
        }
        self
    }

    fn by(mut self, id: &str, epoch: u64, seq: u64) -> Self {
        let tuple = ProducerTuple {
            id: id.to_owned(),
            epoch,
            seq,
        };
        match &mut self.op {
            Op::Append(append) => append.producer = Some(tuple),
            _ => self.sequence().producer = Some(tuple),
        }
        self
    }

    fn seq(mut self, seq: &str) -> Self {
        match &mut self.op {
            Op::Append(append) => append.seq = Some(seq.to_owned()),
            _ => self.sequence().seq = Some(seq.to_owned()),
        }
        self
    }

    /// The sequence headers of a `PUT`, which are added if it has none.
    fn sequence(&mut self) -> &mut SequenceHeaders {
        let sequenced = |kind| {
            Op::SequencedCreate(Box::new(SequencedCreate {
                kind,
                sequence: SequenceHeaders::default(),
            }))
        };
        match &self.op {
            Op::Create(create) => self.op = sequenced(CreateKind::Stream(create.clone())),
            Op::Fork(ForkOp::Commit(commit)) => self.op = sequenced(CreateKind::Fork((**commit).clone())),
            _ => {}
        }
        match &mut self.op {
            Op::SequencedCreate(sequenced) => &mut sequenced.sequence,
            other => panic!("it has no sequence headers: {other:?}"),
        }
    }

    fn of_type(mut self, content_type: &str) -> Self {
        self.append().content_type = Some(content_type.to_owned());
        self
    }

    fn if_match(mut self, header: &str) -> Self {
        let condition = Some(Condition::parse(header).expect("legal"));
        match &mut self.op {
            Op::Create(create) => create.if_match = condition,
            Op::Append(append) => append.if_match = condition,
            Op::Delete(delete) => delete.if_match = condition,
            Op::SetRetention(set) => set.if_match = condition,
            other => panic!("it has no condition: {other:?}"),
        }
        self
    }

    fn only_on(mut self, token: IncarnationToken) -> Self {
        self.options.incarnation = Some(token);
        self
    }

    fn in_json_mode(mut self) -> Self {
        self.options.json_mode = true;
        self
    }

    fn append(&mut self) -> &mut Append {
        match &mut self.op {
            Op::Append(append) => append,
            other => panic!("no append: {other:?}"),
        }
    }
}

/// An outcome in a few words, for tables.
fn short(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Created { position } => format!("created {}", tail(position)),
        Outcome::Exists { position, .. } => format!("exists {}", tail(position)),
        Outcome::Appended {
            position,
            producer: None,
        } => format!("appended {}", tail(position)),
        Outcome::Appended {
            position,
            producer: Some(LastAccepted { epoch, seq }),
        } => {
            format!("appended {} as {epoch}/{seq}", tail(position))
        }
        Outcome::Duplicate { position, producer } => {
            format!("duplicate {} of {}/{}", tail(position), producer.epoch, producer.seq)
        }
        Outcome::AlreadyClosed { position } => format!("already {}", tail(position)),
        Outcome::Deleted => "deleted".to_owned(),
        Outcome::Trimmed { position } => format!("trimmed to {}", position.earliest.0),
        Outcome::Alive { position, last_used_ms } => format!("alive {} since {last_used_ms}", tail(position)),
        Outcome::Snapshot(done) => snapshot::short(done),
        Outcome::Fork(done) => fork::short(done),
        Outcome::Refused(refusal) => format!("refused: {}", reason(refusal)),
        Outcome::Bucket(outcome) => format!("{outcome:?}"),
        Outcome::Tiered { is_valid } => format!("tiered, valid: {is_valid}"),
        Outcome::Subscription(outcome) => format!("{outcome:?}"),
    }
}

fn tail(position: &StreamPosition) -> String {
    format!("{}{}", position.tail.0, if position.closed { " closed" } else { "" })
}

fn reason(refusal: &Refusal) -> String {
    match refusal {
        Refusal::NotFound => "not found".to_owned(),
        Refusal::Conflict { .. } => "conflict".to_owned(),
        Refusal::Closed { position } => format!("closed at {}", position.tail.0),
        Refusal::ContentType { expected } => format!("not {expected}"),
        Refusal::StreamSeq { last, .. } => format!("seq not above {last}"),
        Refusal::Fenced { epoch } => format!("fenced by {epoch}"),
        Refusal::Gap { expected, received } => format!("gap, {expected} expected, {received} received"),
        Refusal::MustStartAtZero { received } => format!("{received} is no start"),
        Refusal::TooManyProducers => "too many producers".to_owned(),
        Refusal::IfMatch { .. } => "if-match".to_owned(),
        Refusal::EmptyAppend => "empty".to_owned(),
        Refusal::TooLong { field } => format!("too long: {field:?}"),
        Refusal::Full => "full".to_owned(),
        Refusal::Bucket(BucketRefusal::Sealed { at }) => format!("sealed at {at}"),
        Refusal::Bucket(refusal) => format!("{refusal:?}"),
        Refusal::Snapshot(refusal) => snapshot::reason(refusal),
        Refusal::Gone => "gone".to_owned(),
        Refusal::Fork(refusal) => format!("{refusal:?}"),
        Refusal::ProducerEvicted { received } => format!("evicted, {received} received"),
        Refusal::IncarnationMismatch { .. } => "other incarnation".to_owned(),
        Refusal::StaleRetention => "stale".to_owned(),
        Refusal::DeletedMeanwhile { .. } => "deleted meanwhile".to_owned(),
        Refusal::HasForks => "has forks".to_owned(),
    }
}

/// Applies commands one after the other, and compares their outcomes with the table.
fn check_outcomes(state: &mut TestStream, table: &[(Command, &str)]) {
    for (row, (command, answer)) in table.iter().enumerate() {
        let before = state.clone();
        let outcome = state.apply(command);
        assert_eq!(short(&outcome), *answer, "row {row}: {command:?}");
        if matches!(outcome, Outcome::Refused(_)) {
            let before = TestStream {
                log_position: state.log_position,
                last_now_ms: state.last_now_ms,
                ..before
            };
            assert!(*state == before, "row {row}: a refused command changed something");
        }
    }
}
