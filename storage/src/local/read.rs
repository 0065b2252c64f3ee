//! Positioned reads of files.

use std::{fs::File, io, path::Path};

use bytes::Bytes;
use rustix::buffer::spare_capacity;

/// Reads up to this length allocate their buffer without reading the length of the file.
const SMALL_READ: usize = 64 << 10;

/// Reads up to `len` bytes at `offset`; fewer only at the end of the file.
pub(super) fn read_up_to(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let mut room = len;
    if len > SMALL_READ {
        // The buffer isn't larger than the rest of the file.
        let rest = file.metadata()?.len().saturating_sub(offset);
        room = len.min(usize::try_from(rest).unwrap_or(usize::MAX));
    }
    // Not zeroed first, because the read overwrites it.
    let mut buffer = Vec::with_capacity(room);
    while buffer.len() < room {
        let at = offset + buffer.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut buffer), at) {
            Ok(0) => break,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    buffer.truncate(room);
    Ok(buffer.into())
}

/// Keeps the reads of a file from updating its access time, which waits for the journal of the file system. Only its owner may.
pub(super) fn keep_access_time(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::NOATIME);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// Reads exactly `len` bytes at `offset`, if all of them are in the page cache. Never waits for the disk.
#[cfg(target_os = "linux")]
pub(super) fn read_cached(file: &File, offset: u64, len: usize) -> Option<Bytes> {
    use rustix::io::{ReadWriteFlags, preadv2};

    let mut buffer = vec![0; len];
    // A file system or a kernel without the flag fails the call, which then costs little.
    let read = preadv2(
        file,
        &mut [io::IoSliceMut::new(&mut buffer)],
        offset,
        ReadWriteFlags::NOWAIT,
    );
    (read == Ok(len)).then(|| buffer.into())
}

/// Opens a file for reading, if its whole path is in the kernel's cache. Never waits for the disk.
#[cfg(target_os = "linux")]
pub(super) fn open_cached(path: &Path) -> Option<File> {
    use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let opened = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED);
    opened.ok().map(File::from).inspect(keep_access_time)
}

/// Other systems cannot tell whether a read would wait.
#[cfg(not(target_os = "linux"))]
pub(super) fn read_cached(_: &File, _offset: u64, _len: usize) -> Option<Bytes> {
    None
}

#[cfg(not(target_os = "linux"))]
pub(super) fn open_cached(_: &Path) -> Option<File> {
    None
}
