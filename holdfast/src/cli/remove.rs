//! `holdfast stream rm`.

use std::io::{BufRead, BufReader, Read};

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Request;
use node::stream::StreamName;
use serde_json::json;

use super::{
    IoStreams, STREAM_HELP,
    client::Server,
    failure::Failure,
    manage,
    remote::{Lister, Remote, found},
    selection::Selection,
    target,
    units::counted,
};

const DELETES_IN_FLIGHT: usize = 16;

#[derive(Args, Debug)]
pub(super) struct RemoveArgs {
    #[arg(help = STREAM_HELP, required_unless_present = "prefix", conflicts_with_all = ["prefix", "dry_run", "yes"])]
    pub(super) stream: Option<String>,
    /// Delete all streams with this prefix, which includes the bucket: chat/ or chat/room-. Asks for confirmation.
    #[arg(long)]
    prefix: Option<String>,
    /// With --prefix: print the names, and delete nothing.
    #[arg(long)]
    dry_run: bool,
    /// With --prefix: do not ask for confirmation.
    #[arg(long, short = 'y')]
    yes: bool,
}

pub(super) async fn remove(server: Server, args: RemoveArgs, io: &mut IoStreams) -> Result<(), Failure> {
    let Some(prefix) = &args.prefix else {
        let target = target::stream(&server.url, &args.stream.unwrap_or_default())?;
        return manage::delete(&server, &target, io).await;
    };
    let remote = Remote::new(server, io);
    let lister = Lister::new(&remote, &Selection::prefix(prefix)?)?;
    // Listed once, so that only the confirmed names are deleted.
    let names: Vec<StreamName> = lister.streams(&remote).try_collect().await?;
    let (count, url) = (counted(names.len() as u64, "stream"), &remote.server.url);
    let subject = format!("{count} with the prefix {prefix} at {url}");
    if !args.dry_run && !names.is_empty() {
        if !args.yes {
            confirm(&subject, io)?;
        }
        delete(&remote, &names).await?;
    }
    if remote.server.json {
        let streams: Vec<String> = names.iter().map(ToString::to_string).collect();
        let ended = if args.dry_run { "dry_run" } else { "deleted" };
        return io.print(json!({ "ended": ended, "count": streams.len(), "streams": streams }));
    }
    if args.dry_run {
        names.iter().try_for_each(|name| io.print(name))?;
        io.stdout.flush().map_err(Failure::local)?;
    }
    let verb = if args.dry_run { "would delete" } else { "deleted" };
    writeln!(io.stderr, "{verb} {subject}").map_err(Failure::local)
}

fn confirm(subject: &str, io: &mut IoStreams) -> Result<(), Failure> {
    write!(io.stderr, "Delete {subject}? [y/N] ").map_err(Failure::local)?;
    let mut answer = String::new();
    BufReader::new(&mut io.stdin)
        .take(64)
        .read_line(&mut answer)
        .map_err(Failure::local)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    if answer.is_empty() {
        writeln!(io.stderr).map_err(Failure::local)?;
    }
    Err(Failure::refused(
        "not_confirmed",
        "nothing was deleted: answer y, or add --yes",
    ))
}

async fn delete(remote: &Remote, names: &[StreamName]) -> Result<(), Failure> {
    let deletions = stream::iter(names).map(|name| async move {
        let url = remote.stream_url(name)?;
        found(remote.call(|| Request::delete(&url)).await).map_err(|failure| failure.about(&name.to_string()))
    });
    let mut deletions = deletions.buffer_unordered(DELETES_IN_FLIGHT).enumerate();
    while let Some((done, result)) = deletions.next().await {
        result.map_err(|failure| failure.after(&format!("deleted at least {done} of {} streams", names.len())))?;
    }
    Ok(())
}
