//! The commands that transfer streams.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{
    Report, Selection, Source, Transfer,
    archive::{Archive, ArchiveWriter},
    server_destination::{Mode, ServerDestination},
    server_source::ServerSource,
};
use crate::cli::{IoStreams, ServerArgs, Variables, client::Server, failure::Failure, remote::Remote, units};

const STREAMS_HELP: &str = "A stream name; a prefix that ends in / or *, such as chat/; or '*' for all streams";
const NAMES_HELP: &str =
    "File with one stream name or absolute path per line, for a server that cannot list its streams";
const RENAME_HELP: &str = "New name of the stream, or the prefix that replaces the selected one";
const VERIFY_HELP: &str = "Also compare the data that earlier runs have copied";

const DEFAULT_JOBS: u16 = 8;

#[derive(Args, Debug)]
struct TransferArgs {
    /// With all streams: also copy the subscriptions and their positions. They are paused at the destination.
    #[arg(long)]
    subscriptions: bool,
    /// Number of streams to copy concurrently.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_JOBS, value_parser = units::between(1_u16, 256))]
    jobs: u16,
}

impl TransferArgs {
    fn transfer(
        &self,
        selection: Selection,
        rename: Option<&str>,
        server: &Server,
        io: &mut IoStreams,
    ) -> Result<Transfer, Failure> {
        if self.subscriptions && selection != Selection::All {
            return Err(Failure::misused("--subscriptions requires all streams: select '*'"));
        }
        Ok(Transfer {
            renamed: selection.renamed(rename)?,
            selection,
            subscriptions: self.subscriptions,
            jobs: self.jobs.into(),
            report: Report::new(server.json, io),
        })
    }
}

#[expect(clippy::disallowed_methods, reason = "a file of the user")]
fn select(streams: Option<&str>, names: Option<&Path>) -> Result<Selection, Failure> {
    let Some(file) = names else {
        return streams.map_or(Ok(Selection::All), Selection::parse);
    };
    let text = std::fs::read_to_string(file)
        .map_err(|error| Failure::misused(format!("--names: cannot read {}: {error}", file.display())))?;
    Selection::names(
        text.trim_start_matches('\u{feff}')
            .lines()
            .filter(|line| !line.is_empty()),
    )
}

/// Arguments of `holdfast stream copy`.
#[derive(Args, Debug)]
pub(in crate::cli) struct CopyArgs {
    #[arg(help = STREAMS_HELP, required_unless_present = "names")]
    streams: Option<String>,
    #[arg(help = RENAME_HELP)]
    new_name: Option<String>,
    #[arg(long, value_name = "FILE", help = NAMES_HELP, conflicts_with = "streams")]
    names: Option<PathBuf>,
    /// Source server, in the form of --url, which is the destination. Its access token is read from
    /// HOLDFAST_FROM_TOKEN.
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// As --token-file, for the source.
    #[arg(long, value_name = "FILE", requires = "from")]
    from_token_file: Option<PathBuf>,
    /// As --ca, for the source.
    #[arg(long, value_name = "FILE", requires = "from")]
    from_ca: Option<PathBuf>,
    /// As --cert, for the source.
    #[arg(long, value_name = "FILE", requires_all = ["from", "from_key"])]
    from_cert: Option<PathBuf>,
    /// As --key, for the source.
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// Also delete, replace and trim the selected streams of the destination to match the source.
    #[arg(long)]
    mirror: bool,
    #[arg(long, help = VERIFY_HELP)]
    verify: bool,
    #[command(flatten)]
    common: TransferArgs,
}

impl CopyArgs {
    pub(in crate::cli) async fn run(
        self,
        server: Server,
        source_token: Option<String>,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let selection = select(self.streams.as_deref(), self.names.as_deref())?;
        let transfer = self.common.transfer(selection, self.new_name.as_deref(), &server, io)?;
        let from = ServerArgs {
            url: self.from,
            token_file: self.from_token_file,
            ca: self.from_ca,
            cert: self.from_cert,
            key: self.from_key,
            json: server.json,
        };
        let remote = Remote::new(server, io);
        let other = match from.url.is_empty() {
            true => None,
            false => Some(Remote::new(Server::of_source(&from, source_token)?, io)),
        };
        let source = other.as_ref().unwrap_or(&remote);
        if source.server.url == remote.server.url && transfer.selection.overlaps(&transfer.renamed) {
            let message = "source and destination overlap: give another new name, or another server in --from";
            return Err(Failure::misused(message));
        }
        let mode = if self.mirror { Mode::Mirror } else { Mode::Copy };
        let destination = ServerDestination::new(&remote, &transfer, mode, self.verify);
        transfer
            .run(ServerSource::open(source, &transfer).await?, &destination)
            .await?;
        if self.mirror && !matches!(transfer.selection, Selection::Names(_)) {
            destination.prune(source).await?;
        }
        transfer.report.finish(io)
    }
}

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
            let remote = Remote::new(server, io);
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
            transfer.report.finish(io)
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
            let transfer = self
                .common
                .transfer(selection, self.target.rename.as_deref(), &server, io)?;
            self.target
                .receive(&transfer, Archive::open(&self.file)?, self.verify, server, io)
                .await
        };
        self.target.server.run(variables, io, import).await
    }
}

/// Where a past state of streams is copied to.
#[derive(Args, Debug)]
pub(in crate::cli) struct TargetArgs {
    #[arg(long = "as", value_name = "NEW_NAME", help = RENAME_HELP)]
    rename: Option<String>,
    /// Write the streams to this archive instead of a server.
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
    #[command(flatten)]
    server: ServerArgs,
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
            let transfer = common.transfer(Selection::parse(selection)?, self.rename.as_deref(), &server, io)?;
            let source = open(&transfer.selection).await?;
            self.receive(&transfer, source, false, server, io).await
        };
        self.server.run(variables, io, copy).await
    }

    async fn receive(
        &self,
        transfer: &Transfer,
        source: impl Source,
        verify: bool,
        server: Server,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        if let Some(file) = &self.archive {
            let archive = ArchiveWriter::create(file, &transfer.report)?;
            transfer.run(source, &archive).await?;
            archive.check_nothing_lost()?;
            archive.finish()?;
        } else {
            let remote = Remote::new(server, io);
            transfer
                .run(source, &ServerDestination::new(&remote, transfer, Mode::Import, verify))
                .await?;
        }
        transfer.report.finish(io)
    }
}
