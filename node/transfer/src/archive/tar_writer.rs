//! Writes a tar file of regular files, the last of which has the checksums of the others in the format of `sha256sum`.
//!
//! The builder of the `tar` crate does not fit: it writes the end marker when it is dropped, so the output of a failed
//! export would look complete to the next program in a pipe.

use std::io::{self, BufWriter, Write};

use tar::{EntryType, Header};

use super::{
    compression::{Compression, Encoder},
    extent::{BUFFER_BYTES, Extent, Spool},
    member::MemberId,
    tar_reader::{BLOCK_BYTES, END_BLOCKS},
};

const ZEROS: [u8; (END_BLOCKS * BLOCK_BYTES) as usize] = [0; _];

pub(super) struct TarWriter<W: Write> {
    output: Encoder<BufWriter<W>>,
    checksums: Spool,
    /// The modification time of all members.
    time_ms: u64,
}

impl<W: Write> TarWriter<W> {
    pub(super) fn new(output: W, compression: Compression, checksums: Spool, time_ms: u64) -> io::Result<Self> {
        let output = compression.encoder(BufWriter::with_capacity(BUFFER_BYTES, output))?;
        Ok(Self {
            output,
            checksums,
            time_ms,
        })
    }

    pub(super) fn add(&mut self, id: MemberId, content: &Extent, checksum: &str) -> io::Result<()> {
        // Better a failed export than an archive that cannot be imported.
        if content.len > id.part.bytes_max() {
            return Err(io::Error::other(format!(
                "{id} would exceed {} bytes",
                id.part.bytes_max()
            )));
        }
        self.checksums.push(format!("{checksum}  {id}\n").as_bytes())?;
        self.append(id, content)
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        let checksums = std::mem::replace(&mut self.checksums, Spool::new(None)).finish()?;
        self.append(MemberId::CHECKSUMS, &checksums)?;
        self.output.write_all(&ZEROS)?;
        Ok(self.output.finish()?.into_inner()?)
    }

    fn append(&mut self, id: MemberId, content: &Extent) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_path(id.to_string())?;
        header.set_entry_type(EntryType::Regular);
        header.set_size(content.len);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.time_ms / 1000);
        header.set_cksum();
        self.output.write_all(header.as_bytes())?;
        content.for_each(|piece| self.output.write_all(piece))?;
        self.output
            .write_all(&ZEROS[..(content.len.next_multiple_of(BLOCK_BYTES) - content.len) as usize])
    }
}
