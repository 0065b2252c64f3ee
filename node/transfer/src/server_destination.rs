//! A Holdfast cluster as the destination of a transfer.

use std::collections::BTreeSet;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use node_dataplane::copy_api::CopyStatus;
use node_model::stream::StreamName;
use node_policy::config::roots::BUCKET_QUERY;

use crate::{
    BucketInfo, CHANGED, Copied, Destination, Failure, Limits, Notice, Protection, Remote, SnapshotInfo, SourceStream,
    StreamInfo, Transfer,
    appender::Appender,
    client::{remote::found, target},
    conflict,
    decision::{Action, Comparison, Extension, Mode},
    lineage,
    server_bucket::{ImportedBuckets, bucket_retention},
    server_stream::ServerStream,
    subscriptions::{SubscriptionItem, SubscriptionWriter},
    transfer::CONFLICT,
    turn::Turn,
};

/// What a copy without history lacks.
pub(crate) const HISTORY: &str = "commit times, append boundaries, producers, Stream-Seq and idle timeouts";
/// Why, if it is due to the source.
pub(crate) const SOURCE_LACKS_HISTORY: &str = "only servers and archives of Holdfast 0.5 or later provide them";
/// Why, if it is due to the access token.
const NOT_PERMITTED: &str = "setting them needs the permission `operate` at the destination, and that to close streams";
/// How far the clock of the destination may be ahead when it lets a new stream expire at once.
const CLOCK_SKEW_MS: u64 = 60_000;

pub(crate) struct ServerDestination<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    mode: Mode,
    subscriptions: SubscriptionWriter<'a>,
    /// The streams that the approved plan of a mirror replaces.
    pub(crate) replaceable: BTreeSet<StreamName>,
    /// Empty, except for an import.
    pub(crate) buckets: ImportedBuckets,
    /// Whether it is an import from a backup.
    pub(crate) is_undo: bool,
    /// Whether a mirror may replace streams that have not come from its source.
    pub(crate) moves_back: bool,
    turn: Turn,
}

/// A source that exists, and its counterpart at the destination.
pub(crate) struct Opened<'a> {
    pub(crate) info: StreamInfo,
    pub(crate) stream: ServerStream<'a>,
    exists: bool,
}

impl<'a> ServerDestination<'a> {
    pub(crate) fn new(remote: &'a Remote, transfer: &'a Transfer, mode: Mode) -> Self {
        Self {
            remote,
            transfer,
            mode,
            subscriptions: SubscriptionWriter::new(remote, transfer, mode == Mode::Mirror),
            replaceable: BTreeSet::new(),
            buckets: ImportedBuckets::default(),
            is_undo: false,
            moves_back: transfer.allow_reverse,
            turn: Turn::default(),
        }
    }

    /// Records a stream that is known to be up to date.
    pub(crate) fn skip(&self, name: &StreamName, source_incarnation: Option<u64>) {
        self.subscriptions
            .copied(name, source_incarnation.map(|token| token.to_string()).as_deref());
        self.transfer.report.add(Copied::Unchanged);
    }

    /// Whether the transfer deletes a subscription of the destination, to create it with other settings.
    pub(crate) async fn replaces(&self, item: &SubscriptionItem) -> Result<bool, Failure> {
        self.subscriptions.replaces(item).await
    }

    /// Opens both sides; `None` if the source does not exist.
    pub(crate) async fn open(
        &self,
        name: &StreamName,
        source: &mut dyn SourceStream,
    ) -> Result<Option<Opened<'a>>, Failure> {
        // The destination is first, so that the source returns only what it lacks.
        let mut stream = ServerStream::new(self.remote, self.remote.stream_url(name)?);
        let exists = open(&mut stream).await?;
        if let Some(token) = lineage::sole_source(stream.origin).filter(|_| !self.transfer.verify) {
            source.resume(&StreamInfo {
                incarnation: Some(token.to_string()),
                ..stream.info.clone()
            });
        } else if !exists && self.transfer.dry_run {
            source.skip_data();
        }
        let Some(info) = source.open().await? else {
            return Ok(None);
        };
        if exists {
            self.probe_origin(&mut stream, &info).await?;
        }
        Ok(Some(Opened { info, stream, exists }))
    }

    /// A server without the copy route shows neither origins nor producers.
    async fn probe_origin(&self, stream: &mut ServerStream<'_>, info: &StreamInfo) -> Result<(), Failure> {
        if let Some(token) = info
            .token()
            .filter(|_| stream.version().is_none() && stream.info.tail() > 0)
            && Appender::new(stream, info, false, &self.transfer.report)
                .wrote_last()
                .await?
        {
            stream.origin = Some(lineage::plain_origin(token, CopyStatus::Partial));
        }
        Ok(())
    }

    /// What the destination needs. This changes nothing.
    pub(crate) async fn decide(
        &self,
        opened: &mut Opened<'_>,
        source: &mut dyn SourceStream,
    ) -> Result<Action, Failure> {
        // Also for a new stream, so that a dry run says what would be omitted.
        let has_history = self.has_history(&opened.info).await?;
        if !opened.exists {
            return Ok(Action::Create);
        }
        let comparison = Comparison {
            source,
            info: &opened.info,
            existing: &mut opened.stream,
            mode: self.mode,
            is_undo: self.is_undo,
            moves_back: self.moves_back,
            verify: self.transfer.verify,
            has_history,
        };
        match comparison.decide().await? {
            // The deletion would succeed, and the creation would fail.
            Action::Replace(reason) if opened.stream.has_forks => Err(conflict(format!(
                "the destination {reason}, but cannot be replaced while it has forks: delete them, or choose another \
                 name"
            ))),
            action => Ok(action),
        }
    }

    /// Whether the history of this source can be copied. If not, the report says why.
    async fn has_history(&self, info: &StreamInfo) -> Result<bool, Failure> {
        let reason = match self.remote.capabilities().await? {
            _ if info.writer.is_none() || info.identity().is_none() => SOURCE_LACKS_HISTORY,
            None => "the destination is no Holdfast server of a supported release, or a proxy hides the route /v1/copy",
            Some(server) if !server.is_permitted => NOT_PERMITTED,
            Some(_) => return Ok(true),
        };
        self.transfer.report.omit(HISTORY, reason);
        Ok(false)
    }

    async fn update(
        &self,
        name: &StreamName,
        opened: &mut Opened<'_>,
        source: &mut dyn SourceStream,
    ) -> Result<Copied, Failure> {
        let action = self.decide(opened, source).await?;
        let Opened { info, stream, .. } = opened;
        if matches!(&action, Action::Extend(lacks) if lacks.has_stricter_retention && !lacks.retention) {
            let remedy = match self.mode {
                Mode::Import => "`holdfast stream update`",
                _ => "--mirror",
            };
            self.transfer.report.warn(&format!(
                "{name} keeps its retention, because that of the source may delete its data: to change it, use {remedy}"
            ));
        }
        match action {
            action if self.transfer.dry_run => Ok(self.describe(name, &action, info, &stream.info)),
            Action::Create => self.create(name, stream, source, info).await,
            Action::Extend(extension) => {
                let is_plain_copy = stream.origin != stream.version().and_then(|version| version.origin);
                let is_own = stream.origin.map(|origin| origin.source.incarnation) == info.token();
                if is_plain_copy && is_own && self.has_history(info).await? {
                    let remedy = "to get them, delete those copies, and repeat the command";
                    self.transfer
                        .report
                        .omit("the commit times of data that an earlier run has copied", remedy);
                }
                if extension.data {
                    self.subscriptions.before_write(name).await?;
                }
                self.extend(name, stream, source, info, &extension).await
            }
            Action::Replace(reason) => {
                // A busy source can outdate its copy at any time, but what clients wrote needs the user's approval.
                if lineage::sole_source(stream.origin).is_none()
                    && !stream.info.is_empty()
                    && !self.replaceable.contains(name)
                {
                    return Err(conflict(format!(
                        "the destination {reason}, which the plan did not show: repeat the command"
                    )));
                }
                self.transfer.report.warn(&format!("replacing {name}, which {reason}"));
                delete(stream).await?;
                self.create(name, stream, source, info).await
            }
        }
    }

    /// Reports an action instead of carrying it out.
    fn describe(&self, name: &StreamName, action: &Action, source: &StreamInfo, existing: &StreamInfo) -> Copied {
        let (verb, start) = match action {
            Action::Create => ("create", source.earliest_offset),
            Action::Replace(_) => ("replace", source.earliest_offset),
            Action::Extend(extension) if extension.is_change() => ("update", existing.tail()),
            Action::Extend(_) => return Copied::Unchanged,
        };
        let report = &self.transfer.report;
        report.console.notice(Notice::Skipped(&format!("{verb} {name}")));
        report.add_bytes(source.tail_offset.map_or(0, |tail| tail - start) as usize);
        Copied::Changed
    }

    async fn create(
        &self,
        name: &StreamName,
        stream: &mut ServerStream<'_>,
        source: &mut dyn SourceStream,
        info: &StreamInfo,
    ) -> Result<Copied, Failure> {
        self.buckets.before_stream(self.remote, name.bucket()).await?;
        self.subscriptions.before_write(name).await?;
        let put = || info.add_to_put(Request::put(&stream.url)).header("content-length", 0);
        let is_new = match self.remote.call(put).await {
            Err(failure) if failure.code() == "stream_exists" => {
                return Err(Failure::refused(CHANGED, "another client has created the destination"));
            }
            // A deleted stream keeps its name for as long as it has forks.
            Err(failure) if self.mode == Mode::Import && matches!(failure.status(), Some(409 | 410)) => {
                return Err(failure.with_hint("choose another name with --as"));
            }
            response => response?.status() == StatusCode::CREATED,
        };
        self.buckets.after_stream(self.remote, name.bucket()).await?;
        if stream.open().await?.is_none() {
            return match self.is_expired(name, info, CLOCK_SKEW_MS) {
                true => Ok(Copied::Expired),
                false => Err(Failure::refused(
                    CHANGED,
                    "the destination expired or was deleted at once",
                )),
            };
        }
        if stream.info.tail_offset > Some(stream.info.earliest_offset) || stream.info.stream_seq().is_some() {
            return Err(Failure::refused(
                CHANGED,
                "another client is writing to the destination",
            ));
        }
        // Other servers ignore the start offset.
        if stream.info.tail_offset != Some(info.earliest_offset) {
            if is_new {
                delete(stream).await?;
            }
            return Err(Failure::unsupported("receiving this copy"));
        }
        let everything = Extension {
            // It may have inherited the default of its bucket.
            retention: stream.info.retention != info.retention,
            data: true,
            snapshot: info.snapshot_offset.is_some(),
            ..Extension::default()
        };
        let (created, result) = (
            stream.info.token(),
            self.extend(name, stream, source, info, &everything).await,
        );
        // The next attempt may start at a later offset, which only a new stream can.
        if result.as_ref().is_err_and(|failure| failure.code() == CHANGED)
            && open(stream).await?
            && stream.info.token() == created
        {
            self.probe_origin(stream, info).await?;
            let is_blank = stream.info.tail() == info.earliest_offset && stream.info.stream_seq().is_none();
            if is_blank || lineage::sole_source(stream.origin).is_some() {
                delete(stream).await?;
            }
        }
        result
    }

    /// Retention by age counts from the commit times, so it may delete the data of a past state as it arrives. Warns of
    /// that, and returns whether the retention is to restart instead.
    async fn check_age(
        &self,
        name: &StreamName,
        stream: &ServerStream<'_>,
        source: &mut dyn SourceStream,
        info: &StreamInfo,
    ) -> Result<bool, Failure> {
        let transfer = self.transfer;
        if let Some(age) = stream.info.retention.age_seconds
            && let Some(oldest) = source.appends(stream.info.tail()).await?.first()
            && transfer
                .clock
                .now_ms()
                .saturating_sub(oldest.time_ms.max(info.created_ms()))
                / 1000
                >= age
        {
            transfer.report.warn(&match transfer.restarts_retention {
                true => format!("{name} has data older than its retention of {age} s, which therefore counts from now"),
                false => format!("{name}: its retention deletes the data that is older than {age} s at once"),
            });
            return Ok(transfer.restarts_retention);
        }
        Ok(false)
    }

    /// Reports a stream whose expiry time is at most `margin_ms` away.
    fn is_expired(&self, name: &StreamName, info: &StreamInfo, margin_ms: u64) -> bool {
        let limit_ms = self.transfer.clock.now_ms() + margin_ms;
        let is_past = |time: &&str| node_model::timestamp::parse(time).is_some_and(|ms| ms <= limit_ms);
        let Some(time) = info.expires_at.as_deref().filter(is_past) else {
            return false;
        };
        self.transfer
            .report
            .warn(&format!("{name} is skipped: it expired at {time}"));
        true
    }

    async fn extend(
        &self,
        name: &StreamName,
        stream: &mut ServerStream<'_>,
        source: &mut dyn SourceStream,
        info: &StreamInfo,
        lacks: &Extension,
    ) -> Result<Copied, Failure> {
        if lacks.retention {
            let patch = || info.retention.add_to_patch(stream.request(Method::PATCH, &stream.url));
            self.remote.call(patch).await?;
            stream.info.retention = info.retention;
        }
        // Fetched first, because the source keeps only its newest snapshot.
        let snapshot = if lacks.snapshot || lacks.snapshot_check {
            source.snapshot().await?
        } else {
            None
        };
        if lacks.data || lacks.writers || lacks.origin {
            // The streams of a server take turns already, and waiting in two queues could deadlock.
            let turn = if self.mode == Mode::Import {
                self.turn.another()
            } else {
                Turn::default()
            };
            let has_history = self.has_history(info).await?;
            let mut appender = Appender::new(stream, info, has_history, &self.transfer.report);
            if has_history && self.mode == Mode::Import && self.check_age(name, stream, source, info).await? {
                appender.restart_retention();
            }
            if self.mode == Mode::Import {
                appender.yield_to_claims();
            }
            appender.copy(source, turn).await?;
        }
        if let Some((snapshot, blob)) = snapshot {
            self.publish(stream, snapshot, blob).await?;
        }
        if lacks.trim && stream.info.snapshot_offset >= Some(info.earliest_offset) {
            let url = stream.resource("retention", info.earliest_offset)?;
            self.remote
                .call(|| stream.request(Method::PUT, &url).header("content-length", 0))
                .await?;
        }
        Ok(if lacks.is_change() {
            Copied::Changed
        } else {
            Copied::Unchanged
        })
    }

    /// Publishes a snapshot unless the stream has one at its offset, and reads it back.
    async fn publish(&self, stream: &mut ServerStream<'_>, snapshot: SnapshotInfo, blob: Bytes) -> Result<(), Failure> {
        let report = &self.transfer.report;
        if stream.info.snapshot_offset != Some(snapshot.offset) {
            let url = stream.resource("snapshot", snapshot.offset)?;
            let put = || {
                stream
                    .request(Method::PUT, &url)
                    .header("content-type", &snapshot.content_type)
            };
            match self.remote.send(put, blob.clone()).await {
                Err(failure) if failure.code() == "offset_trimmed" => {
                    report.warn(&format!("{}: retention has already removed the snapshot", stream.url));
                    return Ok(());
                }
                result => result.map_err(|failure| failure.about("snapshot"))?,
            };
            report.add_bytes(blob.len());
            stream.info.snapshot_offset = Some(snapshot.offset);
        }
        match stream.snapshot().await? {
            Some((_, stored)) if stored == blob => Ok(()),
            _ => Err(conflict(format!(
                "the destination has another snapshot at offset {}",
                snapshot.offset
            ))),
        }
    }
}

#[async_trait(?Send)]
impl Destination for ServerDestination<'_> {
    fn is_atomic(&self) -> bool {
        false
    }

    async fn protect(&self, protection: Protection) -> Result<(), Failure> {
        protection.apply(self.remote, self.transfer).await
    }

    async fn stream(&self, name: &StreamName, source: &mut dyn SourceStream) -> Result<Copied, Failure> {
        let Some(mut opened) = self.open(name, source).await? else {
            return Ok(Copied::Missing);
        };
        if self.is_expired(name, &opened.info, 0) {
            return Ok(Copied::Expired);
        }
        let can_expire = opened.info.ttl_seconds.is_some() || opened.info.expires_at.is_some();
        let copied = match self.update(name, &mut opened, source).await {
            Err(failure) if failure.code() == "stream_not_found" => {
                let code = if can_expire { CHANGED } else { CONFLICT };
                return Err(Failure::refused(
                    code,
                    "the destination expired or was deleted during the copy",
                ));
            }
            // The next attempt sees whether that was its idle timeout or a client.
            Err(failure) if failure.code() == "stream_closed" => {
                return Err(Failure::refused(CHANGED, "the destination was closed during the copy"));
            }
            // A subscription of the destination writes its own events there.
            Err(failure) if failure.code() == CONFLICT && self.subscriptions.is_wake_stream(name).await? => {
                Copied::Unchanged
            }
            result => result?,
        };
        if copied != Copied::Expired {
            self.subscriptions.copied(name, opened.info.incarnation.as_deref());
        }
        Ok(copied)
    }

    async fn bucket(&self, BucketInfo { name, retention }: BucketInfo) -> Result<(), Failure> {
        let url = target::existing_bucket(self.remote.url(), &name, BUCKET_QUERY)?;
        let may_change = |existing: Limits| match self.mode {
            Mode::Mirror => true,
            Mode::Copy => existing.is_none(),
            // Bringing back streams changes nothing else.
            Mode::Import => self.buckets.is_new(&name),
        };
        let reason = match bucket_retention(self.remote, &name).await? {
            Some(existing) if existing == retention => return Ok(()),
            Some(existing) if !may_change(existing) => {
                "keeps its own default retention, which differs from the source's: to change it, use \
                 `holdfast bucket update`"
            }
            existing if self.transfer.dry_run => {
                let verb = if existing.is_some() {
                    "change the default retention of"
                } else {
                    "create"
                };
                let step = format!("{verb} the bucket {name}");
                self.transfer.report.console.notice(Notice::Skipped(&step));
                return Ok(());
            }
            Some(_) => {
                let patch = || retention.add_to_patch(Request::patch(&url));
                return self.remote.call(patch).await.map(drop);
            }
            None => match self.remote.call(|| retention.add_to_put(Request::put(&url))).await {
                Err(failure) if failure.code() == "bad_bucket" => {
                    "is skipped: it is empty, and only a stream can create it"
                }
                Err(failure) if failure.code() != "bucket_exists" => return Err(failure),
                _ => return Ok(()),
            },
        };
        self.transfer.report.warn(&format!("the bucket {name} {reason}"));
        Ok(())
    }

    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure> {
        self.subscriptions.write(item).await
    }

    async fn finish(&self) -> Result<(), Failure> {
        self.subscriptions.finish().await
    }
}

/// Returns whether the stream exists.
async fn open(stream: &mut ServerStream<'_>) -> Result<bool, Failure> {
    match stream.open().await? {
        Some(info) if info.tail_offset.is_none() => Err(Failure::unsupported("receiving copies")),
        info => Ok(info.is_some()),
    }
}

/// Deletes a stream, unless it has changed since it was opened.
pub(crate) async fn delete(stream: &ServerStream<'_>) -> Result<(), Failure> {
    let request = || {
        stream
            .request(Method::DELETE, &stream.url)
            .header("if-match", &stream.etag)
    };
    found(stream.remote.call(request).await).map(drop)
}
