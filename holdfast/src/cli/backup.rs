//! `holdfast backup now`, `deletions` and `extract`.

use std::{collections::VecDeque, rc::Rc, sync::Arc};

use bytes::Bytes;
use clap::Args;
use http::Request;
use net::clock::{Clock as _, SystemClock};
use node::admin_api::Acknowledged;
use node::backup::restore::{Deletion, Deletions, Extraction, Progress, Scratch, Target};
use node::config::Config;
use node::identity::UniqueId;
use node::ids::GroupId;
use node::stream::{Lifetime, Offset, Retention, StreamName, StreamRow};
use node::timestamp;
use serde_json::json;
use storage::cold::ColdStore;

use super::{
    IoStreams, ServerArgs, Variables,
    client::parse,
    failure::Failure,
    finish, past_time_ms, retry,
    table::{printable, table},
    target,
    transfer::{BucketInfo, Item, Limits, Selection, SnapshotInfo, Source, SourceStream, StreamInfo, TargetArgs},
};

/// Streams that are listed at once.
const PAGE: usize = 1000;

const SELECTION_HELP: &str = "A stream, a prefix that ends in / or *, or * for all streams";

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
                let response = retry::call(&server, || Request::post(&url), io).await;
                let done: Acknowledged =
                    parse(response.map_err(|failure| failure.of_new_route("`backup now`"))?.body())?;
                if server.json {
                    io.print(json!(done))
                } else {
                    io.print(done.status)
                }
            })
            .await
    }
}

/// Arguments of `holdfast backup deletions`.
#[derive(Args)]
pub(crate) struct DeletionsArgs {
    #[arg(value_name = "NAME-OR-PREFIX", default_value = "*", help = SELECTION_HELP)]
    selection: String,
    /// Search from this RFC 3339 timestamp, or this long ago. Default: the whole restorable period.
    #[arg(long, value_name = "TIME", value_parser = past_time_ms)]
    since: Option<u64>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl DeletionsArgs {
    pub(crate) async fn run(self, mut replay: Replay, mut io: IoStreams) -> u8 {
        let result = self.list(&mut replay, &mut io).await;
        finish(result, self.json, &mut io)
    }

    async fn list(&self, replay: &mut Replay, io: &mut IoStreams) -> Result<(), Failure> {
        let (selection, config) = (Selection::parse(&self.selection)?, &replay.config);
        let (since_ms, now_ms) = (self.since.unwrap_or(0), SystemClock.now_ms());
        let search = Deletions::open(config, replay.cold.clone(), replay.cluster, since_ms, now_ms).await;
        let search = search.map_err(unreadable)?;
        let since = timestamp::format(search.since_ms);
        if self.since.is_some_and(|since_ms| since_ms < search.since_ms) {
            io.warn(format_args!("the restorable period begins at {since}"));
        }
        for (group, gap) in &search.gaps {
            let [from, to] = [gap.0, gap.1].map(timestamp::format);
            io.warn(format_args!(
                "the backup of group {group} has a gap from {from} to {to}, whose deletions are unknown"
            ));
        }
        let mut rows = vec![["LAST INTACT", "CHANGE", "BYTES", "STREAM"].map(String::from).to_vec()];
        let is_selected = |stream: &StreamName| selection.contains(stream);
        for &generation in &search.generations {
            let scratch = (replay.scratch)(generation).map_err(|failure| unreadable(failure.message))?;
            let listed = search
                .list(config, scratch, generation, &is_selected, &mut *replay.progress)
                .await;
            for Deletion {
                stream,
                kind,
                at_ms,
                bytes,
            } in listed.map_err(unreadable)?
            {
                let (intact, change, stream) = (timestamp::format(at_ms - 1), kind.as_str(), stream.path());
                if self.json {
                    io.print(json!({ "last_intact": intact, "change": change, "bytes": bytes, "stream": stream }))?;
                } else {
                    rows.push(vec![intact, change.into(), bytes.to_string(), printable(&stream)]);
                }
            }
        }
        match rows.len() {
            _ if self.json => Ok(()),
            1 => io.print(format_args!(
                "the backup has no deletions since {since}; `holdfast backup now` updates it"
            )),
            _ => table(rows).into_iter().try_for_each(|line| io.print(line)),
        }
    }
}

/// Arguments of `holdfast backup extract`.
#[derive(Args)]
pub(crate) struct ExtractArgs {
    #[arg(value_name = "NAME-OR-PREFIX", help = SELECTION_HELP)]
    selection: String,
    #[arg(long, value_name = "TIME", value_parser = past_time_ms, help = AT_HELP)]
    at: Option<u64>,
    #[command(flatten)]
    target: TargetArgs,
}

impl ExtractArgs {
    pub(crate) async fn run(self, mut replay: Replay, variables: Variables, io: IoStreams) -> u8 {
        let mut groups = None;
        let open = async |selection: &Selection| {
            let target = Target {
                cluster: replay.cluster,
                at_ms: self.at,
            };
            let scratch = (replay.scratch)(0).map_err(|failure| unreadable(failure.message))?;
            let progress = &mut *replay.progress;
            let backup = Extraction::open(&replay.config, scratch, replay.cold.clone(), target, progress).await;
            let backup = Rc::new(backup.map_err(unreadable)?);
            groups = Some(backup.groups.clone());
            for lost in backup.lost.iter().filter(|lost| selection.contains(&lost.fork)) {
                tracing::warn!(fork = %lost.fork, to = %lost.to, "the backup lacks data that a fork inherits; choose a later time");
            }
            let is_recent =
                |at_ms| at_ms + 2 * replay.config.cold.record_every.as_millis() as u64 > SystemClock.now_ms();
            // The backup of an idle group also ends early, but a deletion after that time shows in at least one.
            if self
                .at
                .is_some_and(|at_ms| is_recent(at_ms) && backup.found.groups.iter().all(|end| end.at_ms < at_ms))
            {
                tracing::warn!(
                    "the backup ends before that time; if writes are missing, run `holdfast backup now` and repeat"
                );
            }
            let buckets = backup
                .groups
                .view(GroupId(0))
                .buckets("", None, usize::MAX)
                .map_err(unreadable)?;
            Ok(BackupSource {
                backup,
                buckets: buckets.into(),
                cursor: None,
                page: VecDeque::new(),
            })
        };
        let code = self.target.run(&self.selection, open, variables, io).await;
        if let Some(groups) = groups {
            groups.shutdown().await;
        }
        code
    }
}

fn unreadable(error: impl ToString) -> Failure {
    Failure::refused("backup_unreadable", error.to_string())
}

fn limits(retention: Retention) -> Limits {
    Limits {
        age_seconds: retention.age_ms.map(|ms| ms / 1000),
        bytes: retention.bytes,
    }
}

/// The buckets and streams of a backup.
struct BackupSource {
    backup: Rc<Extraction>,
    buckets: VecDeque<String>,
    /// The bucket, the group, and the last name that was listed there.
    cursor: Option<(String, GroupId, Option<String>)>,
    page: VecDeque<(StreamName, StreamRow)>,
}

impl Source for BackupSource {
    type Stream = BackupStream;

    async fn next(&mut self) -> Result<Option<Item<BackupStream>>, Failure> {
        let groups = &self.backup.groups;
        loop {
            if let Some((name, row)) = self.page.pop_front() {
                let backup = self.backup.clone();
                return Ok(Some(Item::Stream(name.clone(), BackupStream { backup, name, row })));
            }
            if let Some((bucket, group, after)) = self.cursor.as_mut().filter(|(_, group, _)| group.0 < groups.count())
            {
                let rows = groups
                    .view(*group)
                    .list(bucket, "", after.as_deref(), PAGE)
                    .map_err(unreadable)?;
                *after = rows.last().map(|(name, _)| name.clone());
                group.0 += u32::from(after.is_none());
                let live = rows.into_iter().filter(|(_, row)| !row.is_tombstone);
                self.page = live
                    .map(|(name, row)| (StreamName::from_parts(bucket, &name), row))
                    .collect();
                continue;
            }
            let Some(name) = self.buckets.pop_front() else {
                return Ok(None);
            };
            let (row, _) = groups.view(GroupId(0)).bucket(&name).map_err(unreadable)?;
            if let Some(row) = row.filter(|_| !StreamName::is_reserved_bucket(&name)) {
                self.cursor = Some((name.clone(), GroupId(0), None));
                return Ok(Some(Item::Bucket(BucketInfo {
                    name,
                    retention: limits(row.retention),
                })));
            }
        }
    }
}

struct BackupStream {
    backup: Rc<Extraction>,
    name: StreamName,
    row: StreamRow,
}

impl SourceStream for BackupStream {
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        let row = &self.row;
        let (ttl_seconds, expires_at) = match row.lifetime {
            Lifetime::Ttl { ms } => (Some(ms / 1000), None),
            Lifetime::ExpiresAt { ms } if ms > SystemClock.now_ms() => (None, Some(timestamp::format(ms))),
            Lifetime::ExpiresAt { .. } => {
                tracing::warn!(stream = %self.name, "the stream has expired, and is extracted without an expiry time");
                (None, None)
            }
            Lifetime::Forever => (None, None),
        };
        Ok(Some(StreamInfo {
            content_type: row.content_type.clone(),
            json_mode: row.json_mode,
            earliest_offset: row.earliest.0,
            tail_offset: Some(row.tail.0),
            snapshot_offset: row.snapshot.as_ref().map(|snapshot| snapshot.offset.0),
            snapshot_lost: row.snapshot.is_none() && row.lifecycle.had_snapshot && row.earliest.0 > 0,
            closed: row.closed.is_some(),
            close_reason: row.close_reason().map(|reason| reason.as_str().to_owned()),
            ttl_seconds,
            expires_at,
            retention: limits(row.retention),
            ..StreamInfo::default()
        }))
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        self.backup
            .read(&self.name, &self.row, Offset(offset))
            .await
            .map_err(unreadable)
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some(snapshot) = &self.row.snapshot else {
            return Ok(None);
        };
        let info = SnapshotInfo {
            offset: snapshot.offset.0,
            content_type: snapshot.content_type.clone(),
        };
        Ok(Some((
            info,
            self.backup
                .read_snapshot(&self.name, snapshot)
                .await
                .map_err(unreadable)?,
        )))
    }
}
