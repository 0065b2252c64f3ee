//! What a transfer tells its user: notices, progress, plans and totals.

use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
};

use serde::Serialize;

use crate::{Failure, text::counted};

/// Receives the notices of a command.
pub trait Console {
    /// Shows or records a notice.
    fn notice(&self, notice: Notice<'_>);
}

/// An event while a command runs.
pub enum Notice<'a> {
    /// Something is omitted, or differs from what the user may expect.
    Warning(&'a str),
    /// One stream, bucket or subscription has failed. The others continue.
    Failed(&'a Failure),
    /// A step that a dry run leaves out. It continues "would".
    Skipped(&'a str),
    /// A request is repeated.
    Retrying(&'a Failure),
    /// Replaces the previous progress. It is sent after every step, so most need not be shown.
    Progress(&'a dyn fmt::Display),
    /// Other output follows.
    ProgressEnded,
}

/// What a command is about to delete or replace.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Continues "about to" and "would": `delete 3 streams at URL`.
    pub summary: String,
    /// One line for each thing that is affected.
    pub steps: Vec<String>,
}

/// What happened to a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copied {
    /// It was created or updated.
    Changed,
    /// The destination had all of it.
    Unchanged,
    /// It was deleted after it was listed.
    Missing,
    /// Its expiry time has passed.
    Expired,
    /// At the destination, by `--mirror`.
    Deleted,
}

/// The result of a transfer. Its JSON is the output of `--json`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Totals {
    /// Streams that were created or updated.
    pub copied: u64,
    /// Their new data and snapshots.
    pub bytes: u64,
    /// Streams of which the destination had everything.
    pub unchanged: u64,
    /// Streams whose expiry time has passed.
    pub expired: u64,
    /// Streams that were deleted after they were listed.
    #[serde(skip)]
    pub missing: u64,
    /// Streams that a mirror has deleted.
    pub deleted: u64,
    /// Streams, buckets and subscriptions that were not copied.
    pub failed: u64,
    /// The kinds of state that were not copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<&'static str>,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "copied {}, {}",
            counted(self.copied, "stream"),
            counted(self.bytes, "byte")
        )?;
        let others = [
            (self.unchanged, "unchanged"),
            (self.expired, "expired"),
            (self.deleted, "deleted"),
            (self.failed, "failed"),
        ];
        let mut others = others.into_iter().filter(|(count, _)| *count > 0);
        others.try_for_each(|(count, label)| write!(f, "; {count} {label}"))
    }
}

/// Counts what the concurrent parts of a transfer do.
pub struct Report {
    /// Where the notices go.
    pub console: Rc<dyn Console>,
    totals: RefCell<Totals>,
    /// How many streams are selected, once that is known.
    total: Cell<Option<u64>>,
}

impl Report {
    /// A report of nothing so far.
    pub fn new(console: Rc<dyn Console>) -> Self {
        Self {
            console,
            totals: RefCell::default(),
            total: Cell::new(None),
        }
    }

    /// Sets the number of selected streams, for the progress.
    pub fn set_total(&self, streams: u64) {
        self.total.set(Some(streams));
    }

    pub(crate) fn add(&self, copied: Copied) {
        self.update(|totals| match copied {
            Copied::Changed => totals.copied += 1,
            Copied::Unchanged => totals.unchanged += 1,
            Copied::Expired => totals.expired += 1,
            Copied::Deleted => totals.deleted += 1,
            Copied::Missing => totals.missing += 1,
        });
    }

    pub(crate) fn add_bytes(&self, len: usize) {
        self.update(|totals| totals.bytes += len as u64);
    }

    /// Reports a failure that does not stop the transfer, but makes it incomplete.
    pub fn fail(&self, failure: &Failure) {
        self.console.notice(Notice::Failed(failure));
        self.update(|totals| totals.failed += 1);
    }

    /// Reports something that is omitted, or that the user may not expect.
    pub fn warn(&self, warning: &str) {
        self.console.notice(Notice::Warning(warning));
    }

    /// Says once that a kind of state is not copied.
    pub fn omit(&self, what: &'static str, why: &str) {
        if !self.totals.borrow().omitted.contains(&what) {
            self.totals.borrow_mut().omitted.push(what);
            self.warn(&format!("{what} are omitted: {why}"));
        }
    }

    /// What has been done so far.
    pub fn totals(&self) -> Totals {
        self.totals.borrow().clone()
    }

    /// How many streams the source has provided.
    pub(crate) fn selected(&self) -> u64 {
        let totals = self.totals.borrow();
        totals.copied + totals.unchanged + totals.expired + totals.failed
    }

    /// Fails if anything has failed.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.totals.borrow().failed {
            0 => Ok(()),
            _ => Err(Failure::refused(
                "incomplete",
                format!("the copy is incomplete: {}", self.totals()),
            )),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Totals)) {
        change(&mut self.totals.borrow_mut());
        self.console.notice(Notice::Progress(self));
    }
}

/// The progress.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(total) = self.total.get() {
            let done = self.selected() + self.totals.borrow().missing;
            write!(f, "{done} of {}: ", counted(total.max(done), "stream"))?;
        }
        write!(f, "{}", self.totals.borrow())
    }
}
