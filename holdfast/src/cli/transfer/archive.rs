//! `holdfast export` and `holdfast import`.

use std::path::PathBuf;

use clap::Args;
use node_transfer::{
    Failure, Notice, Plan, Selection, ServerSource, Transfer,
    archive::{Archive, ArchiveWriter, Lost, OnDamage, is_stdin},
    erasure,
};

use super::{
    NAMES_HELP, STREAMS_HELP, TargetArgs, TransferArgs, VERIFY_HELP, select, summarize,
    target::{create, write},
};
use crate::cli::{ConfirmArgs, IoStreams, ServerArgs, Variables, client::Server};

/// Arguments of `holdfast export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Archive to write or update, or - for standard output. It is compressed if its name ends in .gz or .zst.
    file: PathBuf,
    #[arg(help = STREAMS_HELP, default_value = "*")]
    streams: String,
    #[arg(long, value_name = "FILE", help = NAMES_HELP, conflicts_with = "streams")]
    names: Option<PathBuf>,
    /// Update an existing archive even if that drops data, a subscription or a bucket from it.
    #[arg(long)]
    mirror: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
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
            let mut transfer = self.common.transfer(selection, None, &server, io)?;
            transfer.dry_run = self.confirm.dry_run;
            let remote = server.remote(transfer.report.console.clone());
            let archive = create(&self.file, Some(transfer.clock.now_ms()), &transfer, io)?;
            transfer
                .run(ServerSource::open(&remote, &transfer).await?, &archive)
                .await?;
            transfer.report.console.notice(Notice::ProgressEnded);
            if self.approve(&archive, io)? {
                archive.finish()?;
            }
            summarize(&transfer, self.server.json, io)
        };
        self.server.run(variables, io, export).await
    }

    /// Whether the new archive replaces the previous one.
    fn approve(&self, archive: &ArchiveWriter<'_>, io: &mut IoStreams) -> Result<bool, Failure> {
        if !self.mirror {
            archive
                .check_nothing_lost()
                .map_err(|failure| failure.with_hint("to drop it, add --mirror"))?;
        }
        let Some(Lost { counts, names }) = archive.lost()? else {
            return Ok(!self.confirm.dry_run);
        };
        let plan = Plan {
            summary: format!("drop data of {counts} from {}", self.file.display()),
            steps: names,
        };
        self.confirm.approve_as(self.server.json, &plan, io)
    }
}

/// Arguments of `holdfast import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// Archive to read: a tar file, optionally with gzip or zstd; an unpacked one; or - for standard input.
    file: PathBuf,
    #[arg(help = STREAMS_HELP, default_value = "*")]
    streams: String,
    #[arg(long, help = VERIFY_HELP)]
    verify: bool,
    /// Import the intact streams of a damaged or truncated archive, name the others, and exit with 1.
    #[arg(long)]
    salvage: bool,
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
            transfer.allow_unprotected = self.target.allow_unprotected;
            // An archive may be much older than the retention of its streams, which would then arrive empty.
            transfer.restarts_retention = true;
            transfer.dry_run = self.target.confirm.dry_run;
            if is_stdin(&self.file) && io.is_interactive {
                return Err(Failure::misused(
                    "standard input is a terminal: pipe the archive into it, or name a file",
                ));
            }
            let on_damage = if self.salvage {
                OnDamage::Salvage
            } else {
                OnDamage::Reject
            };
            let archive = Archive::open(&self.file, &mut io.stdin, on_damage, &transfer.report)?;
            transfer.report.set_total(archive.count(&transfer.selection));
            let imported = self.import(archive.clone(), &transfer, server, io).await;
            // Afterwards, so that the intact streams are stored, also in another archive; and after a failure too,
            // because the damage may be why a stream was not found.
            imported.and(archive.report_damage(&transfer.report))?;
            summarize(&transfer, self.target.server.json, io)
        };
        self.target.server.run(variables, io, import).await
    }

    async fn import(
        &self,
        archive: Archive,
        transfer: &Transfer,
        server: Server,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        if let Some(file) = &self.target.archive {
            return write(file, archive.exported_ms(), archive, transfer, io).await;
        }
        let remote = server.remote(transfer.report.console.clone());
        if let Some(warning) = erasure::warning(&remote, archive.exported_ms()).await {
            transfer.report.warn(&warning);
            let plan = Plan {
                summary: format!("import {}", self.file.display()),
                steps: Vec::new(),
            };
            // A dry run continues, because it lists what would return.
            self.target.confirm.approve_as(self.target.server.json, &plan, io)?;
        }
        transfer.import(archive, &remote).await
    }
}
