//! Builder of hand-written histories for the tests of checkers: one stream, records of 32 bytes, tags `c1.n`.
//!
//! Plain calls follow one another; `begin_…` and `end` make calls that overlap.

use std::sync::Arc;

use crate::client::BEGINNING;
use crate::history::{
    Action, Answer, Append, BucketOp, Create, Ending, History, Live, Op, OwnCall, OwnReply, Producer, Read, Recorder,
    Refusal, Seen, Stored, Track,
};
use crate::record::{Content, Format, LEN_MIN, Tag};

pub(crate) struct HistoryBuilder {
    recorder: Recorder,
    stream: Arc<str>,
    now_ns: u64,
    /// Number of records stored so far.
    count: u64,
    session: u32,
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

pub(crate) fn stored_at(count: u64) -> Ending {
    Ending::Done(Answer::Appended {
        stored: Stored::Now,
        next: Some(offset(count)),
        etag: None,
    })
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
        self.stream = "own-1-0".into();
        self.begin(Op::Bucket(BucketOp::OfSoleUser(Box::new(OwnCall::of(action)))))
    }

    pub(crate) fn own(&mut self, action: Action, reply: OwnReply) -> &mut Self {
        let id = self.begin_own(action);
        self.end(id, Ending::Done(Answer::Own(Box::new(reply))))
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
        let seen = Seen {
            next: all.next,
            after: all.after,
            ..seen(numbers)
        };
        self.call(Op::Read(read), Ending::Done(Answer::Read(seen)))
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
        self.count = 0;
        let create = Create {
            content_type: Format::Bytes.content_type().into(),
            ..Create::default()
        };
        let answer = Answer::Created {
            new: true,
            next: Some(offset(0)),
            etag: None,
        };
        self.call(Op::Create(create), Ending::Done(answer))
    }

    pub(crate) fn delete(&mut self) -> &mut Self {
        self.call(Op::Delete, Ending::Done(Answer::Deleted))
    }

    pub(crate) fn stored(&mut self, number: u32) -> &mut Self {
        self.stores(append(number))
    }

    pub(crate) fn stores(&mut self, append: Append) -> &mut Self {
        self.count += u64::from(append.tag.is_some());
        self.call(Op::Append(append), stored_at(self.count))
    }

    pub(crate) fn unknown(&mut self, number: u32) -> &mut Self {
        self.call(Op::Append(append(number)), Ending::Unknown("deadline".into()))
    }

    /// An append of unknown outcome that was stored.
    pub(crate) fn unknown_but_stored(&mut self, append: Append) -> &mut Self {
        self.count += 1;
        self.call(Op::Append(append), Ending::Unknown("deadline".into()))
    }

    pub(crate) fn refused(&mut self, append: Append, refusal: Refusal) -> &mut Self {
        self.call(Op::Append(append), Ending::Refused(refusal))
    }

    pub(crate) fn reads(&mut self, numbers: &[u32]) -> &mut Self {
        let read = self.begin_read();
        self.end(read, returned(numbers))
    }

    pub(crate) fn reads_locally(&mut self, numbers: &[u32]) -> &mut Self {
        let read = self.begin_local_read();
        self.end(read, returned(numbers))
    }

    pub(crate) fn reads_closed(&mut self, numbers: &[u32]) -> &mut Self {
        let read = self.begin_read();
        let seen = Seen {
            closed: true,
            ..seen(numbers)
        };
        self.end(read, Ending::Done(Answer::Read(seen)))
    }
}
