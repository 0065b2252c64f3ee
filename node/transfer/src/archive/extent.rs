//! Bytes that may not fit in memory: a range of a file or buffer, and a buffer that overflows into a file.

use std::{
    fs::File,
    io::{self, BufWriter, Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    rc::Rc,
};

use bytes::Bytes;

pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// The most bytes that a [`Spool`] with a directory keeps in memory. Each stream in flight has several spools.
const SPOOL_BYTES_MAX: usize = 256 << 10;

/// A range of a file or buffer. Reading consumes it.
#[derive(Clone)]
pub(super) struct Extent {
    backing: Rc<Backing>,
    start: u64,
    pub(super) len: u64,
}

enum Backing {
    File(File),
    Memory(Bytes),
}

impl Extent {
    pub(super) fn of_file(file: File) -> io::Result<Self> {
        Ok(Self {
            len: file.metadata()?.len(),
            backing: Rc::new(Backing::File(file)),
            start: 0,
        })
    }

    pub(super) fn of_bytes(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            len: bytes.len() as u64,
            backing: Rc::new(Backing::Memory(bytes)),
            start: 0,
        }
    }

    /// At most `len` bytes after the first `skip`.
    pub(super) fn slice(&self, skip: u64, len: u64) -> Self {
        let skip = skip.min(self.len);
        Self {
            backing: self.backing.clone(),
            start: self.start + skip,
            len: len.min(self.len - skip),
        }
    }

    /// Fails instead of aborting the process if the memory is not available.
    pub(super) fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(self.len as usize).map_err(|_| {
            io::Error::new(
                io::ErrorKind::OutOfMemory,
                format!("out of memory for {} bytes", self.len),
            )
        })?;
        self.clone().read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Passes all bytes to `visit`, in pieces.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let (mut rest, mut buffer) = (self.clone(), vec![0; self.len.min(BUFFER_BYTES as u64) as usize]);
        while rest.len > 0 {
            let len = rest.read(&mut buffer)?;
            visit(&buffer[..len])?;
        }
        Ok(())
    }
}

impl Read for Extent {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.len.min(buffer.len() as u64) as usize;
        match &*self.backing {
            Backing::File(file) => file.read_exact_at(&mut buffer[..len], self.start)?,
            Backing::Memory(bytes) => buffer[..len].copy_from_slice(&bytes[self.start as usize..][..len]),
        }
        self.start += len as u64;
        self.len -= len as u64;
        Ok(len)
    }
}

/// Collects bytes: in memory at first, then in an unnamed file, which disappears however the process exits.
pub(super) struct Spool {
    /// `None` keeps everything in memory.
    directory: Option<PathBuf>,
    memory: Vec<u8>,
    file: Option<BufWriter<File>>,
    pub(super) len: u64,
}

impl Spool {
    pub(super) fn new(directory: Option<&Path>) -> Self {
        Self {
            directory: directory.map(Path::to_owned),
            memory: Vec::new(),
            file: None,
            len: 0,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.len += bytes.len() as u64;
        let Some(directory) = self.directory.as_ref().filter(|_| self.len > SPOOL_BYTES_MAX as u64) else {
            self.memory.extend_from_slice(bytes);
            return Ok(());
        };
        let failed = |error| io::Error::other(format!("temporary file in {}: {error}", directory.display()));
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                let file = tempfile::tempfile_in(directory).map_err(failed)?;
                none.insert(BufWriter::with_capacity(BUFFER_BYTES, file))
            }
        };
        file.write_all(&std::mem::take(&mut self.memory)).map_err(failed)?;
        file.write_all(bytes).map_err(failed)
    }

    pub(super) fn finish(self) -> io::Result<Extent> {
        match self.file {
            Some(file) => Extent::of_file(file.into_inner()?),
            None => Ok(Extent::of_bytes(self.memory)),
        }
    }
}
