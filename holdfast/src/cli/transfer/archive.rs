//! `holdfast export` and `holdfast import`.

use std::path::PathBuf;

use clap::Args;
use node_transfer::{
    Selection, ServerSource,
    archive::{Archive, ArchiveWriter},
};

use super::{NAMES_HELP, STREAMS_HELP, TargetArgs, TransferArgs, VERIFY_HELP, select, summarize};
use crate::cli::{IoStreams, ServerArgs, Variables, client::Server};

/// Arguments of `holdfast export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Archive to write. An existing one is updated.
    file: PathBuf,
    #[arg(help = STREAMS_HELP, default_value = "*")]
    streams: String,
    #[arg(long, value_name = "FILE", help = NAMES_HELP, conflicts_with = "streams")]
    names: Option<PathBuf>,
    /// Update an existing archive even if that drops data from it.
    #[arg(long)]
    mirror: bool,
    #[command(flatten)]
    common: TransferArgs,
    #[command(flatten)]
    server: ServerArgs,
}

impl ExportArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let export = async |server: Server, io: &mut IoStreams| {
            let selection = select(Some(&self.streams), self.names.as_deref())?;
            let transfer = self.common.transfer(selection, None, &server, io)?;
            let remote = server.remote(transfer.report.console.clone());
            let archive = ArchiveWriter::create(&self.file, &transfer.report)?;
            transfer
                .run(ServerSource::open(&remote, &transfer).await?, &archive)
                .await?;
            if !self.mirror {
                archive
                    .check_nothing_lost()
                    .map_err(|failure| failure.with_hint("to drop it, add --mirror"))?;
            }
            archive.finish()?;
            summarize(&transfer, self.server.json, io)
        };
        self.server.run(variables, io, export).await
    }
}

/// Arguments of `holdfast import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// Archive to read.
    file: PathBuf,
    #[arg(help = STREAMS_HELP, default_value = "*")]
    streams: String,
    #[arg(long, help = VERIFY_HELP)]
    verify: bool,
    #[command(flatten)]
    common: TransferArgs,
    #[command(flatten)]
    target: TargetArgs,
}

impl ImportArgs {
    /// Runs the command and returns the exit code.
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        let import = async |server: Server, io: &mut IoStreams| {
            let selection = Selection::parse(&self.streams)?;
            let mut transfer = self
                .common
                .transfer(selection, self.target.rename.as_deref(), &server, io)?;
            transfer.verify = self.verify;
            transfer.dry_run = self.target.confirm.dry_run;
            self.target
                .receive(&transfer, Archive::open(&self.file)?, server, io)
                .await
        };
        self.target.server.run(variables, io, import).await
    }
}
