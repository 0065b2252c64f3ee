//! `holdfast stream copy`.

use std::path::PathBuf;

use clap::Args;
use node_transfer::{Failure, Plan, Transfer};

use super::{NAMES_HELP, RENAME_HELP, STREAMS_HELP, TransferArgs, UNPROTECTED_HELP, VERIFY_HELP, select, summarize};
use crate::cli::{ConfirmArgs, IoStreams, ServerArgs, client::Server};

const SOURCE: &str = "Connection to the source";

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
    #[arg(long, value_name = "URL", help_heading = SOURCE)]
    from: Vec<String>,
    /// As --token-file, for the source.
    #[arg(long, value_name = "FILE", requires = "from", help_heading = SOURCE)]
    from_token_file: Option<PathBuf>,
    /// As --ca, for the source.
    #[arg(long, value_name = "FILE", requires = "from", help_heading = SOURCE)]
    from_ca: Option<PathBuf>,
    /// As --cert, for the source.
    #[arg(long, value_name = "FILE", requires_all = ["from", "from_key"], help_heading = SOURCE)]
    from_cert: Option<PathBuf>,
    /// As --key, for the source.
    #[arg(long, value_name = "FILE", requires = "from_cert", help_heading = SOURCE)]
    from_key: Option<PathBuf>,
    /// Also delete, replace and trim the selected streams of the destination to match the source.
    #[arg(long)]
    mirror: bool,
    /// With --mirror: continue although the source is a copy of the destination, to move back.
    #[arg(long, requires = "mirror")]
    allow_reverse: bool,
    #[arg(long, help = UNPROTECTED_HELP)]
    allow_unprotected: bool,
    #[arg(long, help = VERIFY_HELP)]
    verify: bool,
    #[command(flatten)]
    common: TransferArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl CopyArgs {
    pub(in crate::cli) async fn run(
        self,
        server: Server,
        source_token: Option<String>,
        io: &mut IoStreams,
    ) -> Result<(), Failure> {
        let selection = select(self.streams.as_deref(), self.names.as_deref())?;
        let transfer = Transfer {
            verify: self.verify,
            allow_reverse: self.allow_reverse,
            allow_unprotected: self.allow_unprotected,
            dry_run: self.confirm.dry_run,
            ..self.common.transfer(selection, self.new_name.as_deref(), &server, io)?
        };
        let from = ServerArgs {
            url: self.from,
            token_file: self.from_token_file,
            ca: self.from_ca,
            cert: self.from_cert,
            key: self.from_key,
            json: server.json,
        };
        let remote = server.remote(transfer.report.console.clone());
        let other = match from.url.is_empty() {
            true => None,
            false => Some(Server::of_source(&from, source_token)?.remote(transfer.report.console.clone())),
        };
        let source = other.as_ref().unwrap_or(&remote);
        if self.mirror {
            let mut approve = |plan: &Plan| self.confirm.approve_as(from.json, plan, io);
            transfer.mirror(source, &remote, &mut approve).await?;
        } else {
            transfer.copy(source, &remote).await?;
        }
        summarize(&transfer, from.json, io)
    }
}
