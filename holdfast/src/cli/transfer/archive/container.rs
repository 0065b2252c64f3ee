//! A tar file of regular files, the last of which has the checksums of the others in the format of `sha256sum`.

use std::{
    fmt::Write as _,
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    rc::Rc,
};

use net::clock::{Clock, SystemClock};
use ring::digest::{Context, SHA256};
use tar::{EntryType, Header};

const CHECKSUMS: &str = "SHA256SUMS";

const BLOCK_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 64 << 10;

pub(super) fn corrupt(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive is corrupt: {cause}"))
}

fn truncated(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive is truncated: {cause}"))
}

/// A range of a file. Reading consumes it.
#[derive(Clone)]
pub(super) struct Extent {
    file: Rc<File>,
    start: u64,
    pub(super) len: u64,
}

impl Extent {
    pub(super) fn of(file: File) -> io::Result<Self> {
        Ok(Self {
            len: file.metadata()?.len(),
            file: Rc::new(file),
            start: 0,
        })
    }

    /// At most `len` bytes after the first `skip`.
    pub(super) fn slice(&self, skip: u64, len: u64) -> Self {
        let skip = skip.min(self.len);
        Self {
            file: self.file.clone(),
            start: self.start + skip,
            len: len.min(self.len - skip),
        }
    }

    pub(super) fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len as usize];
        self.file.read_exact_at(&mut bytes, self.start)?;
        Ok(bytes)
    }

    /// Consumes the next member, and returns its path and content.
    pub(super) fn member(&mut self) -> io::Result<(String, Self)> {
        if self.len < BLOCK_BYTES {
            return Err(truncated(format_args!("it ends before {CHECKSUMS}")));
        }
        let mut header = Header::new_old();
        self.file.read_exact_at(header.as_mut_bytes(), self.start)?;
        let stored_checksum = header.cksum().ok();
        header.set_cksum();
        let is_valid = stored_checksum == header.cksum().ok() && header.entry_type() == EntryType::Regular;
        let len = header.entry_size().ok().filter(|_| is_valid);
        let len = len.ok_or_else(|| corrupt(format_args!("invalid tar header at byte {}", self.start)))?;
        let path = header.path_bytes().escape_ascii().to_string();
        let content = self.slice(BLOCK_BYTES, len);
        if content.len < len {
            return Err(truncated(format_args!("it ends inside {path}")));
        }
        *self = self.slice(BLOCK_BYTES + len.next_multiple_of(BLOCK_BYTES), u64::MAX);
        Ok((path, content))
    }

    /// Verifies a whole container, and returns the members before the checksums.
    pub(super) fn verified(&self) -> io::Result<Self> {
        let mut rest = self.clone();
        let mut checksums = loop {
            let (path, content) = rest.member()?;
            if path == CHECKSUMS {
                break content;
            }
        };
        if rest.len < 2 * BLOCK_BYTES {
            return Err(truncated("it lacks the end marker"));
        }
        for byte in BufReader::new(rest).bytes() {
            if byte? != 0 {
                return Err(corrupt(format_args!("data follows {CHECKSUMS}")));
            }
        }
        let members = self.slice(0, checksums.start - BLOCK_BYTES - self.start);
        let mut rest = members.clone();
        while rest.len > 0 {
            let (path, content) = rest.member()?;
            let line = format!("{}  {path}\n", sha256(content)?);
            if checksums.slice(0, line.len() as u64).to_vec()? != line.as_bytes() {
                return Err(corrupt(format_args!("checksum mismatch in {path}")));
            }
            checksums = checksums.slice(line.len() as u64, u64::MAX);
        }
        match checksums.len {
            0 => Ok(members),
            _ => Err(corrupt(format_args!("it lacks members that {CHECKSUMS} lists"))),
        }
    }
}

impl Read for Extent {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.len.min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..len as usize], self.start)?;
        self.start += len;
        self.len -= len;
        Ok(len as usize)
    }
}

/// The checksum of all content, in hexadecimal.
pub(super) fn sha256(mut content: impl Read) -> io::Result<String> {
    let (mut context, mut buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
    while let len @ 1.. = content.read(&mut buffer)? {
        context.update(&buffer[..len]);
    }
    let mut text = String::new();
    for byte in context.finish().as_ref() {
        write!(text, "{byte:02x}").map_err(io::Error::other)?;
    }
    Ok(text)
}

pub(super) struct ContainerWriter {
    tar: tar::Builder<BufWriter<File>>,
    checksums: BufWriter<File>,
}

impl ContainerWriter {
    /// `scratch` collects the checksums.
    pub(super) fn new(file: File, scratch: File) -> Self {
        Self {
            tar: tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, file)),
            checksums: BufWriter::new(scratch),
        }
    }

    pub(super) fn add(&mut self, path: &str, mut content: impl Read + Seek) -> io::Result<()> {
        content.rewind()?;
        writeln!(self.checksums, "{}  {path}", sha256(&mut content)?)?;
        append(&mut self.tar, path, content)
    }

    pub(super) fn finish(mut self) -> io::Result<File> {
        append(&mut self.tar, CHECKSUMS, self.checksums.into_inner()?)?;
        Ok(self.tar.into_inner()?.into_inner()?)
    }
}

fn append(tar: &mut tar::Builder<impl Write>, path: &str, mut content: impl Read + Seek) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_size(content.seek(SeekFrom::End(0))?);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(SystemClock.now_ms() / 1000);
    content.rewind()?;
    tar.append_data(&mut header, path, content)
}
