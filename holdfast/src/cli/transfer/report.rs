//! The progress and the summary of a transfer.

use std::{
    cell::{Cell, RefCell},
    io::{self, IsTerminal},
    time::Duration,
};

use net::rt::Instant;
use serde::Serialize;
use serde_json::json;

use crate::cli::{IoStreams, failure::Failure, notices::Notices, table::printable, units::counted};

/// The pause between progress reports, on a terminal and elsewhere.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// What happened to a stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum Copied {
    Changed,
    Unchanged,
    /// It was deleted after it was listed.
    Missing,
    Expired,
    /// At the destination, by `--mirror`.
    Deleted,
}

#[derive(Default, Serialize)]
struct Totals {
    copied: u64,
    bytes: u64,
    unchanged: u64,
    expired: u64,
    deleted: u64,
    failed: u64,
}

pub(super) struct Report {
    totals: RefCell<Totals>,
    notices: Notices,
    json: bool,
    is_terminal: bool,
    reported: Cell<Instant>,
    has_progress_line: Cell<bool>,
}

impl Report {
    pub(super) fn new(json: bool, io: &mut IoStreams) -> Self {
        Self {
            totals: RefCell::default(),
            notices: Notices::share(io),
            json,
            is_terminal: io::stderr().is_terminal(),
            reported: Cell::new(Instant::now()),
            has_progress_line: Cell::new(false),
        }
    }

    pub(super) fn add(&self, copied: Copied) {
        self.update(|totals| match copied {
            Copied::Changed => totals.copied += 1,
            Copied::Unchanged => totals.unchanged += 1,
            Copied::Expired => totals.expired += 1,
            Copied::Deleted => totals.deleted += 1,
            Copied::Missing => {}
        });
    }

    pub(super) fn add_bytes(&self, len: usize) {
        self.update(|totals| totals.bytes += len as u64);
    }

    pub(super) fn fail(&self, failure: &Failure) {
        failure.print(self.json, &mut self.streams().stderr);
        self.update(|totals| totals.failed += 1);
    }

    pub(super) fn warn(&self, warning: &str) {
        self.streams().warn(printable(warning));
    }

    /// How many streams the source has provided.
    pub(super) fn selected(&self) -> u64 {
        let totals = self.totals.borrow();
        totals.copied + totals.unchanged + totals.expired + totals.failed
    }

    /// Fails if anything has failed.
    pub(super) fn check(&self) -> Result<(), Failure> {
        match self.totals.borrow().failed {
            0 => Ok(()),
            _ => Err(Failure::refused(
                "incomplete",
                format!("the copy is incomplete: {}", self.summary()),
            )),
        }
    }

    pub(super) fn finish(&self, io: &mut IoStreams) -> Result<(), Failure> {
        if !self.json {
            return writeln!(self.streams().stderr, "{}", self.summary()).map_err(Failure::local);
        }
        let mut result = json!(*self.totals.borrow());
        result["ended"] = "copied".into();
        io.print(result)
    }

    fn summary(&self) -> String {
        let totals = self.totals.borrow();
        let mut text = format!(
            "copied {}, {}",
            counted(totals.copied, "stream"),
            counted(totals.bytes, "byte")
        );
        let others = [
            (totals.unchanged, "unchanged"),
            (totals.expired, "expired"),
            (totals.deleted, "deleted"),
            (totals.failed, "failed"),
        ];
        for (count, label) in others.into_iter().filter(|(count, _)| *count > 0) {
            text += &format!("; {count} {label}");
        }
        text
    }

    fn update(&self, change: impl FnOnce(&mut Totals)) {
        change(&mut self.totals.borrow_mut());
        let interval = if self.is_terminal {
            TERMINAL_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if self.json || self.reported.get().elapsed() < interval {
            return;
        }
        self.reported.set(Instant::now());
        let line = format!("in progress: {}", self.summary());
        if self.is_terminal {
            self.streams().progress(&line);
            self.has_progress_line.set(true);
        } else {
            // The transfer does not depend on standard error.
            let _ = writeln!(self.streams().stderr, "{line}");
        }
    }

    /// Standard error, with the progress line erased.
    fn streams(&self) -> IoStreams {
        let mut io = self.notices.streams();
        if self.has_progress_line.take() {
            io.progress("");
        }
        io
    }
}

impl Drop for Report {
    /// Erases the progress line, because an error message may follow.
    fn drop(&mut self) {
        self.streams();
    }
}
