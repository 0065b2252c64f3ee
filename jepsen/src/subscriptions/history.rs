//! History of the subscription workload: one event for each request and each webhook delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use crate::history::Timestamp;

/// The length of every record, in bytes. An offset from another incarnation of a stream is therefore still a record boundary.
pub(super) const RECORD_LEN: u64 = 16;

/// What the clients of the subscription workload saw.
#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    /// In the order of their invocations.
    pub(super) events: Vec<Event>,
    /// The events of the job queue.
    pub(super) jobs: Vec<JobEvent>,
    /// The periods in which acknowledged writes may have been lost, as positions in the order. The periods between them are eras.
    pub(super) rollbacks: Vec<Range<u64>>,
    /// Whether no lease can have ended early.
    #[serde(skip)]
    pub(super) has_right_clocks: bool,
    #[serde(skip)]
    order: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    pub(super) id: usize,
    /// The stream or the subscription.
    pub(super) subject: String,
    pub(super) invoked: Timestamp,
    /// The position of the response in the order; `u64::MAX` without one.
    pub(super) returned: u64,
    /// Its time.
    #[serde(skip)]
    pub(super) returned_ns: u64,
    pub(super) op: Op,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Op {
    Append {
        record: u64,
    },
    DeleteStream,
    /// Reads of all streams, at the end of the run.
    ReadAll,
    Subscribe {
        pattern: Option<String>,
        streams: Vec<String>,
    },
    Unsubscribe,
    Link {
        stream: String,
    },
    Unlink {
        stream: String,
    },
    /// GET of the subscription.
    Inspect,
    Claim {
        worker: String,
    },
    /// A webhook request. The server may have prepared it at any earlier time.
    Delivery,
    /// The response `{"done":true}` to a delivery. The receiver never learns its outcome.
    DoneResponse {
        generation: u64,
        acks: Vec<Ack>,
    },
    /// A response to a delivery whose status is not 2xx.
    FailedResponse {
        generation: u64,
    },
    /// An ack, a callback or a release; or an operator's request to end a wake.
    Ack {
        generation: u64,
        acks: Vec<Ack>,
        ends_wake: bool,
    },
    /// An ack with a wrong token, or with an offset beyond the tail or outside its wake; or an invalid request of an operator.
    InvalidAck,
    /// GET of the subscription's status.
    Status,
    /// An operator changes limits, or retries streams.
    Operate,
    /// An operator moves a cursor.
    Seek {
        stream: String,
        offset: u64,
    },
}

/// An offset that a worker acknowledges, and the records that it has read to get there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Ack {
    pub(super) stream: String,
    pub(super) offset: u64,
    pub(super) records: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// It may have taken effect, or may do so later.
    Unknown,
    NotSent,
    /// It had no effect. The error code.
    Rejected(String),
    Accepted,
    /// 201.
    Created,
    /// The offset after the record.
    Appended(u64),
    /// The records of each stream.
    Contents(BTreeMap<String, Vec<u64>>),
    /// The `acked_offset` of each stream.
    Cursors(BTreeMap<String, u64>),
    Wake(Wake),
    /// The streams that a subscription knows to be pending, and the parked ones among them.
    Backlog {
        pending: BTreeSet<String>,
        parked: BTreeSet<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Wake {
    pub(super) generation: u64,
    pub(super) wake_id: String,
    #[serde(skip)]
    pub(super) token: String,
    /// Whether its streams have attempt numbers.
    pub(super) has_attempts: bool,
    /// From `acked_offset` to `tail_offset`, for each stream.
    pub(super) streams: BTreeMap<String, Range<u64>>,
}

/// A request of the job queue that may have taken effect, or a failover.
#[derive(Clone, Debug, Serialize)]
pub(super) struct JobEvent {
    pub(super) invoked_ns: u64,
    /// `None` if its outcome is unknown.
    pub(super) confirmed_ns: Option<u64>,
    pub(super) is_after_rollback: bool,
    /// The number of earlier rollbacks; `None` during one.
    pub(super) era: Option<usize>,
    pub(super) op: JobOp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum JobOp {
    Subscribe,
    Pause,
    Resume,
    Retry,
    /// Another node has become the leader of the subscription's group.
    Failover,
    Claim(Turn),
    /// The end of the wake of this generation.
    End(u64, Report),
    /// The generations that a claim and its repetition have got.
    Reclaim(u64, Option<u64>),
    /// The attempt number in a webhook whose handler never fails.
    Webhook(u64),
    /// After the faults, the worker lets every lease expire. It is confirmed once the stream is parked.
    HangUntilParked,
}

/// A wake, which has one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Turn {
    pub(super) generation: u64,
    pub(super) stream: String,
    pub(super) acked: u64,
    pub(super) attempt: u64,
    /// Whether it lists the close, and all jobs that are left fit into it.
    pub(super) is_last: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    /// The cursor moves to this offset.
    Done(u64),
    Failed,
    Parked,
    Interrupted,
}

impl History {
    /// The same history, of a run in which the clocks of all nodes were right. Leases must then last as long as they are granted for.
    #[must_use]
    pub fn with_right_clocks(self) -> Self {
        Self {
            has_right_clocks: true,
            ..self
        }
    }

    /// The number of wakes that were delivered by webhook.
    #[must_use]
    pub fn deliveries(&self) -> usize {
        let jobs = self.jobs.iter().filter(|event| matches!(event.op, JobOp::Webhook(_)));
        jobs.count() + self.count(|event| event.op == Op::Delivery)
    }

    /// The number of successful claims.
    #[must_use]
    pub fn claims(&self) -> usize {
        self.count(|event| matches!(event.op, Op::Claim { .. }) && event.is_done())
    }

    /// The number of acks, callbacks and releases that were rejected with `FENCED`.
    #[must_use]
    pub fn fenced(&self) -> usize {
        self.count(|event| event.is_rejected_with("FENCED"))
    }

    /// The number of wakes that a worker ended with an accepted acknowledgement.
    #[must_use]
    pub fn completed_wakes(&self) -> usize {
        let is_done =
            |event: &&JobEvent| event.confirmed_ns.is_some() && matches!(event.op, JobOp::End(_, Report::Done(_)));
        self.jobs.iter().filter(is_done).count()
            + self.count(|event| event.ended_generation().is_some() && !event.acks().is_empty())
    }

    /// JSON lines: the rollbacks and the job queue, then one event each.
    ///
    /// # Panics
    /// Never: every part has a JSON form.
    #[must_use]
    pub fn to_json_lines(&self) -> String {
        let mut lines = vec![serde_json::json!({ "rollbacks": self.rollbacks, "jobs": self.jobs }).to_string()];
        let events = self.events.iter();
        lines.extend(events.map(|event| serde_json::to_string(event).expect("an event has a JSON form")));
        lines.join("\n") + "\n"
    }

    /// The events of a stream or a subscription since the last rollback, the newest first.
    pub(super) fn recent(&self, subject: &str) -> impl Iterator<Item = &Event> {
        let start = self.rollbacks.last().map_or(0, |rollback| rollback.end);
        let recent = self
            .events
            .iter()
            .rev()
            .take_while(move |event| event.invoked.order > start);
        recent.filter(move |event| event.subject == subject)
    }

    fn count(&self, is_counted: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|event| is_counted(event)).count()
    }

    /// Records the beginning of a request, and returns the event's id.
    pub(super) fn invoke(&mut self, subject: &str, op: Op, ns: u64) -> usize {
        let id = self.events.len();
        let order = self.next_order();
        self.events.push(Event {
            id,
            subject: subject.to_owned(),
            invoked: Timestamp { ns, order },
            returned: u64::MAX,
            returned_ns: u64::MAX,
            op,
            outcome: Outcome::Unknown,
        });
        id
    }

    pub(super) fn complete(&mut self, id: usize, outcome: Outcome, ns: u64) {
        self.events[id].returned_ns = ns;
        self.events[id].returned = self.next_order();
        self.events[id].outcome = outcome;
    }

    /// Records an event without duration.
    pub(super) fn record(&mut self, subject: &str, op: Op, outcome: Outcome, ns: u64) {
        let id = self.invoke(subject, op, ns);
        self.complete(id, outcome, ns);
    }

    pub(super) fn begin_rollback(&mut self) {
        if self.current_era().is_some() {
            let order = self.next_order();
            self.rollbacks.push(order..u64::MAX);
        }
    }

    pub(super) fn end_rollback(&mut self) {
        let order = self.next_order();
        if let Some(rollback) = self.rollbacks.last_mut() {
            rollback.end = rollback.end.min(order);
        }
    }

    /// The number of rollbacks so far; `None` during one.
    pub(super) fn current_era(&self) -> Option<usize> {
        let is_in_rollback = self.rollbacks.last().is_some_and(|rollback| rollback.end == u64::MAX);
        (!is_in_rollback).then_some(self.rollbacks.len())
    }

    /// The events that lie completely within each era.
    pub(super) fn eras(&self) -> Vec<Vec<&Event>> {
        let starts = std::iter::once(0).chain(self.rollbacks.iter().map(|rollback| rollback.end));
        let ends = self.rollbacks.iter().map(|rollback| rollback.start).chain([u64::MAX]);
        let within = |(start, end): (u64, u64)| -> Vec<&Event> {
            let events = self.events.iter();
            events
                .filter(|event| start < event.invoked.order && event.returned <= end)
                .collect()
        };
        starts.zip(ends).map(within).collect()
    }

    fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }
}

impl Wake {
    /// Its streams, without the idle ones that it lists at a concurrency of 1.
    pub(super) fn pending(&self) -> impl Iterator<Item = &String> {
        self.streams
            .iter()
            .filter(|(_, range)| !range.is_empty())
            .map(|(stream, _)| stream)
    }
}

impl Outcome {
    pub(super) fn is_done(&self) -> bool {
        !matches!(self, Self::Unknown | Self::NotSent | Self::Rejected(_))
    }
}

impl Event {
    pub(super) fn is_done(&self) -> bool {
        self.outcome.is_done()
    }

    pub(super) fn may_take_effect(&self) -> bool {
        !matches!(self.outcome, Outcome::NotSent | Outcome::Rejected(_))
    }

    pub(super) fn is_rejected_with(&self, code: &str) -> bool {
        matches!(&self.outcome, Outcome::Rejected(actual) if actual == code)
    }

    /// The position before which the server can't have prepared its content.
    pub(super) fn not_before(&self) -> u64 {
        if self.op == Op::Delivery { 0 } else { self.invoked.order }
    }

    pub(super) fn wake(&self) -> Option<&Wake> {
        match &self.outcome {
            Outcome::Wake(wake) => Some(wake),
            _ => None,
        }
    }

    pub(super) fn acks(&self) -> &[Ack] {
        match &self.op {
            Op::Ack { acks, .. } | Op::DoneResponse { acks, .. } => acks,
            _ => &[],
        }
    }

    /// The generation of the wake that it shows or refers to.
    pub(super) fn generation(&self) -> Option<u64> {
        match self.op {
            Op::Ack { generation, .. } | Op::DoneResponse { generation, .. } | Op::FailedResponse { generation } => {
                Some(generation)
            }
            _ => self.wake().map(|wake| wake.generation),
        }
    }

    /// The generation of the wake that it has certainly ended.
    pub(super) fn ended_generation(&self) -> Option<u64> {
        let has_ended = matches!(self.op, Op::Ack { ends_wake: true, .. }) && self.is_done();
        self.generation().filter(|_| has_ended)
    }
}

/// Names the event in the description of a violation.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.op {
            Op::Append { .. } => "append",
            Op::DeleteStream => "stream deletion",
            Op::ReadAll => "final read",
            Op::Subscribe { .. } => "PUT",
            Op::Unsubscribe => "DELETE",
            Op::Link { .. } => "link",
            Op::Unlink { .. } => "unlink",
            Op::Inspect => "GET",
            Op::Claim { .. } => "claim",
            Op::Delivery => "delivery",
            Op::DoneResponse { .. } => "done response",
            Op::FailedResponse { .. } => "failed response",
            Op::Ack { acks, .. } if acks.is_empty() => "release",
            Op::Ack { .. } => "ack",
            Op::InvalidAck => "invalid request",
            Op::Status => "status",
            Op::Operate => "change",
            Op::Seek { .. } => "seek",
        })?;
        write!(f, " #{} at {:.3} s", self.id, self.invoked.ns as f64 / 1e9)?;
        match self.generation() {
            Some(generation) => write!(f, " (generation {generation})"),
            None => Ok(()),
        }
    }
}
