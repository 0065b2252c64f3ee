//! The destination of `holdfast import` and `holdfast backup extract`.

use std::path::PathBuf;

use clap::Args;
use node_transfer::{DEFAULT_JOBS, Failure, Selection, Source, Transfer, archive::ArchiveWriter};

use super::{RENAME_HELP, TransferArgs, summarize};
use crate::cli::{ConfirmArgs, IoStreams, ServerArgs, Variables, client::Server};

/// Where a past state of streams is copied to.
#[derive(Args, Debug)]
pub(in crate::cli) struct TargetArgs {
    #[arg(long = "as", value_name = "NEW_NAME", help = RENAME_HELP)]
    pub(in crate::cli) rename: Option<String>,
    /// Write the streams to this archive instead of a server.
    #[arg(long, value_name = "FILE")]
    pub(in crate::cli) archive: Option<PathBuf>,
    #[command(flatten)]
    pub(in crate::cli) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(in crate::cli) server: ServerArgs,
}

impl TargetArgs {
    /// Copies the selected streams of the source that `open` returns, and returns the exit code.
    pub(in crate::cli) async fn run<S: Source>(
        self,
        selection: &str,
        open: impl AsyncFnOnce(&Selection) -> Result<S, Failure>,
        variables: Variables,
        io: IoStreams,
    ) -> u8 {
        let copy = async |server: Server, io: &mut IoStreams| {
            let common = TransferArgs {
                subscriptions: false,
                jobs: DEFAULT_JOBS,
            };
            let mut transfer = common.transfer(Selection::parse(selection)?, self.rename.as_deref(), &server, io)?;
            transfer.dry_run = self.confirm.dry_run;
            let source = open(&transfer.selection).await?;
            self.receive(&transfer, source, server, io).await
        };
        self.server.run(variables, io, copy).await
    }

    pub(in crate::cli) async fn receive(
        &self,
        transfer: &Transfer,
        source: impl Source,
        server: Server,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        if let Some(file) = &self.archive {
            let archive = ArchiveWriter::create(file, &transfer.report)?;
            transfer.run(source, &archive).await?;
            archive.check_nothing_lost()?;
            if !transfer.dry_run {
                archive.finish()?;
            }
        } else {
            let remote = server.remote(transfer.report.console.clone());
            transfer.import(source, &remote).await?;
        }
        summarize(transfer, self.server.json, io)
    }
}
