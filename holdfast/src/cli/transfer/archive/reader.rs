//! An archive as the source of a transfer. All of it is verified before any of it is used.

use std::{fs::File, io, path::Path};

use bytes::Bytes;
use node::stream::{BLOB_BYTES_MAX, StreamName, subscription::SubscriptionId};
use serde::de::DeserializeOwned;

use super::{
    BUCKET, DATA, MANIFEST, Manifest, SNAPSHOT, STREAM, SUBSCRIPTION, StreamRecord, VERSION,
    container::{Extent, corrupt},
};
use crate::cli::{
    failure::Failure,
    table::printable,
    transfer::{
        BucketInfo, Item, PIECE_BYTES, SnapshotInfo, Source, SourceStream, StreamInfo, SubscriptionItem, messages,
    },
};

/// The largest JSON member: a subscription with the most explicit streams of the longest names.
const JSON_BYTES_MAX: u64 = 24 << 20;

/// The items that are still to be read.
#[derive(Clone)]
pub(in crate::cli::transfer) struct Archive(Extent);

pub(in crate::cli::transfer) struct ArchivedStream {
    pub(super) record: StreamRecord,
    pub(super) data: Extent,
    snapshot: Option<(SnapshotInfo, Extent)>,
}

impl Archive {
    #[expect(clippy::disallowed_methods, reason = "a file of the user")]
    pub(in crate::cli::transfer) fn open(path: &Path) -> Result<Self, Failure> {
        let opened = path.metadata().and_then(|metadata| match metadata.is_file() {
            true => Self::verify(File::open(path)?),
            false => Err(io::Error::other("an archive must be a regular file")),
        });
        opened.map_err(|error| {
            Failure::refused(
                "bad_archive",
                printable(&format!("{}: {error}; nothing changed", path.display())),
            )
        })
    }

    pub(super) fn verify(file: File) -> io::Result<Self> {
        let whole = Extent::of(file)?;
        if !MANIFEST
            .as_bytes()
            .starts_with(&whole.slice(0, MANIFEST.len() as u64).to_vec()?)
        {
            return Err(io::Error::other(
                "not a Holdfast archive (if it is compressed, decompress it first)",
            ));
        }
        // Before the checksums, which another version may store differently.
        let Manifest { version } = parse(MANIFEST, &whole.clone().member()?.1)?;
        if version != VERSION {
            return Err(io::Error::other(format!(
                "the archive has version {version}, and this binary reads only version {VERSION}"
            )));
        }
        let mut archive = Self(whole.verified()?);
        archive.0.member()?;
        let mut rest = archive.clone();
        while rest.item()?.is_some() {}
        Ok(archive)
    }

    pub(super) fn item(&mut self) -> io::Result<Option<Item<ArchivedStream>>> {
        if self.0.len == 0 {
            return Ok(None);
        }
        let (path, content) = self.0.member()?;
        let invalid_name = || corrupt(format_args!("invalid name in {path}"));
        Ok(Some(match path.split_once('/') {
            Some((_, BUCKET)) => {
                let bucket: BucketInfo = parse(&path, &content)?;
                if bucket.name.contains('/') || StreamName::flat(&bucket.name).is_err() {
                    return Err(invalid_name());
                }
                Item::Bucket(bucket)
            }
            Some((_, SUBSCRIPTION)) => {
                let item: SubscriptionItem = parse(&path, &content)?;
                SubscriptionId::parse(item.id()).map_err(|_| invalid_name())?;
                Item::Subscription(item)
            }
            Some((directory, STREAM)) => {
                let record: StreamRecord = parse(&path, &content)?;
                let name = StreamName::flat(&record.name).map_err(|_| invalid_name())?;
                Item::Stream(name, self.stream(directory, record)?)
            }
            _ => return Err(corrupt(format_args!("unexpected member {path}"))),
        }))
    }

    fn stream(&mut self, directory: &str, record: StreamRecord) -> io::Result<ArchivedStream> {
        let mismatch = |file| corrupt(format_args!("{directory}/{file} does not match {STREAM}"));
        let mut member = |file| match self.0.member()? {
            (path, content) if path.split_once('/') == Some((directory, file)) => Ok(content),
            _ => Err(mismatch(file)),
        };
        let (info, data) = (&record.info, member(DATA)?);
        let is_boundary = |offset: u64| -> io::Result<bool> {
            Ok(match offset.checked_sub(info.earliest_offset) {
                Some(len @ 1..) if info.is_json() => data.slice(len - 1, 1).to_vec()? == [messages::END],
                len => len.is_some_and(|len| len <= data.len),
            })
        };
        let len = info.tail_offset.and_then(|tail| tail.checked_sub(info.earliest_offset));
        if len != Some(data.len) || !is_boundary(info.tail())? {
            return Err(mismatch(DATA));
        }
        let snapshot = match (info.snapshot_offset, record.snapshot_content_type.clone()) {
            (None, None) => None,
            (Some(offset), Some(content_type)) if is_boundary(offset)? => {
                Some((SnapshotInfo { offset, content_type }, member(SNAPSHOT)?))
            }
            _ => return Err(mismatch(SNAPSHOT)),
        };
        if snapshot.as_ref().is_some_and(|(_, blob)| blob.len > BLOB_BYTES_MAX) {
            return Err(mismatch(SNAPSHOT));
        }
        Ok(ArchivedStream { record, data, snapshot })
    }
}

fn parse<T: DeserializeOwned>(path: &str, content: &Extent) -> io::Result<T> {
    if content.len > JSON_BYTES_MAX {
        return Err(corrupt(format_args!("{path} exceeds {JSON_BYTES_MAX} bytes")));
    }
    // The parser's message may quote a value of any length.
    serde_json::from_slice(&content.to_vec()?)
        .map_err(|error| corrupt(format_args!("{path}: {:.200}", error.to_string())))
}

impl Source for Archive {
    type Stream = ArchivedStream;

    async fn next(&mut self) -> Result<Option<Item<ArchivedStream>>, Failure> {
        self.item().map_err(Failure::local)
    }
}

impl SourceStream for ArchivedStream {
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        Ok(Some(self.record.info.clone()))
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        let piece = self
            .data
            .slice(offset - self.record.info.earliest_offset, PIECE_BYTES as u64);
        piece.to_vec().map(Bytes::from).map_err(Failure::local)
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some((info, blob)) = &self.snapshot else {
            return Ok(None);
        };
        Ok(Some((info.clone(), blob.to_vec().map_err(Failure::local)?.into())))
    }
}
