//! Builder of hand-written histories for tests: records of 32 bytes, tags `c1.n`, by default one stream.
//!
//! Plain calls follow one another; `begin_…` and `end` make calls that overlap.
//! A failed assertion prints the history.

use std::sync::Arc;

use crate::client::BEGINNING;
use crate::history::{
    Action, Answer, Append, BucketOp, Create, Ending, Fork, History, Live, Op, OwnCall, OwnReply, Producer, Read,
    Recorder, Refusal, Seen, Stored, Track,
};
use crate::record::{Content, Format, LEN_MIN, Tag};
use crate::report::describe;
use crate::verdict::Verdict;

pub(crate) const DELETED: Ending = Ending::Done(Answer::Deleted);
pub(crate) const MISSING: Ending = Ending::Refused(Refusal::NotFound);
pub(crate) const CONFLICT: Ending = Ending::Refused(Refusal::Conflict);

pub(crate) struct HistoryBuilder {
    recorder: Recorder,
    stream: Arc<str>,
    now_ns: u64,
    /// Number of records stored so far.
    count: u64,
    session: u32,
}

/// A history that begins with the creation of the stream `log-0`.
pub(crate) fn new_log() -> HistoryBuilder {
    let mut run = HistoryBuilder::new();
    run.create();
    run
}

pub(crate) fn tag(number: u32) -> Tag {
    Tag { client: 1, number }
}

pub(crate) fn offset(count: u64) -> String {
    format!("{:020}", count * u64::from(LEN_MIN))
}

pub(crate) fn append(number: u32) -> Append {
    Append {
        tag: Some(tag(number)),
        len: LEN_MIN,
        content_type: Format::Bytes.content_type().into(),
        ..Append::default()
    }
}

pub(crate) fn closing() -> Append {
    Append {
        close: true,
        ..Append::default()
    }
}

pub(crate) fn producing(number: u32, epoch: u64, seq: u64) -> Append {
    Append {
        producer: Some(Producer {
            id: "p".into(),
            epoch,
            seq,
        }),
        ..append(number)
    }
}

/// A fork after so many records, or at the tail, that begins with the record `number`.
pub(crate) fn fork_of(source: &str, after: Option<u64>, number: u32) -> Fork {
    Fork {
        source: source.into(),
        offset: after.map(|count| count * u64::from(LEN_MIN)),
        sub: 0,
        tag: tag(number),
        len: LEN_MIN,
    }
}

/// A read behind so many records, which does not know what they are.
pub(crate) fn read_behind(count: u64, live: Option<Live>) -> Op {
    Op::Read(Read {
        from: offset(count),
        session: 99,
        live,
        ..Read::default()
    })
}

pub(crate) fn created(new: bool, next: Option<String>) -> Ending {
    Ending::Done(Answer::Created { new, next, etag: None })
}

pub(crate) fn appended(stored: Stored, next: Option<String>) -> Ending {
    let etag = None;
    Ending::Done(Answer::Appended { stored, next, etag })
}

pub(crate) fn stored_at(count: u64) -> Ending {
    appended(Stored::Now, Some(offset(count)))
}

pub(crate) fn repeat(highest: u64) -> Ending {
    appended(Stored::Before(highest), None)
}

pub(crate) fn head(next: String, closed: bool) -> Ending {
    Ending::Done(Answer::Head {
        next,
        closed,
        content_type: Format::Bytes.content_type().into(),
        etag: None,
    })
}

pub(crate) fn unknown() -> Ending {
    Ending::Unknown("deadline".into())
}

pub(crate) fn unavailable(code: &str) -> Ending {
    Ending::Refused(Refusal::Unavailable { code: code.into() })
}

/// So many records are deleted.
pub(crate) fn gone(count: u64) -> Ending {
    let earliest = Some(offset(count));
    Ending::Refused(Refusal::Gone { earliest })
}

/// What a read from the beginning to the tail returns.
pub(crate) fn seen(numbers: &[u32]) -> Seen {
    let tags = numbers.iter().copied().map(tag);
    Seen {
        next: offset(numbers.len() as u64),
        up_to_date: true,
        tags: tags.clone().collect(),
        bytes: u64::from(LEN_MIN) * numbers.len() as u64,
        after: Some(tags.collect()),
        ..Seen::default()
    }
}

pub(crate) fn returned(numbers: &[u32]) -> Ending {
    Ending::Done(Answer::Read(seen(numbers)))
}

/// The same with a difference.
pub(crate) fn returned_with(numbers: &[u32], change: impl FnOnce(&mut Seen)) -> Ending {
    let mut seen = seen(numbers);
    change(&mut seen);
    Ending::Done(Answer::Read(seen))
}

/// What a read behind so many records returns, if it does not know them.
pub(crate) fn returned_behind(count: u64, numbers: &[u32], closed: bool) -> Ending {
    let next = offset(count + numbers.len() as u64);
    returned_with(numbers, |it| (it.next, it.after, it.closed) = (next, None, closed))
}

impl HistoryBuilder {
    pub(crate) fn new() -> Self {
        Self {
            recorder: Recorder::new(true),
            stream: "log-0".into(),
            now_ns: 0,
            count: 0,
            session: 0,
        }
    }

    pub(crate) fn history(&self) -> History {
        self.recorder.history()
    }

    /// Asserts that a check holds, or else that it finds a violation.
    #[track_caller]
    pub(crate) fn satisfies_if(&mut self, check: impl Fn(&History) -> Verdict, is_valid: bool) -> &mut Self {
        let history = self.history();
        let calls: Vec<String> = history.all_events().map(describe).collect();
        match (check(&history), is_valid) {
            (Verdict::Holds, true) | (Verdict::Violated { .. }, false) => self,
            (verdict, _) => panic!("unexpected verdict {verdict:?} on\n{}", calls.join("\n")),
        }
    }

    #[track_caller]
    pub(crate) fn satisfies(&mut self, check: impl Fn(&History) -> Verdict) -> &mut Self {
        self.satisfies_if(check, true)
    }

    #[track_caller]
    pub(crate) fn violates(&mut self, check: impl Fn(&History) -> Verdict) -> &mut Self {
        self.satisfies_if(check, false)
    }

    /// Asserts that a check finds a violation by exactly these calls.
    #[track_caller]
    pub(crate) fn violates_by(&mut self, check: impl Fn(&History) -> Verdict, calls: &[u32]) {
        match check(&self.history()) {
            Verdict::Violated { operations, .. } => assert_eq!(operations, calls),
            verdict => panic!("unexpected verdict {verdict:?}"),
        }
    }

    /// Sends the following calls to another stream.
    pub(crate) fn on(&mut self, stream: &str) -> &mut Self {
        self.stream = stream.into();
        self
    }

    /// Records the following calls as those of the fork workload.
    pub(crate) fn of_forks(&mut self) -> &mut Self {
        self.recorder = self.recorder.of_forks();
        self
    }

    pub(crate) fn begin_recovery(&mut self) -> &mut Self {
        self.recorder.begin_recovery();
        self
    }

    pub(crate) fn clock_error(&mut self, ms: u64) -> &mut Self {
        self.recorder.clock_error(std::time::Duration::from_millis(ms));
        self
    }

    pub(crate) fn clocks(&mut self, clocks: Vec<Track>) -> &mut Self {
        self.recorder.clocks(clocks);
        self
    }

    pub(crate) fn pass(&mut self, ms: u64) -> &mut Self {
        self.now_ns += ms * 1_000_000;
        self
    }

    pub(crate) fn begin(&mut self, op: Op) -> u32 {
        self.now_ns += 1_000_000;
        self.recorder.invoke(1, 0, &self.stream, op, self.now_ns)
    }

    /// Begins a request of a model client.
    pub(crate) fn begin_own(&mut self, action: Action) -> u32 {
        let op = BucketOp::OfSoleUser(Box::new(OwnCall::of(action)));
        self.on("own-1-0").begin(Op::Bucket(op))
    }

    pub(crate) fn own(&mut self, action: Action, reply: OwnReply) -> &mut Self {
        self.own_ends(action, Ending::Done(Answer::Own(Box::new(reply))))
    }

    pub(crate) fn own_ends(&mut self, action: Action, ending: Ending) -> &mut Self {
        let id = self.begin_own(action);
        self.end(id, ending)
    }

    pub(crate) fn begin_append(&mut self, number: u32) -> u32 {
        self.begin(Op::Append(append(number)))
    }

    pub(crate) fn begin_read(&mut self) -> u32 {
        self.begin_new_session(false)
    }

    pub(crate) fn begin_local_read(&mut self) -> u32 {
        self.begin_new_session(true)
    }

    fn begin_new_session(&mut self, local: bool) -> u32 {
        self.session += 1;
        self.begin(Op::Read(Read {
            from: BEGINNING.into(),
            local,
            session: self.session,
            before: Some(Content::default()),
            ..Read::default()
        }))
    }

    /// A live read that continues behind these records, and returns these.
    pub(crate) fn follows(&mut self, session: u32, behind: &[u32], numbers: &[u32]) -> &mut Self {
        let (before, all) = (seen(behind), seen(&[behind, numbers].concat()));
        let read = Read {
            from: match behind {
                [] => BEGINNING.into(),
                _ => before.next,
            },
            session,
            before: before.after,
            live: Some(Live::LongPoll),
            ..Read::default()
        };
        let ending = returned_with(numbers, |it| (it.next, it.after) = (all.next, all.after));
        self.call(Op::Read(read), ending)
    }

    pub(crate) fn end(&mut self, id: u32, ending: Ending) -> &mut Self {
        self.now_ns += 1_000_000;
        self.recorder.end(id, ending, self.now_ns);
        self
    }

    pub(crate) fn call(&mut self, op: Op, ending: Ending) -> &mut Self {
        let id = self.begin(op);
        self.end(id, ending)
    }

    pub(crate) fn create(&mut self) -> &mut Self {
        self.create_with(|_| {})
    }

    pub(crate) fn create_with(&mut self, change: impl FnOnce(&mut Create)) -> &mut Self {
        let mut create = Create {
            content_type: Format::Bytes.content_type().into(),
            ..Create::default()
        };
        change(&mut create);
        self.count = create.tag.is_some().into();
        self.call(Op::Create(create), created(true, Some(offset(self.count))))
    }

    /// Creates a stream with a first record, and turns to it.
    pub(crate) fn create_as(&mut self, stream: &str, number: u32) -> &mut Self {
        let first = (Some(tag(number)), LEN_MIN);
        self.on(stream).create_with(|it| (it.tag, it.len) = first)
    }

    pub(crate) fn delete(&mut self) -> &mut Self {
        self.call(Op::Delete, DELETED)
    }

    /// A HEAD that finds no stream.
    pub(crate) fn finds_none(&mut self) -> &mut Self {
        self.call(Op::Head, MISSING)
    }

    /// A HEAD that finds so many records.
    pub(crate) fn finds(&mut self, count: u64, closed: bool) -> &mut Self {
        self.call(Op::Head, head(offset(count), closed))
    }

    pub(crate) fn stored(&mut self, number: u32) -> &mut Self {
        self.stores(append(number))
    }

    /// Appends the records from 1 to this one.
    pub(crate) fn stored_up_to(&mut self, last: u32) -> &mut Self {
        (1..=last).fold(self, Self::stored)
    }

    /// An append of the producer.
    pub(crate) fn produced(&mut self, number: u32, epoch: u64, seq: u64) -> &mut Self {
        self.stores(producing(number, epoch, seq))
    }

    pub(crate) fn appends(&mut self, append: Append, ending: Ending) -> &mut Self {
        self.call(Op::Append(append), ending)
    }

    pub(crate) fn stores(&mut self, append: Append) -> &mut Self {
        self.count += u64::from(append.tag.is_some());
        self.appends(append, stored_at(self.count))
    }

    pub(crate) fn unknown(&mut self, number: u32) -> &mut Self {
        self.appends(append(number), unknown())
    }

    /// An append of unknown outcome that was stored.
    pub(crate) fn unknown_but_stored(&mut self, append: Append) -> &mut Self {
        self.count += 1;
        self.appends(append, unknown())
    }

    pub(crate) fn refused(&mut self, append: Append, refusal: Refusal) -> &mut Self {
        self.appends(append, Ending::Refused(refusal))
    }

    /// A read from the beginning.
    pub(crate) fn read_ends(&mut self, ending: Ending) -> &mut Self {
        let read = self.begin_read();
        self.end(read, ending)
    }

    pub(crate) fn reads(&mut self, numbers: &[u32]) -> &mut Self {
        self.read_ends(returned(numbers))
    }

    pub(crate) fn reads_locally(&mut self, numbers: &[u32]) -> &mut Self {
        let read = self.begin_local_read();
        self.end(read, returned(numbers))
    }

    pub(crate) fn reads_closed(&mut self, numbers: &[u32]) -> &mut Self {
        self.read_ends(returned_with(numbers, |it| it.closed = true))
    }
}
