//! Builds histories of one subscription and one stream for tests. Events are sequential, unless they are made to overlap.

use std::ops::Range;

use crate::subscriptions::history::{Ack, History, Op, Outcome, RECORD_LEN, Wake};
use crate::subscriptions::names::PULL_POOL;

const ID: &str = "subscription";
pub(super) const STREAM: &str = "feeds/a";

#[derive(Default)]
pub(super) struct HistoryBuilder {
    pub(super) history: History,
    tail: u64,
    is_pool: bool,
    now_ns: u64,
}

pub(super) fn fenced() -> Outcome {
    Outcome::Rejected("FENCED".into())
}

pub(super) fn subscribed() -> HistoryBuilder {
    let mut run = HistoryBuilder::default();
    run.subscribe(Outcome::Created);
    run
}

/// A subscription with one record, whose first wake the worker `a` holds.
pub(super) fn claimed() -> HistoryBuilder {
    let mut run = subscribed();
    run.append(1).claim("a", 1, 0..16);
    run
}

pub(super) fn pool() -> HistoryBuilder {
    let mut run = HistoryBuilder {
        is_pool: true,
        ..HistoryBuilder::default()
    };
    run.subscribe(Outcome::Created);
    run
}

impl HistoryBuilder {
    /// Asserts whether a check accepts the history.
    #[track_caller]
    pub(super) fn satisfies_if(&mut self, check: fn(&History) -> Result<(), String>, is_valid: bool) -> &mut Self {
        let result = check(&self.history);
        assert_eq!(result.is_ok(), is_valid, "{result:?}\n{}", self.history.to_json_lines());
        self
    }

    #[track_caller]
    pub(super) fn satisfies(&mut self, check: fn(&History) -> Result<(), String>) -> &mut Self {
        self.satisfies_if(check, true)
    }

    #[track_caller]
    pub(super) fn violates(&mut self, check: fn(&History) -> Result<(), String>) -> &mut Self {
        self.satisfies_if(check, false)
    }

    /// Adds an event of the subscription.
    pub(super) fn call(&mut self, op: Op, outcome: Outcome) -> &mut Self {
        self.add(self.id(), op, outcome)
    }

    /// Adds a request for the subscription that never returns.
    pub(super) fn begin(&mut self, op: Op) -> &mut Self {
        self.history.invoke(self.id(), op, 0);
        self
    }

    /// Sets the time of the following events.
    pub(super) fn at_ms(&mut self, now_ms: u64) -> &mut Self {
        self.now_ns = now_ms * 1_000_000;
        self
    }

    pub(super) fn subscribe(&mut self, outcome: Outcome) -> &mut Self {
        let op = Op::Subscribe {
            pattern: Some("feeds/*".into()),
            streams: Vec::new(),
        };
        self.call(op, outcome)
    }

    pub(super) fn append(&mut self, record: u64) -> &mut Self {
        self.tail += RECORD_LEN;
        self.add(STREAM, Op::Append { record }, Outcome::Appended(self.tail))
    }

    pub(super) fn delete_stream(&mut self) -> &mut Self {
        self.tail = 0;
        self.add(STREAM, Op::DeleteStream, Outcome::Accepted)
    }

    pub(super) fn read_all(&mut self, records: &[u64]) -> &mut Self {
        let contents = [(STREAM.to_owned(), records.to_vec())];
        self.add("", Op::ReadAll, Outcome::Contents(contents.into()))
    }

    pub(super) fn inspect(&mut self, cursor: u64) -> &mut Self {
        self.call(Op::Inspect, Outcome::Cursors([(STREAM.to_owned(), cursor)].into()))
    }

    pub(super) fn claim(&mut self, worker: &str, generation: u64, pending: Range<u64>) -> &mut Self {
        self.call(Op::Claim { worker: worker.into() }, wake(generation, pending))
    }

    pub(super) fn find_no_work(&mut self) -> &mut Self {
        let op = Op::Claim { worker: "a".into() };
        self.call(op, Outcome::Rejected("NO_PENDING_WORK".into()))
    }

    pub(super) fn deliver(&mut self, generation: u64, pending: Range<u64>) -> &mut Self {
        self.call(Op::Delivery, wake(generation, pending))
    }

    /// An ack that ends the wake.
    pub(super) fn ack(&mut self, generation: u64, read: Range<u64>, outcome: Outcome) -> &mut Self {
        let op = Op::Ack {
            generation,
            acks: acks(read),
            ends_wake: true,
        };
        self.call(op, outcome)
    }

    /// The same, if it is accepted.
    pub(super) fn acked(&mut self, generation: u64, read: Range<u64>) -> &mut Self {
        self.ack(generation, read, Outcome::Accepted)
    }

    pub(super) fn respond_done(&mut self, generation: u64, read: Range<u64>) -> &mut Self {
        let acks = acks(read);
        self.call(Op::DoneResponse { generation, acks }, Outcome::Unknown)
    }

    pub(super) fn roll_back(&mut self) -> &mut Self {
        self.history.begin_rollback();
        self.history.end_rollback();
        self
    }

    /// Makes the last two events concurrent.
    pub(super) fn overlap(&mut self) -> &mut Self {
        let [.., first, second] = &mut self.history.events[..] else {
            panic!("there are fewer than two events");
        };
        std::mem::swap(&mut first.returned, &mut second.invoked.order);
        self
    }

    pub(super) fn with_wake_id(&mut self, wake_id: &str) -> &mut Self {
        self.last_wake().wake_id = wake_id.into();
        self
    }

    /// Makes the last wake list another stream instead.
    pub(super) fn with_stream(&mut self, stream: &str) -> &mut Self {
        self.last_wake().streams = [(stream.to_owned(), 0..RECORD_LEN)].into();
        self
    }

    fn id(&self) -> &'static str {
        if self.is_pool { PULL_POOL } else { ID }
    }

    fn last_wake(&mut self) -> &mut Wake {
        let Some(Outcome::Wake(wake)) = self.history.events.last_mut().map(|event| &mut event.outcome) else {
            panic!("the last event has no wake");
        };
        wake
    }

    fn add(&mut self, subject: &str, op: Op, outcome: Outcome) -> &mut Self {
        self.history.record(subject, op, outcome, self.now_ns);
        self
    }
}

fn wake(generation: u64, pending: Range<u64>) -> Outcome {
    Outcome::Wake(Wake {
        generation,
        wake_id: format!("w_{generation}"),
        token: generation.to_string(),
        has_attempts: true,
        streams: [(STREAM.to_owned(), pending)].into(),
    })
}

/// The acks of a worker that has read this range of a stream whose records are numbered from 1.
fn acks(read: Range<u64>) -> Vec<Ack> {
    vec![Ack {
        stream: STREAM.into(),
        offset: read.end,
        records: (read.start / RECORD_LEN + 1..=read.end / RECORD_LEN).collect(),
    }]
}
