//! `holdfast backup now`, `deletions` and `extract`.

mod deletions;
#[cfg(test)]
mod tests;

use std::{cell::Cell, io, io::Write, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use clap::Args;
use http::{Request, Response, Uri};
use net::rt::{self, Either};
use node::admin_api::Acknowledged;
use node::backup::restore::{Progress, Scratch};
use node::config::Config;
use node::identity::UniqueId;
use node_transfer::backup::{Moment, Undo, UndoRequest};
use serde_json::json;
use storage::cold::ColdStore;

use super::{
    IoStreams, ServerArgs, Variables,
    client::{Server, parse},
    failure::Failure,
    past_time_ms, retry, target,
    transfer::TargetArgs,
};
pub(crate) use deletions::DeletionsArgs;

const SELECTION_HELP: &str = "A stream, a prefix that ends in / or *, or * for all streams";

/// When `backup now` asks what the backup waits for.
const FIRST_NOTICE_AFTER: Duration = Duration::from_secs(2);
const NOTICE_EVERY: Duration = Duration::from_secs(10);

/// The help of `--at`.
pub(crate) const AT_HELP: &str =
    "A time in the restorable period: an RFC 3339 timestamp, or a duration ago such as 15m";

/// The resources of a command that replays a backup.
pub(crate) struct Replay {
    pub(crate) config: Config,
    pub(crate) cold: Arc<dyn ColdStore>,
    pub(crate) cluster: Option<UniqueId>,
    /// Opens a new scratch directory with this number.
    pub(crate) scratch: Box<dyn Fn(u64) -> Result<Scratch, crate::Failure>>,
    pub(crate) progress: Box<dyn Progress>,
}

/// Arguments of `holdfast backup now`.
#[derive(Args)]
pub(crate) struct BackupNowArgs {
    #[command(flatten)]
    server: ServerArgs,
}

impl BackupNowArgs {
    pub(crate) async fn run(self, variables: Variables, io: IoStreams) -> u8 {
        self.server
            .run(variables, io, async |server, io| {
                let url = target::stream(&server.url, "/cluster/backup")?;
                let mut retry = retry::Retry::new(&server);
                let response = loop {
                    match request_backup(&server, &url, io).await {
                        Err(failure) if failure.is_unavailable() => retry.after(failure, io).await?,
                        response => break response,
                    }
                };
                let done: Acknowledged = parse(response?.body())?;
                if server.json {
                    io.print(json!(done))
                } else {
                    io.print(done.status)
                }
            })
            .await
    }
}

/// Requests a backup, and says what it waits for if it takes long.
async fn request_backup(server: &Server, url: &Uri, io: &mut IoStreams) -> Result<Response<Bytes>, Failure> {
    let mut backup = pin!(server.call(Request::post(url), Bytes::new()));
    let (mut pause, mut last_notice) = (FIRST_NOTICE_AFTER, String::new());
    loop {
        // A second request gives up early with the reason. Repeating the first would restart its verification.
        let inquiry = async move {
            rt::sleep(pause).await;
            server
                .call(Request::post(url).header("prefer", "wait=1"), Bytes::new())
                .await
        };
        match rt::race(&mut backup, inquiry).await {
            Either::Left(response) => return response,
            Either::Right(Ok(response)) => return Ok(response),
            Either::Right(Err(failure)) if server.json || failure.to_string() == last_notice => {}
            Either::Right(Err(failure)) => {
                last_notice = failure.to_string();
                // The command does not depend on standard error.
                let _ = writeln!(io.stderr, "holdfast: {last_notice}; waiting");
            }
        }
        pause = NOTICE_EVERY;
    }
}

/// Arguments of `holdfast backup extract`.
#[derive(Args)]
pub(crate) struct ExtractArgs {
    #[arg(value_name = "NAME-OR-PREFIX", help = SELECTION_HELP)]
    selection: String,
    /// Bring back the streams that were deleted since this RFC 3339 timestamp, or this long ago, each in its last
    /// state.
    #[arg(long, value_name = "TIME", value_parser = past_time_ms, conflicts_with = "at")]
    since: Option<u64>,
    /// With --since: also the streams that have expired.
    #[arg(long, requires = "since", conflicts_with = "at")]
    expired: bool,
    #[arg(long, value_name = "TIME", value_parser = past_time_ms, help = AT_HELP)]
    at: Option<u64>,
    #[command(flatten)]
    target: TargetArgs,
}

impl ExtractArgs {
    pub(crate) async fn run(self, replay: Replay, variables: Variables, io: IoStreams) -> u8 {
        let extract = async |server: Server, io: &mut IoStreams| Box::pin(self.extract(replay, server, io)).await;
        self.target.server.run(variables, io, extract).await
    }

    async fn extract(&self, mut replay: Replay, server: Server, io: &mut IoStreams) -> Result<(), Failure> {
        let (target, json) = (&self.target, server.json);
        let transfer = target.transfer(&self.selection, &server, io)?;
        let remote = server.remote(transfer.report.console.clone());
        let request = UndoRequest {
            config: &replay.config,
            cold: replay.cold.clone(),
            cluster: replay.cluster,
            scratch: &numbered(&*replay.scratch),
            moment: match self.since {
                Some(since_ms) if self.expired => Moment::RemovedSince(since_ms),
                Some(since_ms) => Moment::DeletedSince(since_ms),
                None => self.at.map_or(Moment::Latest, Moment::At),
            },
            transfer: &transfer,
            destination: target.archive.is_none().then_some(&remote),
        };
        let mut undo = Undo::open(request, &mut *replay.progress).await?;
        undo.rules = crate::access::readable_rules(&replay.config.access);
        let copy = async {
            let archive = target.archive.as_ref().map(|file| file.display().to_string());
            // An extract deletes nothing, so only the return of erased data is worth a question.
            let mut confirm = target.confirm;
            confirm.yes |= !undo.has_erased_data();
            // A dry run continues, to find the names that are in use.
            confirm.approve_as(json, &undo.plan(archive.as_deref().unwrap_or(remote.url())), io)?;
            target.receive(&transfer, undo.source(&transfer)?, &remote, io).await
        };
        let result = copy.await;
        undo.shutdown().await;
        result
    }
}

/// Opens another scratch directory on each call.
fn numbered(open: &dyn Fn(u64) -> Result<Scratch, crate::Failure>) -> impl Fn() -> io::Result<Scratch> {
    let next = Cell::new(0);
    move || open(next.replace(next.get() + 1)).map_err(|failure| io::Error::other(failure.message))
}
