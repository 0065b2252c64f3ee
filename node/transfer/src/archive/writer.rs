//! An archive as the destination of a transfer. A file is replaced only once the new archive is complete, and data that
//! the previous archive has is taken from there.

use std::{
    cell::{Cell, RefCell},
    io::{self, Write},
    path::{Path, PathBuf},
    rc::Rc,
};

use async_trait::async_trait;
use bytes::Bytes;
use net::clock::{Clock, SystemClock};
use node_model::stream::StreamName;
use ring::rand::{SystemRandom, generate};
use serde::Serialize;

use super::{
    Archive, ArchivedStream, OnDamage,
    checksum::{hex, seal, sha256},
    compression::Compression,
    extent::{Extent, Spool},
    files::{self, Replacement},
    member::{ItemId, MemberId, Part},
    previous::{Lost, Previous, continues, includes, keeps_state},
    record::{Manifest, Record, StreamRecord, VERSION, line},
    tar_writer::TarWriter,
};
use crate::{
    BucketInfo, Copied, Destination, Failure, Report, SnapshotInfo, SourceStream, StreamInfo, SubscriptionItem,
    conflict,
    pieces::Pieces,
    protection::{Protection, REVOCATIONS},
};

/// Stands for a file in the simulator. Clones share their content.
#[derive(Debug, Clone, Default)]
pub struct MemoryArchive {
    name: PathBuf,
    content: Rc<RefCell<Bytes>>,
}

impl MemoryArchive {
    /// An empty one whose name selects the compression, as that of a file does.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            content: Rc::default(),
        }
    }

    /// The last archive that was finished; empty before the first.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        self.content.borrow().clone()
    }
}

enum Output {
    File(Replacement),
    Pipe(Box<dyn Write>),
    Memory(Vec<u8>, MemoryArchive),
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(replacement) => replacement.file.write(bytes),
            Self::Pipe(pipe) => pipe.write(bytes),
            Self::Memory(buffer, _) => buffer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Pipe(pipe) => pipe.flush(),
            Self::File(_) | Self::Memory(..) => Ok(()),
        }
    }
}

/// Writes an archive. Dropping it before [`ArchiveWriter::finish`] leaves a file unchanged, and a pipe truncated.
pub struct ArchiveWriter<'a> {
    /// For messages.
    name: String,
    id: String,
    /// Where streams are spooled: they are read concurrently, but a member is contiguous.
    scratch: Option<PathBuf>,
    tar: RefCell<TarWriter<Output>>,
    /// Until it is written, which waits for the revoked tokens.
    manifest: RefCell<Option<Manifest>>,
    /// What the manifest says, once it is written.
    is_protected: Cell<bool>,
    items: Cell<u32>,
    previous: Option<Previous>,
    report: &'a Report,
}

impl<'a> ArchiveWriter<'a> {
    /// Creates or updates a file, or writes to a FIFO or device. `exported_ms` is [`Archive::exported_ms`].
    pub fn create(path: &Path, exported_ms: Option<u64>, report: &'a Report) -> Result<Self, Failure> {
        debug_assert!(!files::is_stdout(path), "the caller owns the standard output");
        let name = path.display().to_string();
        let failed = write_failed(&name);
        if let Some(pipe) = files::open_pipe(path).map_err(failed)? {
            let compression = choose_compression(&[path], None, report);
            return Self::new(
                &name,
                Output::Pipe(Box::new(pipe)),
                compression,
                None,
                exported_ms,
                report,
            );
        }
        // The lock comes first, so that no other export replaces the previous archive after it is read.
        let file = Replacement::begin(path).map_err(failed)?;
        let open = || Archive::open_in(path, &mut io::empty(), &file.directory(), OnDamage::Reject, report);
        let previous = file.has_previous().map_err(failed)?.then(open).transpose();
        let previous = previous.map_err(|failure| failure.with_hint("to write a new archive, choose another file"))?;
        let compression = choose_compression(&[&file.target, path], previous.as_ref(), report);
        Self::new(&name, Output::File(file), compression, previous, exported_ms, report)
    }

    /// Writes an uncompressed archive to the standard output.
    pub fn to_pipe(pipe: Box<dyn Write>, exported_ms: Option<u64>, report: &'a Report) -> Result<Self, Failure> {
        Self::new(
            "standard output",
            Output::Pipe(pipe),
            Compression::None,
            None,
            exported_ms,
            report,
        )
    }

    /// Creates or updates an archive without files, clocks or random numbers: the same items give the same bytes.
    pub fn in_memory(file: &MemoryArchive, report: &'a Report) -> Result<Self, Failure> {
        let previous = Some(file.bytes())
            .filter(|bytes| !bytes.is_empty())
            .map(Archive::from_bytes)
            .transpose()?;
        Self::new(
            "the archive",
            Output::Memory(Vec::new(), file.clone()),
            choose_compression(&[&file.name], previous.as_ref(), report),
            previous,
            None,
            report,
        )
    }

    fn new(
        name: &str,
        output: Output,
        compression: Compression,
        previous: Option<Archive>,
        exported_ms: Option<u64>,
        report: &'a Report,
    ) -> Result<Self, Failure> {
        let begin = || -> io::Result<Self> {
            let (scratch, id, time_ms) = match &output {
                Output::File(file) => (Some(file.directory()), random_id()?, SystemClock.now_ms()),
                Output::Pipe(_) => (Some(std::env::temp_dir()), random_id()?, SystemClock.now_ms()),
                Output::Memory(..) => (None, hex(&[0; 8]), 0),
            };
            let tar = TarWriter::new(output, compression, Spool::new(scratch.as_deref()), time_ms)?;
            let manifest = Manifest {
                version: VERSION,
                id: Some(id.clone()),
                exported_ms,
                ..Manifest::default()
            };
            Ok(Self {
                name: name.to_owned(),
                id,
                scratch,
                tar: RefCell::new(tar),
                manifest: RefCell::new(Some(manifest)),
                is_protected: Cell::new(false),
                items: Cell::new(0),
                previous: previous.map(Previous::new).transpose()?,
                report,
            })
        };
        begin().map_err(write_failed(name))
    }

    /// What the previous archive has and this one lacks, if anything.
    pub fn lost(&self) -> Result<Option<Lost>, Failure> {
        let lost = self.previous.as_ref().map_or(Ok(None), Previous::lost);
        lost.map_err(Failure::local)
    }

    /// Fails if replacing the previous archive would lose anything: it may be the only copy after a wrong deletion.
    pub fn check_nothing_lost(&self) -> Result<(), Failure> {
        let Some(Lost { counts, names }) = self.lost()? else {
            return Ok(());
        };
        Err(conflict(format!(
            "{} has data that the new archive would lack, in {counts} such as {}: choose another file",
            self.name, names[0]
        )))
    }

    /// Completes the archive. A file is durable afterwards.
    pub fn finish(self) -> Result<(), Failure> {
        self.begin(Protection::default()).map_err(write_failed(&self.name))?;
        let finished = self.tar.into_inner().finish().and_then(|output| match output {
            Output::File(file) => file.commit(),
            Output::Pipe(mut pipe) => pipe.flush(),
            Output::Memory(buffer, file) => {
                file.content.replace(buffer.into());
                Ok(())
            }
        });
        finished.map_err(write_failed(&self.name))
    }

    /// Writes the manifest, unless that is done. It is the first member, so that a truncated archive has it.
    fn begin(&self, source: Protection) -> io::Result<()> {
        let Some(mut manifest) = self.manifest.take() else {
            return Ok(());
        };
        let previous = self.previous.as_ref().map(Previous::protection).unwrap_or_default();
        manifest.is_protected = source.is_protected || previous.is_protected;
        self.is_protected.set(manifest.is_protected);
        if source.is_protected && source.revoked.is_none() {
            self.report.omit(
                REVOCATIONS,
                "the source does not report them to this access token, or has lost them",
            );
        }
        // Revocations only grow, so even `--mirror` drops none. The earlier source may have known more names.
        let mut tokens = source.revoked;
        for (id, name) in previous.revoked.into_iter().flatten() {
            let known = tokens.get_or_insert_default().entry(id).or_default();
            if known.is_empty() {
                *known = name;
            }
        }
        manifest.revoked_tokens = tokens;
        let fits = |content: &[u8]| content.len() as u64 <= Part::Manifest.bytes_max();
        let mut content = line(&manifest)?;
        if !fits(&content) {
            // The digests alone fit, up to the limit of a cluster.
            manifest
                .revoked_tokens
                .iter_mut()
                .flatten()
                .for_each(|(_, name)| name.clear());
            content = line(&manifest)?;
        }
        if !fits(&content) {
            return Err(io::Error::other("there are too many revoked tokens for one archive"));
        }
        let content = Extent::of_bytes(content);
        let checksum = sha256(&content)?;
        self.tar.borrow_mut().add(MemberId::MANIFEST, &content, &checksum)
    }

    /// Writes the members of the next item.
    fn add(&self, part: Part, item: impl Serialize, attachments: &[(Part, Extent)]) -> io::Result<()> {
        debug_assert!(
            attachments.is_sorted_by_key(|(part, _)| *part),
            "the reader checks the seal in this order"
        );
        self.begin(Protection::default())?;
        self.items.set(self.items.get() + 1);
        let (directory, mut tar) = (ItemId::new(self.items.get()), self.tar.borrow_mut());
        let checksums = attachments
            .iter()
            .map(|(_, content)| sha256(content))
            .collect::<io::Result<Vec<_>>>()?;
        let record = line(&Record {
            archive: Some(self.id.clone()),
            is_protected: self.is_protected.get(),
            item,
        })?;
        let record = Extent::of_bytes(seal(&record, &checksums));
        tar.add(directory.member(part), &record, &sha256(&record)?)?;
        for ((part, content), checksum) in attachments.iter().zip(&checksums) {
            tar.add(directory.member(*part), content, checksum)?;
        }
        Ok(())
    }

    fn spool(&self) -> Spool {
        Spool::new(self.scratch.as_deref())
    }

    /// The blob is spooled at once, so that it is not in memory while the data is read.
    async fn fetch_snapshot(&self, source: &mut dyn SourceStream) -> Result<Option<(SnapshotInfo, Extent)>, Failure> {
        let Some((info, blob)) = source.snapshot().await? else {
            return Ok(None);
        };
        self.report.add_bytes(blob.len());
        let mut spool = self.spool();
        let content = spool.push(&blob).and_then(|()| spool.finish());
        Ok(Some((info, content.map_err(write_failed(&self.name))?)))
    }

    async fn fetch_producers(&self, source: &mut dyn SourceStream, info: &StreamInfo) -> Result<Extent, Failure> {
        let (failed, mut producers) = (write_failed(&self.name), self.spool());
        let mut cursor = info.writer.is_some().then(String::new);
        while let Some(after) = cursor {
            let page = source.producers(&after).await?;
            push_lines(&mut producers, &page.producers).map_err(failed)?;
            cursor = page.next;
        }
        producers.finish().map_err(failed)
    }

    /// The data and the appends of a stream. Those of its earlier state `old` are not fetched.
    async fn fetch_data(
        &self,
        source: &mut dyn SourceStream,
        info: &StreamInfo,
        old: Option<&mut ArchivedStream>,
    ) -> Result<(Extent, Extent), Failure> {
        let (failed, mut data, mut appends) = (write_failed(&self.name), self.spool(), self.spool());
        if let Some(old) = old {
            let mut offset = info.earliest_offset;
            let kept = old.data.slice(offset - old.record.info.earliest_offset, u64::MAX);
            kept.for_each(|piece| data.push(piece)).map_err(failed)?;
            while let page @ [_, ..] = &old.appends_from(offset).map_err(failed)?[..] {
                push_lines(&mut appends, page).map_err(failed)?;
                offset += page.iter().map(|append| append.len).sum::<u64>();
            }
        }
        let mut pieces = Pieces::new(info, info.earliest_offset + data.len);
        while let Some(piece) = pieces.next(source).await? {
            debug_assert_eq!(
                piece.appends.iter().map(|append| append.len).sum::<u64>(),
                info.writer.as_ref().map_or(0, |_| piece.data.len() as u64),
                "the reader rejects appends that do not cover the data"
            );
            data.push(&piece.data)
                .and_then(|()| push_lines(&mut appends, &piece.appends))
                .map_err(failed)?;
            self.report.add_bytes(piece.data.len());
        }
        Ok((data.finish().map_err(failed)?, appends.finish().map_err(failed)?))
    }
}

#[async_trait(?Send)]
impl Destination for ArchiveWriter<'_> {
    fn is_atomic(&self) -> bool {
        true
    }

    async fn protect(&self, protection: Protection) -> Result<(), Failure> {
        self.begin(protection).map_err(write_failed(&self.name))
    }

    async fn stream(&self, name: &StreamName, source: &mut dyn SourceStream) -> Result<Copied, Failure> {
        let failed = write_failed(&self.name);
        let mut old = self
            .previous
            .as_ref()
            .map_or(Ok(None), |previous| previous.stream(name))
            .map_err(failed)?;
        if let Some(old) = old.as_ref().filter(|old| old.record.info.writer.is_some()) {
            source.resume(&old.record.info);
        }
        let Some(mut info) = source.open().await? else {
            return Ok(Copied::Missing);
        };
        // Data that was archived without its commit times is fetched again.
        let reusable = old.as_mut().filter(|old| {
            continues(&info, &old.record.info) && info.writer.is_some() == old.record.info.writer.is_some()
        });
        // Before the data, which may take long: the source keeps only the newest snapshot and producer states.
        let snapshot = match &reusable {
            Some(old) if old.record.info.snapshot_offset == info.snapshot_offset => old.snapshot.clone(),
            _ => self.fetch_snapshot(source).await?,
        };
        let producers = self.fetch_producers(source, &info).await?;
        let (data, appends) = self.fetch_data(source, &info, reusable).await?;
        info.tail_offset = Some(info.earliest_offset + data.len);
        info.snapshot_offset = snapshot.as_ref().map(|(snapshot, _)| snapshot.offset);

        let mut copied = Copied::Changed;
        if let (Some(previous), Some(old)) = (&self.previous, &old)
            && includes(&info, &data, old).map_err(failed)?
            && keeps_state(&info, &old.record.info)
        {
            previous.mark_included(name);
            let has_same_producers = sha256(&old.producers).map_err(failed)? == sha256(&producers).map_err(failed)?;
            if has_same_producers && old.record.info.has_same_state(&info) {
                copied = Copied::Unchanged;
            }
        }
        let snapshot_content_type = snapshot.as_ref().map(|(snapshot, _)| snapshot.content_type.clone());
        let lists = [(Part::Appends, appends), (Part::Producers, producers)];
        let mut attachments = vec![(Part::Data, data)];
        attachments.extend(lists.into_iter().filter(|(_, list)| list.len > 0));
        attachments.extend(snapshot.map(|(_, blob)| (Part::Snapshot, blob)));
        let record = StreamRecord {
            name: name.path(),
            info,
            snapshot_content_type,
        };
        self.add(Part::Stream, record, &attachments).map_err(failed)?;
        Ok(copied)
    }

    async fn bucket(&self, bucket: BucketInfo) -> Result<(), Failure> {
        if let Some(previous) = &self.previous {
            previous.add_bucket(&bucket.name);
        }
        self.add(Part::Bucket, bucket, &[]).map_err(write_failed(&self.name))
    }

    async fn subscription(&self, item: SubscriptionItem) -> Result<(), Failure> {
        if let Some(previous) = &self.previous {
            previous.add_subscription(&item);
        }
        self.add(Part::Subscription, item, &[])
            .map_err(write_failed(&self.name))
    }
}

/// By the first name that tells. A compressed archive stays so, whatever its name.
fn choose_compression(paths: &[&Path], previous: Option<&Archive>, report: &Report) -> Compression {
    let named = paths.iter().filter_map(|path| Compression::of_name(path).ok());
    let mut choices = named.chain(previous.map(|archive| archive.verified.index.compression));
    if let Some(compression) = choices.find(|choice| *choice != Compression::None) {
        return compression;
    }
    // Not an error, because version 0.4.0 wrote a plain tar file under any name.
    if let Some((path, format)) = paths
        .iter()
        .find_map(|path| Some((path, Compression::of_name(path).err()?)))
    {
        report.warn(&format!(
            "{} is a plain tar file, because {format} compression is not supported: name it .tar.gz or .tar.zst, or \
             pipe `holdfast export -` into the compressor",
            path.display()
        ));
    }
    Compression::None
}

fn push_lines(spool: &mut Spool, values: &[impl Serialize]) -> io::Result<()> {
    values.iter().try_for_each(|value| spool.push(&line(value)?))
}

fn random_id() -> io::Result<String> {
    let bytes = generate::<[u8; 8]>(&SystemRandom::new()).map_err(|_| io::Error::other("no source of randomness"))?;
    Ok(hex(&bytes.expose()))
}

/// The error loses its kind: a closed pipe ends other commands with success, but here the archive is incomplete.
fn write_failed(name: &str) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| Failure::local(io::Error::other(format!("cannot write {name}: {error}")))
}
