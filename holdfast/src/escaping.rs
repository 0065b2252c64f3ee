//! Escapes bidirectional control characters in messages, any of which may quote a name that another user chose.

use std::io::{self, Write};

use node_transfer::text::escape_bidi;

/// A writer of messages or JSON, never of stream data. A character must not be split between two writes, which
/// formatting never does.
pub(crate) struct Escaping<W>(pub(crate) W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match str::from_utf8(bytes) {
            Ok(text) => self.0.write_all(escape_bidi(text).as_bytes())?,
            Err(_) => self.0.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
