//! The commands that transfer streams.

mod archive;
mod copy;
mod salvage;
mod target;

use std::{path::Path, sync::Arc};

use clap::Args;
use net::clock::SystemClock;
use node_transfer::{DEFAULT_JOBS, Failure, Notice, Selection, Transfer};
use serde_json::json;

use super::{IoStreams, client::Server, standard_error::StandardError, units};
pub(crate) use archive::{ExportArgs, ImportArgs};
pub(super) use copy::CopyArgs;
pub(crate) use salvage::save_salvaged;
pub(super) use target::TargetArgs;

const STREAMS_HELP: &str = "A stream name; a prefix that ends in / or *, such as chat/; or '*' for all streams";
const NAMES_HELP: &str =
    "File with one stream name or absolute path per line, for a server that cannot list its streams";
const RENAME_HELP: &str = "New name of the stream, or the prefix that replaces the selected one";
const UNPROTECTED_HELP: &str =
    "Continue although the source has access rules and the destination has none, or cannot revoke the same tokens";
const VERIFY_HELP: &str = "Also compare the data that earlier runs have copied";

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
            subscriptions: self.subscriptions,
            jobs: self.jobs.into(),
            ..Transfer::new(selection, Arc::new(SystemClock), StandardError::share(server.json, io))
        })
    }
}

fn select(streams: Option<&str>, names: Option<&Path>) -> Result<Selection, Failure> {
    let Some(file) = names else {
        return streams.map_or(Ok(Selection::All), Selection::parse);
    };
    let names = crate::text_file::read_names(file)
        .map_err(|error| Failure::misused(format!("--names: cannot read {}: {error}", file.display())))?;
    Selection::names(names.iter().map(String::as_str))
}

/// Prints the result of a transfer that has succeeded.
fn summarize(transfer: &Transfer, json: bool, io: &mut IoStreams) -> Result<(), Failure> {
    transfer.report.console.notice(Notice::ProgressEnded);
    let totals = transfer.report.totals();
    if json {
        let mut result = json!(totals);
        result["ended"] = if transfer.dry_run { "dry_run" } else { "copied" }.into();
        return io.print(result);
    }
    let condition = if transfer.dry_run { "dry run: would have " } else { "" };
    writeln!(io.stderr, "{condition}{totals}").map_err(Failure::local)
}
