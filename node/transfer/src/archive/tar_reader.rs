//! Indexes the members of a tar file in the v7, ustar, GNU or pax format.
//!
//! The iterator of the `tar` crate does not fit: it reads extension headers of any size into memory, and cannot
//! continue after an invalid header.

use std::{
    io::{self, BufReader, Read},
    path::Path,
};

use tar::{EntryType, Header, PaxExtensions};

use super::{
    compression::{Compression, decoder_limit},
    damage::{UNPACK, corrupt, is_damage, truncated, unreadable, unsupported},
    extent::{BUFFER_BYTES, Extent, Spool},
    index::{Contents, Index},
    member::MemberId,
};

pub(super) const BLOCK_BYTES: u64 = 512;
/// The blocks of zeros that end a tar file.
pub(super) const END_BLOCKS: u64 = 2;
/// The largest pax header or GNU long name.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;

/// Indexes a file in place, unless it is compressed.
pub(super) fn index_file(file: Extent, scratch: Option<&Path>, index: &mut Index) -> io::Result<()> {
    if compression(&file.slice(0, BLOCK_BYTES).to_vec()?)? != Compression::None {
        return index_pipe(&mut file.clone(), scratch, index);
    }
    Scanner {
        input: Input::InPlace(file),
        position: 0,
        index,
    }
    .run()
}

/// Indexes an input that can be read only once. Its members are copied to a file in `scratch`.
pub(super) fn index_pipe(pipe: &mut dyn Read, scratch: Option<&Path>, index: &mut Index) -> io::Result<()> {
    let mut head = Vec::new();
    (&mut *pipe).take(BLOCK_BYTES).read_to_end(&mut head)?;
    index.compression = compression(&head)?;
    let decoder = index.compression.decoder(head.as_slice().chain(pipe))?;
    let input = Input::Sequential(BufReader::with_capacity(BUFFER_BYTES, decoder), Spool::new(scratch));
    Scanner {
        input,
        position: 0,
        index,
    }
    .run()
}

fn compression(head: &[u8]) -> io::Result<Compression> {
    // A tar file begins with a path, which may look like a magic number.
    match head.len() as u64 == BLOCK_BYTES && size(Header::from_byte_slice(head)).is_some() {
        true => Ok(Compression::None),
        false => Compression::of_content(head),
    }
}

/// The size of an entry, if its header is valid.
fn size(header: &Header) -> Option<u64> {
    let (stored, mut expected) = (header.cksum().ok()?, header.clone());
    expected.set_cksum();
    header
        .entry_size()
        .ok()
        .filter(|_| expected.cksum().ok() == Some(stored))
}

enum Input<'a> {
    InPlace(Extent),
    Sequential(BufReader<Box<dyn Read + 'a>>, Spool),
}

/// What extension headers say about the next entry.
#[derive(Default)]
struct Overrides {
    path: Option<String>,
    size: Option<u64>,
    /// Whether its content is a map of holes and the data between them.
    is_sparse: bool,
}

struct Scanner<'a, 'b> {
    input: Input<'a>,
    /// In the decompressed file.
    position: u64,
    index: &'b mut Index,
}

impl Scanner<'_, '_> {
    fn run(mut self) -> io::Result<()> {
        let finding = match self.entries() {
            Err(error) if !is_damage(&error) => return Err(error),
            result => result.err(),
        };
        // Also if the archive is rejected, because the version in its manifest may be the reason.
        self.index.contents = Contents::Packed(match self.input {
            Input::InPlace(file) => file,
            Input::Sequential(_, spool) => spool.finish()?,
        });
        finding.map_or(Ok(()), |error| self.index.damage.add(error))
    }

    fn entries(&mut self) -> io::Result<()> {
        let (mut overrides, mut zero_blocks, mut is_in_gap) = (Overrides::default(), 0, false);
        loop {
            let start = self.position;
            let block = match self.read(BLOCK_BYTES) {
                // bsdtar pads its compressed output with zeros, which the decoders reject. If this is corruption
                // instead, the checksums reveal it.
                Err(_) if zero_blocks >= END_BLOCKS => return Ok(()),
                block => block?,
            };
            let (is_whole, is_zero) = (block.len() as u64 == BLOCK_BYTES, block.iter().all(|byte| *byte == 0));
            if is_whole && is_zero {
                zero_blocks += 1;
                continue;
            }
            if !is_whole {
                return match (zero_blocks >= END_BLOCKS, is_zero) {
                    (true, true) => Ok(()),
                    (true, false) => Err(corrupt(format_args!("data follows the end marker at byte {start}"))),
                    _ if self.position == 0 => Err(io::Error::other(
                        "the archive is empty, or truncated before its first item",
                    )),
                    _ if start == 0 && !resembles_archive(&block) => Err(not_an_archive()),
                    _ => Err(truncated(format_args!(
                        "it ends at byte {}; all later items are lost",
                        self.position
                    ))),
                };
            }
            let header = Header::from_byte_slice(&block);
            let len = size(header);
            if !is_in_gap && (len.is_none() || zero_blocks > 0) {
                self.index.has_gap = true;
                self.index.damage.add(match zero_blocks {
                    0 if start == 0 && !resembles_archive(&block) => not_an_archive(),
                    0 => corrupt(format_args!("invalid tar header at byte {start}")),
                    _ => corrupt(format_args!("data follows blocks of zeros at byte {start}")),
                })?;
                overrides = Overrides::default();
            }
            (zero_blocks, is_in_gap) = (0, len.is_none());
            if let Some(len) = len {
                overrides = self.entry(header, len, overrides)?;
                self.read(self.position.next_multiple_of(BLOCK_BYTES) - self.position)?;
            }
        }
    }

    /// Consumes the content of an entry, and returns the overrides of the next one.
    fn entry(&mut self, header: &Header, len: u64, mut overrides: Overrides) -> io::Result<Overrides> {
        let (kind, path) = (header.entry_type(), text(&header.path_bytes()));
        match kind {
            EntryType::XHeader | EntryType::GNULongName if len > EXTENSION_BYTES_MAX => {
                let cause = format!("the header {path} has {len} bytes, which exceeds {EXTENSION_BYTES_MAX}");
                self.index.damage.add(corrupt(cause))?;
                self.content(&path, len, None)?;
            }
            EntryType::XHeader => {
                for record in PaxExtensions::new(&self.read(len)?).flatten() {
                    match record.key_bytes() {
                        b"path" => overrides.path = Some(text(record.value_bytes())),
                        b"size" => overrides.size = text(record.value_bytes()).parse().ok(),
                        key => overrides.is_sparse |= key.starts_with(b"GNU.sparse."),
                    }
                }
            }
            EntryType::GNULongName => overrides.path = Some(text(&self.read(len)?)),
            EntryType::XGlobalHeader | EntryType::GNULongLink => self.content(&path, len, None)?,
            _ => {
                let (path, len) = (
                    overrides.path.take().unwrap_or(path),
                    overrides.size.take().unwrap_or(len),
                );
                let id = match std::mem::take(&mut overrides.is_sparse) {
                    true => self.skip_irregular(&path)?,
                    false => self.admit(header, &path, len)?,
                };
                self.content(&path, len, id)?;
            }
        }
        Ok(overrides)
    }

    fn admit(&mut self, header: &Header, path: &str, len: u64) -> io::Result<Option<MemberId>> {
        let kind = header.entry_type();
        // GNU tar stores a file that is named twice, as by `find . | tar -T -`, as a link to itself.
        let is_repeated = kind.is_hard_link() && header.link_name_bytes().is_some_and(|target| text(&target) == path);
        if kind.is_dir() || path.ends_with('/') || is_repeated {
            return Ok(None);
        }
        if kind.is_file() || kind.is_contiguous() {
            return self.index.admit(path, len);
        }
        self.skip_irregular(path)
    }

    /// Reports a link, a sparse file or the like, which `tar` may have made of an intact member.
    fn skip_irregular(&mut self, path: &str) -> io::Result<Option<MemberId>> {
        let cause = format!("{path:.200} is not a regular file: {UNPACK}");
        self.index.damage.add(unsupported(cause)).map(|()| None)
    }

    /// Passes over the content of an entry, and indexes it if it is a member.
    fn content(&mut self, path: &str, len: u64, id: Option<MemberId>) -> io::Result<()> {
        let end = self.position.saturating_add(len);
        let start = match &self.input {
            Input::InPlace(file) => std::mem::replace(&mut self.position, end.min(file.len)),
            Input::Sequential(_, spool) => spool.len,
        };
        while self.position < end {
            self.index
                .progress(format_args!("unpacked {} bytes of the archive", self.position));
            let piece = self.read((end - self.position).min(BUFFER_BYTES as u64))?;
            if piece.is_empty() {
                let cause = format!("it ends inside {path:.200}, of {len} bytes; all later items are lost");
                return Err(truncated(cause));
            }
            if let (Input::Sequential(_, spool), Some(_)) = (&mut self.input, id) {
                spool.push(&piece).map_err(|error| {
                    io::Error::other(format!(
                        "cannot unpack {path:.200}, of {len} bytes: {error}; set TMPDIR"
                    ))
                })?;
            }
        }
        id.map_or(Ok(()), |id| self.index.push(id, start, len))
    }

    /// The next bytes; fewer than `len` only at the end of the input.
    fn read(&mut self, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len as usize);
        let result = match &mut self.input {
            Input::InPlace(file) => file.slice(self.position, len).read_to_end(&mut bytes),
            Input::Sequential(decoder, _) => decoder.by_ref().take(len).read_to_end(&mut bytes),
        };
        self.position += bytes.len() as u64;
        match result {
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                // A decoder may return wrong bytes long before it notices.
                self.index.has_gap = true;
                let position = self.position;
                Err(match decoder_limit(&error) {
                    Some(limit) => limit,
                    None if error.raw_os_error().is_some() => {
                        unreadable(format_args!("{error}, after byte {position}"))
                    }
                    None => corrupt(format_args!("it is unreadable after byte {position}: {error}")),
                })
            }
            _ => Ok(bytes),
        }
    }
}

/// Whether an invalid or partial first block seems to be that of an archive.
fn resembles_archive(block: &[u8]) -> bool {
    let has_magic = block.get(257..).is_some_and(|magic| magic.starts_with(b"ustar"));
    has_magic
        || MemberId::MANIFEST
            .to_string()
            .bytes()
            .zip(block)
            .all(|(expected, byte)| expected == *byte)
}

fn not_an_archive() -> io::Error {
    io::Error::other("not a Holdfast archive: it does not begin with a tar header")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
