//! Shows the notices and the progress of a bulk command on standard error.

use std::{
    cell::Cell,
    fmt::Display,
    io::{self, IsTerminal},
    rc::Rc,
    time::Duration,
};

use net::rt::Instant;
use node_transfer::{Console, Notice};

use super::{IoStreams, notices::Notices, retry, table::printable};

/// The pause between progress reports, on a terminal and elsewhere.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct StandardError {
    notices: Notices,
    json: bool,
    is_terminal: bool,
    reported: Cell<Instant>,
    has_progress_line: Cell<bool>,
}

impl StandardError {
    pub(super) fn share(json: bool, io: &mut IoStreams) -> Rc<dyn Console> {
        Rc::new(Self {
            notices: Notices::share(io),
            json,
            is_terminal: io::stderr().is_terminal(),
            reported: Cell::new(Instant::now()),
            has_progress_line: Cell::new(false),
        })
    }

    fn progress(&self, progress: &dyn Display) {
        let interval = if self.is_terminal {
            TERMINAL_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if self.reported.get().elapsed() < interval {
            return;
        }
        self.reported.set(Instant::now());
        let line = format!("in progress: {progress}");
        if self.is_terminal {
            self.streams().progress(&line);
            self.has_progress_line.set(true);
        } else {
            // The command does not depend on standard error.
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

impl Drop for StandardError {
    /// Erases the progress line, because an error message may follow.
    fn drop(&mut self) {
        self.streams();
    }
}

impl Console for StandardError {
    fn notice(&self, notice: Notice<'_>) {
        match notice {
            Notice::Warning(warning) => self.streams().warn(printable(warning)),
            Notice::Skipped(step) => drop(writeln!(self.streams().stderr, "would {}", printable(step))),
            Notice::Failed(failure) => failure.print(self.json, &mut self.streams().stderr),
            Notice::Retrying(_) | Notice::Progress(_) if self.json => {}
            Notice::Retrying(failure) => retry::announce(failure, &mut self.streams()),
            Notice::Progress(progress) => self.progress(progress),
            Notice::ProgressEnded => drop(self.streams()),
        }
    }
}
