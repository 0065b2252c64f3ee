//! A journal whose commit loop runs only when the test polls it.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use storage::{
    disk::Disk,
    journal::{Journal, JournalError, Options, Record, RecordKind, RecordLocation, RecoveredRecord, UnfinishedTail},
};

pub(crate) const FOLDER: &str = "journal";

/// A journal with its commit loop.
pub(crate) struct DrivenJournal {
    pub(crate) journal: Journal,
    pub(crate) fresh: bool,
    pub(crate) cut: Option<UnfinishedTail>,
    run: Pin<Box<dyn Future<Output = Result<(), JournalError>> + Send>>,
    pub(crate) ended: Option<Result<(), JournalError>>,
}

/// What the callback of an append received, if it was called.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outcome(Arc<Mutex<Option<Result<(), JournalError>>>>);

impl Outcome {
    pub(crate) fn result(&self) -> Option<Result<(), JournalError>> {
        self.0.lock().unwrap().clone()
    }

    pub(crate) fn is_durable(&self) -> bool {
        matches!(self.result(), Some(Ok(())))
    }
}

/// Options with small segments, so that there are many.
pub(crate) fn options() -> Options {
    Options {
        identity: *b"an identity here",
        segment_bytes: 4096,
        ..Options::default()
    }
}

/// Opens a journal and collects its records. `None` after a power loss.
pub(crate) fn try_open(
    disk: Arc<dyn Disk>,
    options: Options,
) -> Option<Result<(DrivenJournal, Vec<RecoveredRecord>), JournalError>> {
    let mut records = Vec::new();
    let opened = poll_once(Box::pin(Journal::open(disk, FOLDER, options, &mut |found| {
        records.push(found)
    })))?;
    Some(opened.map(|opened| {
        let run = Box::pin(opened.commit_loop.run());
        (
            DrivenJournal {
                journal: opened.journal,
                fresh: opened.fresh,
                cut: opened.cut,
                run,
                ended: None,
            },
            records,
        )
    }))
}

/// Opens a journal, which must succeed.
pub(crate) fn open(disk: Arc<dyn Disk>) -> (DrivenJournal, Vec<RecoveredRecord>) {
    try_open(disk, options())
        .expect("the power is on")
        .expect("the journal opens")
}

impl DrivenJournal {
    /// Runs the commit loop until it waits.
    pub(crate) fn drive(&mut self) {
        self.drive_with(Waker::noop());
    }

    /// The same, with the waker that it waits with.
    pub(crate) fn drive_with(&mut self, waker: &Waker) {
        if self.ended.is_none()
            && let Poll::Ready(result) = self.run.as_mut().poll(&mut Context::from_waker(waker))
        {
            self.ended = Some(result);
        }
    }

    pub(crate) fn append(&self, records: Vec<Record>) -> (Vec<RecordLocation>, Outcome) {
        let outcome = Outcome::default();
        let tell = outcome.clone();
        let placed = self
            .journal
            .append(records, move |result| *tell.0.lock().unwrap() = Some(result));
        (placed, outcome)
    }

    /// Appends records, and runs the commit loop until it waits.
    pub(crate) fn commit(&mut self, records: Vec<Record>) -> (Vec<RecordLocation>, Outcome) {
        let appended = self.append(records);
        self.drive();
        appended
    }

    /// Removes segments, which must succeed.
    pub(crate) fn remove_segments(&mut self, ids: &[u64]) {
        let journal = self.journal.clone();
        let removed = self.along(journal.remove_segments(ids));
        removed.expect("it ends").expect("they are freed");
    }

    /// Runs a future of the journal together with the commit loop. `None` after a power loss, or if it waits for ever.
    pub(crate) fn along<T>(&mut self, future: impl Future<Output = T> + Send) -> Option<T> {
        let mut future = Box::pin(future);
        for _ in 0..4 {
            if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(result);
            }
            self.drive();
        }
        None
    }

    /// Closes the journal without a crash.
    pub(crate) fn close(mut self) {
        self.journal.close();
        self.drive();
        assert!(
            matches!(self.ended, Some(Ok(()))),
            "a close ends the loop: {:?}",
            self.ended
        );
    }
}

/// The result of a future that is ready at the first poll.
pub(crate) fn poll_once<F: Future + Unpin>(mut future: F) -> Option<F::Output> {
    match Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

pub(crate) fn record(kind: RecordKind, group: u32, index: u64, payload: impl Into<Bytes>) -> Record {
    Record {
        kind,
        group,
        index,
        term: 1,
        payload: vec![payload.into()],
    }
}

pub(crate) fn entry(group: u32, index: u64, payload: impl Into<Bytes>) -> Record {
    record(RecordKind::Entry, group, index, payload)
}
