//! `holdfast stream rm`.

use clap::Args;
use futures_util::{StreamExt, stream};
use http::Request;
use node::stream::StreamName;
use node_transfer::{
    Console, Notice, Remote, Selection,
    client::{listing::StreamPages, remote::found},
};
use serde_json::json;

use super::{
    ConfirmArgs, IoStreams, STREAM_HELP, client::Server, confirm, failure::Failure, manage,
    standard_error::StandardError, target, units::counted,
};

const DELETES_IN_FLIGHT: usize = 16;

#[derive(Args, Debug)]
pub(super) struct RemoveArgs {
    #[arg(help = STREAM_HELP, required_unless_present = "prefix", conflicts_with = "prefix")]
    pub(super) stream: Option<String>,
    /// Delete all streams with this prefix, which includes the bucket: chat/ or chat/room-. Asks for confirmation.
    #[arg(long)]
    prefix: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn remove(server: Server, args: RemoveArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let Some(prefix) = &args.prefix else {
        let target = target::stream(&server.url, &args.stream.unwrap_or_default())?;
        if args.confirm.dry_run {
            return confirm::preview(&server, format!("delete {target}"), Some(&target), io).await;
        }
        return manage::delete(&server, &target, io).await;
    };
    let json = server.json;
    let console = StandardError::share(json, io);
    let remote = server.remote(console.clone());
    // Listed once, so that only the confirmed names are deleted.
    let names = list(&remote, &Selection::prefix(prefix)?).await?;
    if names.is_empty() && !json {
        io.warn(format_args!("no stream matches the prefix {prefix}"));
    }
    let (count, url) = (counted(names.len() as u64, "stream"), remote.url());
    let subject = format!("{count} with the prefix {prefix} at {url}");
    if !args.confirm.dry_run && !names.is_empty() {
        // Also without a terminal, because scripts pipe the answer.
        if !args.confirm.yes {
            confirm::ask(&format!("Delete {subject}?"), io)?;
        }
        delete(&remote, &names, &*console).await?;
    }
    if json {
        let streams: Vec<String> = names.iter().map(ToString::to_string).collect();
        let ended = if args.confirm.dry_run { "dry_run" } else { "deleted" };
        return io.print(json!({ "ended": ended, "count": streams.len(), "streams": streams }));
    }
    if args.confirm.dry_run {
        names.iter().try_for_each(|name| io.print(name))?;
        io.stdout.flush().map_err(Failure::local)?;
    }
    let verb = if args.confirm.dry_run {
        "would delete"
    } else {
        "deleted"
    };
    writeln!(io.stderr, "{verb} {subject}").map_err(Failure::local)
}

async fn list(remote: &Remote, selection: &Selection) -> Result<Vec<StreamName>, Failure> {
    let mut names = Vec::new();
    if let Selection::Prefix { bucket, prefix } = selection {
        let mut pages = StreamPages::new(remote, bucket, prefix)?;
        while let Some(page) = pages.next(remote).await? {
            names.extend(
                page.iter()
                    .map(|entry| StreamName::from_parts(bucket, &entry.stream_id)),
            );
        }
    }
    Ok(names)
}

async fn delete(remote: &Remote, names: &[StreamName], console: &dyn Console) -> Result<(), Failure> {
    let deletions = stream::iter(names).map(|name| async move {
        let url = remote.stream_url(name)?;
        found(remote.call(|| Request::delete(&url)).await).map_err(|failure| failure.about(&name.to_string()))
    });
    let mut deletions = deletions.buffer_unordered(DELETES_IN_FLIGHT).enumerate();
    while let Some((done, result)) = deletions.next().await {
        result.map_err(|failure| failure.after(&format!("deleted at least {done} of {} streams", names.len())))?;
        console.notice(Notice::Progress(&format_args!(
            "deleted {done} of {} streams",
            names.len()
        )));
    }
    console.notice(Notice::ProgressEnded);
    Ok(())
}
