//! The dialogue of a restore or a recovery with its operator: progress, the question, and stop signals.

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write as _},
    path::PathBuf,
};

use net::rt;
use node::backup::restore::Progress;
use node_transfer::Plan;
use tracing::Level;

use crate::{
    Failure,
    cli::ConfirmArgs,
    log::{self, Notice},
    scratch::remove,
    serve::StopSignals,
};

/// Fails after a stop signal, so that the caller can clean up.
pub(crate) async fn until_signal<T>(
    work: impl Future<Output = Result<T, Failure>>,
    message: &str,
) -> Result<T, Failure> {
    let mut stop = StopSignals::new().map_err(Failure::refused)?;
    let interrupted = async {
        stop.recv().await;
        Err(Failure::failed(message))
    };
    rt::race(Box::pin(work), interrupted).await.into_inner()
}

/// Ends the process after a stop signal. For the time of a question, which blocks the thread of [`until_signal`].
#[expect(
    clippy::disallowed_methods,
    reason = "nothing can interrupt a read from the terminal"
)]
async fn exit_on_signal(mut stop: StopSignals) {
    stop.recv().await;
    std::process::exit(1);
}

/// Reports progress on standard error: on a terminal in one line that is overwritten.
#[derive(Default)]
pub(crate) struct ProgressReport {
    /// The last step reported, and how much of it was done.
    last: Option<(String, u64)>,
    confirm: ConfirmArgs,
    /// The directory of a rehearsal.
    pub(crate) scratch: Option<PathBuf>,
}

impl ProgressReport {
    /// For a command that fences a cluster.
    pub(crate) fn asking(confirm: ConfirmArgs) -> Self {
        Self {
            confirm,
            ..Self::default()
        }
    }
}

impl Progress for ProgressReport {
    fn confirm(&mut self, plan: &dyn Display) -> bool {
        // The rehearsal is over, and Ctrl-C at the question would leave its data behind.
        if let Some(scratch) = &self.scratch {
            remove(scratch);
        }
        let mut io = crate::standard_streams();
        // The command prints the same as its result.
        if self.confirm.yes {
            return true;
        }
        // Not as steps, of which only the first are shown: the warnings follow a line for each group.
        let _ = writeln!(io.stderr, "{plan}");
        let summary = "replace the cluster by this state; its other data directories can never be started again".into();
        let steps = Vec::new();
        // Only a restore has replaced the default handling of signals.
        let stop = self.scratch.as_ref().and_then(|_| StopSignals::new().ok());
        let watcher = stop.map(|stop| rt::spawn("exit on signal", exit_on_signal(stop)));
        let is_approved = self.confirm.approve(&Plan { summary, steps }, &mut io).is_ok();
        if let Some(watcher) = watcher {
            watcher.abort();
        }
        is_approved
    }

    fn step(&mut self, what: &str, done: u64, of: u64) {
        let last_done = self
            .last
            .as_ref()
            .filter(|(step, _)| step == what)
            .map(|(_, done)| *done);
        if last_done == Some(done) {
            return;
        }
        self.last = Some((what.to_owned(), done));
        let mut stderr = io::stderr();
        if stderr.is_terminal() && !log::is_json() {
            let end = if done >= of { "\n" } else { "" };
            // The work doesn't depend on its report.
            let _ = write!(stderr, "\r{what}: {done} of {of}{end}").and_then(|()| stderr.flush());
        } else if done >= of || last_done.is_none_or(|last| last * 4 / of < done * 4 / of && of > 16) {
            // A log gets the start, the end, and each quarter of a long step.
            let message = format!("{what}: {done} of {of}");
            Notice::new(Level::INFO, "progress", &message).print_as(message);
        }
    }
}
