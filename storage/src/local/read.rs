//! Positioned reads of files.

use std::{fs::File, io};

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
