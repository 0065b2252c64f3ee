//! Report on a journal for operators: the content of each segment, and the first damage. Changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::Arc,
};

use serde::Serialize;

use super::{
    Journal, Options, RecordKind, UnfinishedTail,
    error::{JournalError, WithContext},
    format::{self, REPEATED, RecordHeader},
    recover,
    scan::{RecordScanner, Step, read_header, scan_trailing},
};
use crate::disk::Disk;

/// The level of detail of a [`Report`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// A few lines for each segment.
    Segments,
    /// Also every record of one segment.
    Records {
        /// The segment.
        segment: u64,
    },
}

/// The state of a journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The folder.
    pub folder: String,
    /// The identity of the journal in hexadecimal; `None` if no segment has a valid header.
    pub identity: Option<String>,
    /// The segments with a file, oldest first.
    pub segments: Vec<Segment>,
    /// The freed segments, as ranges with their first and last number.
    pub freed: Vec<(u64, u64)>,
    /// What a start would remove: written, never acknowledged.
    pub unfinished: Option<UnfinishedTail>,
    /// The first damage, in words.
    pub damage: Option<String>,
}

/// The state of a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Segment {
    /// The number.
    pub id: u64,
    /// The length of the file.
    pub file_bytes: u64,
    /// The end of the valid records.
    pub end: u64,
    /// How the segment ends.
    pub ends: Ends,
    /// The number of batches.
    pub batches: u64,
    /// The number of records of each kind, without repeated ones.
    pub kinds: BTreeMap<RecordKind, u64>,
    /// The number of records in the checkpoint at the beginning.
    pub repeated: u64,
    /// The content of each group.
    pub groups: BTreeMap<u32, Group>,
    /// Every record, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<Vec<Line>>,
}

/// How a segment ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Ends {
    /// With the record that ends a segment.
    Sealed,
    /// With zeros: more may be written.
    Open,
    /// Without a valid header. The newest segment was then created in advance, or never acknowledged.
    #[default]
    NotBegun,
    /// With invalid bytes.
    Torn {
        /// What is wrong, in words.
        what: String,
        /// The position of a later record that proves that the bytes were synced: then they are damaged.
        proof: Option<u64>,
    },
}

/// What a segment contains of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Group {
    /// The number of records, without repeated ones.
    pub records: u64,
    /// The bytes of their payloads.
    pub payload_bytes: u64,
    /// The lowest and the highest index of the entries.
    pub entries: Option<(u64, u64)>,
    /// The lowest and the highest term of the entries.
    pub terms: Option<(u64, u64)>,
}

/// A record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Line {
    /// The first byte of its header. The payload begins 40 bytes later.
    pub offset: u64,
    /// The kind.
    pub kind: RecordKind,
    /// The group.
    pub group: u32,
    /// The index.
    pub index: u64,
    /// The term.
    pub term: u64,
    /// The length of the payload.
    pub payload_bytes: u32,
    /// The start of the batch.
    pub batch: u32,
    /// Whether it belongs to the checkpoint at the beginning of the segment.
    pub repeated: bool,
}

/// How often a suspicious result is checked again.
const CHECKS_MAX: u32 = 20;

/// Inspects the journal in a folder. Calls the disk, so it must not run on a thread of an async runtime.
///
/// # Errors
/// Those of the disk. Damage isn't an error, but part of the report.
pub async fn inspect(disk: Arc<dyn Disk>, folder: &str, detail: Detail) -> Result<Report, JournalError> {
    let disk = super::bad_blocks::BadBlocks::without_retries().masking(disk);
    let names = disk.list(folder).await.context("list", folder)?;
    let ids: BTreeSet<u64> = names.iter().filter_map(|name| format::segment_of(name)).collect();
    let identity = identity_of(disk.clone(), folder).await?;
    let options = Options {
        identity: identity.unwrap_or_default(),
        ..Options::default()
    };
    let mut segments = Vec::new();
    for &id in &ids {
        let torn_at = |found: &Result<Option<Segment>, JournalError>| match found {
            Ok(Some(segment)) if matches!(segment.ends, Ends::Torn { .. }) => Some(segment.end),
            _ => None,
        };
        let inspect = async || inspect_segment(&*disk, folder, id, &options, detail).await;
        segments.extend(until_stable(inspect, torn_at).await?);
    }
    let verify = async || recover::verify(&disk, folder, &options, &mut |_| ()).await;
    let verified = until_stable(verify, |verified| verified.as_ref().err().map(ToString::to_string)).await;
    let (unfinished, freed, damage) = match verified {
        // Checksums depend on the identity, so without it synced records look like an unfinished write.
        Ok((Some(_), _)) if identity.is_none() => {
            let damage = "no segment has a valid header, so the data in the journal cannot be verified";
            (None, Vec::new(), Some(damage.to_owned()))
        }
        Ok((tail, freed)) => (tail, freed.ranges().map(|(from, to)| (from, to - 1)).collect(), None),
        Err(error @ JournalError::Io { .. }) => return Err(error),
        Err(JournalError::Damaged { segment, offset, what })
            if Journal::replay_for_repair(&disk, folder, &options, &mut |_| ())
                .await
                .is_ok() =>
        {
            let damage = format!(
                "the journal is corrupt in segment {segment:016x} at byte {offset}: {what}. The node repairs this \
                 data from another replica if it is still needed; otherwise the corruption remains until the \
                 segment is freed. If the node does not start, run `holdfast recover`"
            );
            (None, Vec::new(), Some(damage))
        }
        Err(error) => (None, Vec::new(), Some(error.to_string())),
    };
    let identity = identity.map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect());
    Ok(Report {
        folder: folder.into(),
        identity,
        segments,
        freed,
        unfinished,
        damage,
    })
}

/// The identity of the journal in a folder; `None` if no segment has a valid header. Calls the disk.
///
/// # Errors
/// Those of the disk.
pub async fn identity_of(disk: Arc<dyn Disk>, folder: &str) -> Result<Option<[u8; 16]>, JournalError> {
    let disk = super::bad_blocks::BadBlocks::without_retries().masking(disk);
    let names = disk.list(folder).await.context("list", folder)?;
    for id in names.iter().filter_map(|name| format::segment_of(name)) {
        let name = format::file_name(folder, id);
        let Some(file) = unless_freed(disk.open(&name).await).context("open", &name)? else {
            continue;
        };
        if let Some(header) = read_header(&*file).await.context("read", &name)? {
            return Ok(Some(header.identity));
        }
    }
    Ok(None)
}

/// Repeats a check until it finds no problem, or the same one twice. A running node writes and frees segments meanwhile, which
/// causes a different problem each time; damage stays the same.
async fn until_stable<T, P: PartialEq>(mut check: impl AsyncFnMut() -> T, problem: impl Fn(&T) -> Option<P>) -> T {
    let mut result = check().await;
    for _ in 0..CHECKS_MAX {
        let Some(before) = problem(&result) else { break };
        result = check().await;
        if problem(&result) == Some(before) {
            break;
        }
    }
    result
}

/// `None` if the file doesn't exist, because the segment was freed meanwhile.
fn unless_freed<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// The content of a segment; `None` if it was freed meanwhile.
async fn inspect_segment(
    disk: &dyn Disk,
    folder: &str,
    id: u64,
    options: &Options,
    detail: Detail,
) -> Result<Option<Segment>, JournalError> {
    let name = format::file_name(folder, id);
    let Some(file) = unless_freed(disk.open(&name).await).context("open", &name)? else {
        return Ok(None);
    };
    let mut segment = Segment {
        id,
        file_bytes: file.len().await.context("measure", &name)?,
        records: (detail == Detail::Records { segment: id }).then(Vec::new),
        ..Segment::default()
    };
    if read_header(&*file).await.context("read", &name)?.is_none() {
        return Ok(Some(segment));
    }
    let scanner = RecordScanner::new(&*file, &options.identity, id).await;
    let mut scanner = scanner.context("read", &name)?;
    segment.ends = loop {
        match scanner.next().await.context("read", &name)? {
            Step::Record(record) => segment.count(record.offset, &record.header),
            Step::Complete => break Ends::Sealed,
            Step::Invalid(what) => {
                let seed = format::seed(&options.identity, id);
                let trailing = scan_trailing(&*file, seed, scanner.offset).await;
                let trailing = trailing.context("read", &name)?;
                break match trailing.end() {
                    None => Ends::Open,
                    Some(_) => Ends::Torn {
                        what: what.into(),
                        proof: trailing.proof,
                    },
                };
            }
        }
    };
    segment.end = scanner.offset;
    Ok(Some(segment))
}

impl Segment {
    fn count(&mut self, offset: u64, header: &RecordHeader) {
        let repeated = header.flags & REPEATED != 0;
        if u64::from(header.start) == offset || self.batches == 0 {
            self.batches += 1;
        }
        if let Some(records) = &mut self.records {
            records.push(Line {
                offset,
                kind: header.kind,
                group: if header.kind.is_callers() { header.group } else { 0 },
                index: header.index,
                term: header.term,
                payload_bytes: header.payload_len,
                batch: header.start,
                repeated,
            });
        }
        if repeated {
            self.repeated += 1;
            return;
        }
        *self.kinds.entry(header.kind).or_default() += 1;
        if !header.kind.is_callers() {
            return;
        }
        let group = self.groups.entry(header.group).or_default();
        group.records += 1;
        group.payload_bytes += u64::from(header.payload_len);
        if header.kind == RecordKind::Entry {
            let extend = |range: Option<(u64, u64)>, n: u64| range.map_or((n, n), |(a, b)| (a.min(n), b.max(n)));
            group.entries = Some(extend(group.entries, header.index));
            group.terms = Some(extend(group.terms, header.term));
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: u64 = self.segments.iter().map(|segment| segment.end).sum();
        let identity = self.identity.as_deref().unwrap_or("(unknown id)");
        let name = if self.folder.is_empty() { "." } else { &self.folder };
        let count = self.segments.len();
        writeln!(f, "{name}: journal {identity}, {count} segments, {bytes} bytes written")?;
        for (first, last) in &self.freed {
            writeln!(f, "freed   {first:016x} to {last:016x}")?;
        }
        for segment in &self.segments {
            write!(f, "{segment}")?;
        }
        if let Some(UnfinishedTail { from, bytes }) = &self.unfinished {
            let (segment, offset) = (from.segment, from.offset);
            writeln!(
                f,
                "torn tail: {bytes} unacknowledged bytes at byte {offset} of segment {segment:016x}"
            )?;
        }
        match &self.damage {
            Some(damage) => writeln!(f, "CORRUPT: {damage}"),
            None => writeln!(f, "no corruption found"),
        }
    }
}

impl fmt::Display for Ends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ends::Sealed => write!(f, "sealed"),
            Ends::Open => write!(f, "open"),
            Ends::NotBegun => write!(f, "unused"),
            Ends::Torn { what, proof: None } => write!(f, "torn: {what}"),
            Ends::Torn { what, proof: Some(at) } => {
                write!(f, "corrupt: {what}; the record at byte {at} proves that it was synced")
            }
        }
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, end, ends, len) = (self.id, self.end, &self.ends, self.file_bytes);
        let (batches, repeated) = (self.batches, self.repeated);
        writeln!(
            f,
            "segment {id:016x}  {end} of {len} bytes, {batches} batches, {repeated} repeated, {ends}"
        )?;
        if !self.kinds.is_empty() {
            let kinds = self.kinds.iter().map(|(kind, count)| format!("{count} {kind:?}"));
            writeln!(f, "  {}", kinds.collect::<Vec<_>>().join(", "))?;
        }
        for (id, group) in &self.groups {
            write!(
                f,
                "  group {id}: {} records, {} bytes",
                group.records, group.payload_bytes
            )?;
            if let (Some((first, last)), Some((low, high))) = (group.entries, group.terms) {
                write!(f, ", entries {first} to {last} of terms {low} to {high}")?;
            }
            writeln!(f)?;
        }
        for record in self.records.iter().flatten() {
            writeln!(f, "  {record}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, kind, group, index, term) = (self.offset, self.kind, self.group, self.index, self.term);
        let (bytes, batch) = (self.payload_bytes, self.batch);
        write!(
            f,
            "{at:>10}  {kind:?} of group {group}, index {index}, term {term}, {bytes} bytes, batch {batch}"
        )?;
        f.write_str(if self.repeated { ", repeated" } else { "" })
    }
}
