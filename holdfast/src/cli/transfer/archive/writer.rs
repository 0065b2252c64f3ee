//! An archive as the destination of a transfer. It is written to `FILE.partial`, and renamed when it is complete. Data
//! that the previous archive has is taken from there.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{self, Cursor, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use node::stream::StreamName;
use rustix::fs::{FlockOperation, OFlags, flock};
use serde::Serialize;
use tempfile::{SpooledTempFile, TempPath};

use super::{
    Archive, BUCKET, DATA, MANIFEST, Manifest, SNAPSHOT, STREAM, SUBSCRIPTION, StreamRecord, VERSION,
    container::{ContainerWriter, sha256},
    reader::ArchivedStream,
};
use crate::cli::{
    failure::Failure,
    transfer::{
        BucketInfo, Copied, Destination, Item, PIECE_BYTES, Report, SourceStream, StreamInfo, SubscriptionItem,
        conflict,
    },
    units::counted,
};

pub(in crate::cli::transfer) struct ArchiveWriter<'a> {
    path: &'a Path,
    directory: PathBuf,
    partial: TempPath,
    container: RefCell<ContainerWriter>,
    items: Cell<u64>,
    /// The streams of the previous archive that this one does not include yet.
    previous: RefCell<BTreeMap<StreamName, Archive>>,
    report: &'a Report,
}

impl<'a> ArchiveWriter<'a> {
    #[expect(clippy::disallowed_methods, reason = "files of the user")]
    pub(in crate::cli::transfer) fn create(path: &'a Path, report: &'a Report) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Err(Failure::misused(
                "an archive must be a regular file, not standard output",
            ));
        }
        let has_content = path.metadata().is_ok_and(|file| file.len() > 0 || !file.is_file());
        let previous = has_content.then(|| Archive::open(path)).transpose()?;
        let create = || -> io::Result<Self> {
            let mut partial = std::path::absolute(path)?;
            partial.as_mut_os_string().push(".partial");
            let directory = partial.with_file_name("");
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(false).mode(0o600);
            let file = options.custom_flags(OFlags::NOFOLLOW.bits() as i32).open(&partial)?;
            flock(&file, FlockOperation::NonBlockingLockExclusive)
                .map_err(|error| io::Error::other(format!("another export may be writing it: {error}")))?;
            file.set_len(0)?;
            let mut container = ContainerWriter::new(file, tempfile::tempfile_in(&directory)?);
            container.add(MANIFEST, json(&Manifest { version: VERSION })?)?;
            Ok(Self {
                path,
                directory,
                partial: TempPath::try_from_path(partial)?,
                container: RefCell::new(container),
                items: Cell::new(0),
                previous: RefCell::new(previous.map(index).transpose()?.unwrap_or_default()),
                report,
            })
        };
        create().map_err(write_failed(path))
    }

    /// Fails if replacing the previous archive would lose data: it may be the only copy after a wrong deletion.
    pub(in crate::cli::transfer) fn check_nothing_lost(&self) -> Result<(), Failure> {
        let previous = self.previous.borrow();
        let Some(first) = previous.keys().next() else {
            return Ok(());
        };
        Err(conflict(format!(
            "{} has data that the new archive would lack, in {} such as {first}: choose another file",
            self.path.display(),
            counted(previous.len() as u64, "stream")
        )))
    }

    #[expect(clippy::disallowed_methods, reason = "files of the user")]
    pub(in crate::cli::transfer) fn finish(self) -> Result<(), Failure> {
        let path = self.path;
        let finish = || {
            let file = self.container.into_inner().finish()?;
            file.sync_all()?;
            self.partial.persist(path)?;
            File::open(&self.directory)?.sync_all()
        };
        finish().map_err(write_failed(path))
    }

    /// Begins the directory of the next item.
    fn add_item(&self, file: &str, item: &impl Serialize) -> Result<(), Failure> {
        self.items.set(self.items.get() + 1);
        self.add(file, json(item).map_err(Failure::local)?)
    }

    fn add(&self, file: &str, content: impl Read + Seek) -> Result<(), Failure> {
        let path = format!("{:08}/{file}", self.items.get());
        self.container
            .borrow_mut()
            .add(&path, content)
            .map_err(write_failed(self.path))
    }

    fn previous_stream(&self, name: &StreamName) -> io::Result<Option<ArchivedStream>> {
        let at = self.previous.borrow().get(name).cloned();
        Ok(match at.map(|mut at| at.item()).transpose()?.flatten() {
            Some(Item::Stream(_, stream)) => Some(stream),
            _ => None,
        })
    }
}

impl Destination for ArchiveWriter<'_> {
    const IS_ATOMIC: bool = true;

    async fn stream(&self, name: &StreamName, source: &mut impl SourceStream) -> Result<Copied, Failure> {
        let Some(mut info) = source.open().await? else {
            return Ok(Copied::Missing);
        };
        let failed = write_failed(self.path);
        let mut previous = self.previous_stream(name).map_err(Failure::local)?;
        let mut reusable = previous.as_mut().filter(|old| continues(&info, &old.record.info));
        let snapshot = match &mut reusable {
            Some(old) if old.record.info.snapshot_offset == info.snapshot_offset => old.snapshot().await?,
            _ => source
                .snapshot()
                .await?
                .inspect(|(_, blob)| self.report.add_bytes(blob.len())),
        };
        // Streams are read concurrently, and a member is contiguous.
        let mut data = tempfile::spooled_tempfile_in(PIECE_BYTES, &self.directory);
        let mut tail = info.earliest_offset;
        if let Some(old) = reusable {
            let mut kept = old.data.slice(tail - old.record.info.earliest_offset, u64::MAX);
            tail += io::copy(&mut kept, &mut data).map_err(failed)?;
        }
        loop {
            let piece = source.read(tail).await?;
            if piece.is_empty() {
                break;
            }
            data.write_all(&piece).map_err(failed)?;
            tail += piece.len() as u64;
            self.report.add_bytes(piece.len());
        }
        info.tail_offset = Some(tail);
        if let Some(old) = &previous
            && includes(&info, &mut data, old).map_err(failed)?
        {
            self.previous.borrow_mut().remove(name);
        }
        let snapshot_content_type = snapshot.as_ref().map(|(snapshot, _)| snapshot.content_type.clone());
        let record = StreamRecord {
            name: name.path(),
            info,
            snapshot_content_type,
        };
        self.add_item(STREAM, &record)?;
        self.add(DATA, data)?;
        if let Some((_, blob)) = snapshot {
            self.add(SNAPSHOT, Cursor::new(blob))?;
        }
        Ok(match previous {
            Some(old) if old.record == record => Copied::Unchanged,
            _ => Copied::Changed,
        })
    }

    async fn bucket(&self, bucket: BucketInfo) -> Result<(), Failure> {
        self.add_item(BUCKET, &bucket)
    }

    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure> {
        self.add_item(SUBSCRIPTION, &item)
    }
}

/// Whether `new` is the same or a later state of the incarnation `old`.
fn continues(new: &StreamInfo, old: &StreamInfo) -> bool {
    let is_same = new.incarnation.is_some() && new.incarnation == old.incarnation;
    is_same && new.earliest_offset >= old.earliest_offset && new.tail() >= old.tail()
}

/// Whether a stream has all data of `old`, apart from what the same retention policy has deleted.
fn includes(new: &StreamInfo, data: &mut SpooledTempFile, old: &ArchivedStream) -> io::Result<bool> {
    let has_same_start = new.earliest_offset == old.record.info.earliest_offset;
    if continues(new, &old.record.info) {
        return Ok(has_same_start || (!new.retention.is_none() && new.retention == old.record.info.retention));
    }
    data.rewind()?;
    Ok(has_same_start && sha256(data.take(old.data.len))? == sha256(old.data.clone())?)
}

/// Where each stream of an archive begins.
fn index(mut archive: Archive) -> io::Result<BTreeMap<StreamName, Archive>> {
    let mut streams = BTreeMap::new();
    while let (at, Some(item)) = (archive.clone(), archive.item()?) {
        if let Item::Stream(name, _) = item {
            streams.insert(name, at);
        }
    }
    Ok(streams)
}

fn json(value: &impl Serialize) -> io::Result<Cursor<String>> {
    Ok(Cursor::new(serde_json::to_string(value)? + "\n"))
}

fn write_failed(path: &Path) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| Failure::local(error).about(&format!("cannot write {}", path.display()))
}
