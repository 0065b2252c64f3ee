//! The calls of hand-written histories to one bucket, `race`, and to its streams.

use super::history_builder::{HistoryBuilder, created};
use crate::history::{Answer, BucketAnswer, BucketOp, Create, Ending, Op};

pub(super) const MADE: Ending = Ending::Done(Answer::Bucket(BucketAnswer::Made));
pub(super) const DROPPED: Ending = Ending::Done(Answer::Bucket(BucketAnswer::Dropped));

pub(super) fn counted(streams: u64) -> Ending {
    Ending::Done(Answer::Bucket(BucketAnswer::Count(streams)))
}

/// A history that begins with the creation of the bucket, and of these streams in it.
pub(super) fn bucket_with(streams: &[&str]) -> HistoryBuilder {
    let mut run = HistoryBuilder::new();
    run.make(MADE);
    for stream in streams {
        run.create_in(stream, true, created(true, None));
    }
    run
}

impl HistoryBuilder {
    pub(super) fn begin_create_in(&mut self, stream: &str, in_bucket: bool) -> u32 {
        let create = Create {
            in_bucket,
            ..Create::default()
        };
        self.on(&format!("race/{stream}")).begin(Op::Create(create))
    }

    pub(super) fn create_in(&mut self, stream: &str, in_bucket: bool, ending: Ending) -> &mut Self {
        let id = self.begin_create_in(stream, in_bucket);
        self.end(id, ending)
    }

    pub(super) fn delete_in(&mut self, stream: &str, ending: Ending) -> &mut Self {
        self.on(&format!("race/{stream}")).call(Op::Delete, ending)
    }

    pub(super) fn begin_bucket(&mut self, op: BucketOp) -> u32 {
        self.on("race").begin(Op::Bucket(op))
    }

    pub(super) fn make(&mut self, ending: Ending) -> &mut Self {
        self.on("race").call(Op::Bucket(BucketOp::Make), ending)
    }

    pub(super) fn drop(&mut self, ending: Ending) -> &mut Self {
        self.on("race").call(Op::Bucket(BucketOp::Drop), ending)
    }

    /// Counts streams.
    pub(super) fn look(&mut self, ending: Ending) -> &mut Self {
        self.on("race").call(Op::Bucket(BucketOp::Count), ending)
    }
}
