//! The destination of `holdfast import` and `holdfast backup extract`, and the archive that a command writes.

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use clap::Args;
use node_transfer::{
    DEFAULT_JOBS, Failure, Remote, Selection, Source, Transfer,
    archive::{ArchiveWriter, is_stdout},
};

use super::{RENAME_HELP, TransferArgs, UNPROTECTED_HELP, summarize};
use crate::cli::{ConfirmArgs, IoStreams, ServerArgs, client::Server};

/// Where a past state of streams is copied to.
#[derive(Args, Debug)]
pub(in crate::cli) struct TargetArgs {
    #[arg(long = "as", value_name = "NEW_NAME", help = RENAME_HELP)]
    pub(in crate::cli) rename: Option<String>,
    /// Write the streams to this archive instead of a server.
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) archive: Option<PathBuf>,
    #[arg(long, help = UNPROTECTED_HELP, conflicts_with = "archive")]
    pub(super) allow_unprotected: bool,
    #[command(flatten)]
    pub(in crate::cli) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(in crate::cli) server: ServerArgs,
}

impl TargetArgs {
    /// A transfer of the selected streams, without further options.
    pub(in crate::cli) fn transfer(
        &self,
        selection: &str,
        server: &Server,
        io: &mut IoStreams,
    ) -> Result<Transfer, Failure> {
        let common = TransferArgs {
            subscriptions: false,
            jobs: DEFAULT_JOBS,
        };
        let mut transfer = common.transfer(Selection::parse(selection)?, self.rename.as_deref(), server, io)?;
        transfer.dry_run = self.confirm.dry_run;
        transfer.allow_unprotected = self.allow_unprotected;
        Ok(transfer)
    }

    pub(in crate::cli) async fn receive(
        &self,
        transfer: &Transfer,
        source: impl Source,
        remote: &Remote,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        if let Some(file) = &self.archive {
            // The data is older than the archive, so an import must assume that it precedes every erasure.
            write(file, None, source, transfer, io).await?;
        } else {
            transfer.import(source, remote).await?;
        }
        summarize(transfer, self.server.json, io)
    }
}

/// Writes a past state of streams to an archive, unless that would drop data from it.
pub(super) async fn write(
    file: &Path,
    exported_ms: Option<u64>,
    source: impl Source,
    transfer: &Transfer,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let archive = create(file, exported_ms, transfer, io)?;
    transfer.run(source, &archive).await?;
    archive.check_nothing_lost()?;
    if transfer.dry_run { Ok(()) } else { archive.finish() }
}

/// If the archive takes the standard output, all that is printed later goes to standard error.
#[expect(clippy::disallowed_methods, reason = "a file of the user")]
pub(super) fn create<'a>(
    file: &Path,
    exported_ms: Option<u64>,
    transfer: &'a Transfer,
    io: &mut IoStreams,
) -> Result<ArchiveWriter<'a>, Failure> {
    // What is written to a pipe cannot be taken back.
    if transfer.dry_run && (is_stdout(file) || (file.exists() && !file.is_file() && !file.is_dir())) {
        return ArchiveWriter::to_pipe(Box::new(io::sink()), exported_ms, &transfer.report);
    }
    if !is_stdout(file) {
        return ArchiveWriter::create(file, exported_ms, &transfer.report);
    }
    if io.is_interactive && io::stdout().is_terminal() {
        return Err(Failure::misused(
            "standard output is a terminal: redirect it, or name a file",
        ));
    }
    let stdout = std::mem::replace(&mut io.stdout, Box::new(io::stderr()));
    ArchiveWriter::to_pipe(stdout, exported_ms, &transfer.report)
}
