//! A Holdfast cluster as the destination of a transfer.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::TryStreamExt;
use http::{Method, Request, StatusCode};
use net::clock::{Clock, SystemClock};
use node::stream::StreamName;

use super::{
    BucketInfo, CHANGED, Copied, Destination, SnapshotInfo, SourceStream, StreamInfo, Transfer,
    appender::Appender,
    conflict,
    plan::{self, Relation},
    server_source::bucket_retention,
    server_stream::ServerStream,
    subscriptions::{SubscriptionItem, SubscriptionWriter},
};
use crate::cli::{
    failure::Failure,
    remote::{Lister, Remote, found},
    target,
};

/// How existing streams are treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// They must not have anything that the source lacks.
    Copy,
    /// They are trimmed or replaced to match the source.
    Mirror,
    /// The source is a past state, so they may have continued.
    Import,
}

pub(super) struct ServerDestination<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    mode: Mode,
    /// `--verify`.
    verify: bool,
    subscriptions: SubscriptionWriter<'a>,
}

impl<'a> ServerDestination<'a> {
    pub(super) fn new(remote: &'a Remote, transfer: &'a Transfer, mode: Mode, verify: bool) -> Self {
        let subscriptions = SubscriptionWriter::new(remote, transfer, mode == Mode::Mirror);
        Self {
            remote,
            transfer,
            mode,
            verify,
            subscriptions,
        }
    }

    /// Deletes the selected streams that the source does not have.
    pub(super) async fn prune(&self, source: &Remote) -> Result<(), Failure> {
        let Transfer {
            selection,
            renamed,
            jobs,
            report,
            ..
        } = self.transfer;
        let prune = |name: StreamName| async move {
            let mut original = ServerStream::new(source, source.stream_url(&renamed.map(&name, selection)?)?);
            let mut stream = ServerStream::new(self.remote, self.remote.stream_url(&name)?);
            if original.open().await?.is_some() || stream.open().await?.is_none() {
                return Ok(());
            }
            if report.selected() == 0 {
                return Err(conflict(
                    "the source has no streams, so --mirror would delete all: check --from and --url",
                ));
            }
            delete(&stream).await?;
            report.warn(&format!("deleted {name}, which the source does not have"));
            report.add(Copied::Deleted);
            Ok(())
        };
        Lister::new(self.remote, renamed)?
            .streams(self.remote)
            .try_for_each_concurrent(*jobs, prune)
            .await
    }

    async fn create(
        &self,
        stream: &mut ServerStream<'_>,
        source: &mut impl SourceStream,
        info: &StreamInfo,
    ) -> Result<Copied, Failure> {
        let put = || info.add_to_put(Request::put(&stream.url)).header("content-length", 0);
        let is_new = self.remote.call(put).await?.status() == StatusCode::CREATED;
        if stream.open().await?.is_none() {
            return Err(Failure::refused(
                CHANGED,
                "the destination expired or was deleted at once",
            ));
        }
        if stream.info.tail_offset > Some(stream.info.earliest_offset) {
            return Err(Failure::refused(
                CHANGED,
                "another client is writing to the destination",
            ));
        }
        // Earlier versions and other servers ignore the start offset.
        if stream.info.tail_offset != Some(info.earliest_offset) {
            if is_new {
                delete(stream).await?;
            }
            return Err(Failure::unsupported("receiving this copy"));
        }
        let result = self.extend(stream, source, info, true).await;
        // The next attempt may start at a later offset, which only a new stream can.
        if result.as_ref().is_err_and(|failure| failure.code() == CHANGED)
            && open(stream).await?
            && (stream.info.tail() == info.earliest_offset || Appender::new(stream, info).is_copy().await?)
        {
            delete(stream).await?;
        }
        result.map(|_| Copied::Changed)
    }

    /// Adds what a prefix of the source lacks. A stream that others have written keeps its retention.
    async fn extend(
        &self,
        stream: &mut ServerStream<'_>,
        source: &mut impl SourceStream,
        info: &StreamInfo,
        is_own: bool,
    ) -> Result<Copied, Failure> {
        let sets_retention = is_own && stream.info.retention != info.retention;
        if sets_retention {
            let patch = || info.retention.add_to_patch(stream.request(Method::PATCH, &stream.url));
            self.remote.call(patch).await?;
            stream.info.retention = info.retention;
        }
        // Fetched first, because the source keeps only its newest snapshot.
        let is_newer = info.snapshot_offset > stream.info.snapshot_offset;
        let is_compared = (self.verify || !is_own) && info.snapshot_offset == stream.info.snapshot_offset;
        let snapshot = if is_newer || is_compared {
            source.snapshot().await?
        } else {
            None
        };
        let has_appended = Appender::new(stream, info).copy(source, &self.transfer.report).await?;
        if let Some((snapshot, blob)) = snapshot {
            self.publish(stream, snapshot, blob).await?;
        }
        // Only a snapshot permits a trim. Without one, the source was trimmed by retention, which the copy has too.
        let trims = self.mode == Mode::Mirror
            && stream.info.earliest_offset < info.earliest_offset
            && stream.info.snapshot_offset >= Some(info.earliest_offset);
        if trims {
            let url = stream.resource("retention", info.earliest_offset)?;
            self.remote
                .call(|| stream.request(Method::PUT, &url).header("content-length", 0))
                .await?;
        }
        Ok(match sets_retention || has_appended || is_newer || trims {
            true => Copied::Changed,
            false => Copied::Unchanged,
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

impl Destination for ServerDestination<'_> {
    const IS_ATOMIC: bool = false;

    async fn stream(&self, name: &StreamName, source: &mut impl SourceStream) -> Result<Copied, Failure> {
        let report = &self.transfer.report;
        let Some(info) = source.open().await? else {
            return Ok(Copied::Missing);
        };
        if let Some(time) = info.expires_at.as_deref().filter(|time| is_past(time)) {
            report.warn(&format!("{name} is skipped: it expired at {time}"));
            return Ok(Copied::Expired);
        }
        let mut stream = ServerStream::new(self.remote, self.remote.stream_url(name)?);
        if !open(&mut stream).await? {
            return self.create(&mut stream, source, &info).await;
        }
        let existing = stream.info.clone();
        let is_copy = Appender::new(&stream, &info).is_copy().await?;
        let relation = plan::relate((&mut *source, &info), (&mut stream, &existing), is_copy, self.verify).await?;
        match (relation, self.mode) {
            (Relation::Prefix, mode) => {
                let is_own = is_copy || existing.tail() == existing.earliest_offset || mode == Mode::Mirror;
                self.extend(&mut stream, source, &info, is_own).await
            }
            (Relation::Ahead, Mode::Import) => Ok(Copied::Unchanged),
            // Also with `--mirror`: clients have probably moved there already, or the direction is wrong.
            (Relation::Ahead, _) => Err(conflict(
                "the destination has later writes than the source: to discard them, delete it",
            )),
            (Relation::Differs(reason), Mode::Mirror) => {
                report.warn(&format!("replacing {name}, which {reason}"));
                delete(&stream).await?;
                self.create(&mut stream, source, &info).await
            }
            (Relation::Differs(reason), Mode::Copy) => Err(conflict(format!(
                "the destination {reason}: choose another name, or replace it with --mirror"
            ))),
            (Relation::Differs(reason), Mode::Import) => Err(conflict(format!(
                "the destination {reason}: choose another name with --as, or delete it"
            ))),
        }
    }

    async fn bucket(&self, BucketInfo { name, retention }: BucketInfo) -> Result<(), Failure> {
        let url = target::existing_bucket(&self.remote.server.url, &name, "")?;
        let reason = match bucket_retention(self.remote, &name).await? {
            Some(existing) if existing == retention => return Ok(()),
            Some(existing) if existing.is_none() || self.mode == Mode::Mirror => {
                return self
                    .remote
                    .call(|| retention.add_to_patch(Request::patch(&url)))
                    .await
                    .map(drop);
            }
            Some(_) => "keeps its own default retention",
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
}

/// Returns whether the stream exists.
async fn open(stream: &mut ServerStream<'_>) -> Result<bool, Failure> {
    match stream.open().await? {
        Some(info) if info.tail_offset.is_none() => Err(Failure::unsupported("receiving copies")),
        info => Ok(info.is_some()),
    }
}

/// Deletes a stream, unless it has changed since it was opened.
async fn delete(stream: &ServerStream<'_>) -> Result<(), Failure> {
    let request = || {
        stream
            .request(Method::DELETE, &stream.url)
            .header("if-match", &stream.etag)
    };
    found(stream.remote.call(request).await).map(drop)
}

fn is_past(time: &str) -> bool {
    humantime::parse_rfc3339(time).is_ok_and(|time| time <= UNIX_EPOCH + Duration::from_millis(SystemClock.now_ms()))
}
