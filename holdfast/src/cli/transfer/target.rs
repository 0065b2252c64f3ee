//! The destination of `holdfast import` and `holdfast backup extract`.

use std::path::PathBuf;

use clap::Args;
use node_transfer::{DEFAULT_JOBS, Failure, Remote, Selection, Source, Transfer};

use super::{RENAME_HELP, TransferArgs, archive, summarize};
use crate::cli::{ConfirmArgs, IoStreams, ServerArgs, client::Server};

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
            archive::write(file, None, source, transfer, io).await?;
        } else {
            transfer.import(source, remote).await?;
        }
        summarize(transfer, self.server.json, io)
    }
}
