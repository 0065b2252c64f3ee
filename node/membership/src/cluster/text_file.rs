//! Small text files of the data directory, which are replaced as a whole: a new file is written, synced and renamed.
//!
//! ```text
//! holdfast identity 1        the kind of file, and the format's version
//! crc32c 1a2b3c4d            of the rest
//! { JSON }
//! ```

use std::{io, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use storage::disk::{Disk, File};
use storage::error::{READ_ATTEMPTS, is_media_error};

/// A longer file is none of these; bytes.
pub(super) const LENGTH_MAX: u64 = 1 << 20;

/// The longest file that is corrected from its checksum; bytes. The work grows with the square of the length.
const CORRECTED_LENGTH_MAX: usize = 32 << 10;

/// A kind of file.
#[derive(Clone, Copy)]
pub(super) struct TextFile {
    pub(super) name: &'static str,
    /// The name while a new one is written.
    pub(super) new_name: &'static str,
    /// How the first line begins.
    pub(super) magic: &'static str,
    /// The version that is written, and the newest that is read.
    pub(super) version: u32,
}

/// Why a file cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreadable {
    /// A later program wrote it, in this version.
    #[error("unsupported format version {0}")]
    Newer(u32),
    /// It is damaged: how.
    #[error("{0}")]
    Damaged(String),
}

impl TextFile {
    /// Reads the file; `None` if there is none.
    pub(super) async fn read<T: DeserializeOwned>(&self, disk: &dyn Disk) -> io::Result<Option<Result<T, Unreadable>>> {
        let file = match disk.open(self.name).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let length = file.len().await?;
        if length > LENGTH_MAX {
            return Ok(Some(Err(Unreadable::Damaged(format!(
                "file too large: {length} bytes"
            )))));
        }
        let length = usize::try_from(length).map_err(io::Error::other)?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let read = match file.read_at(0, length).await {
                Err(error) if is_media_error(&error) => Err(Unreadable::Damaged(error.to_string())),
                bytes => self.parse(&bytes?),
            };
            // The error may have occurred on the way from the disk: only a repeated one means damage.
            if read.is_ok() || attempts == READ_ATTEMPTS {
                return Ok(Some(read));
            }
        }
    }

    /// The content of an unreadable file and its stored bytes, if a single bit has flipped. For a file of `n` bytes
    /// with other damage, a wrong content matches the checksum with a probability of `8 n / 2^32`.
    pub(super) async fn correct<T: DeserializeOwned>(&self, disk: &dyn Disk) -> Option<(T, Bytes)> {
        let file = disk.open(self.name).await.ok()?;
        let stored = file.read_at(0, CORRECTED_LENGTH_MAX).await.ok()?;
        let mut bytes = stored.to_vec();
        let corrected = (0..bytes.len() * 8).find_map(|bit| {
            bytes[bit / 8] ^= 1 << (bit % 8);
            let parsed = self.parse(&bytes).ok();
            bytes[bit / 8] ^= 1 << (bit % 8);
            parsed
        });
        Some((corrected?, stored))
    }

    /// Replaces the file, durably.
    pub(super) async fn write(&self, disk: &dyn Disk, value: &impl Serialize) -> io::Result<()> {
        write_new(disk, self.new_name, self.render(value)?).await?;
        self.commit(disk).await
    }

    /// Replaces the file by the new one, which is synced.
    pub(super) async fn commit(&self, disk: &dyn Disk) -> io::Result<()> {
        disk.rename(self.new_name, self.name).await?;
        disk.sync_dir("").await
    }

    pub(super) fn render(&self, value: &impl Serialize) -> io::Result<String> {
        let body = serde_json::to_string_pretty(value)? + "\n";
        let (magic, version, crc) = (self.magic, self.version, crc32c::crc32c(body.as_bytes()));
        Ok(format!("{magic}{version}\ncrc32c {crc:08x}\n{body}"))
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Unreadable> {
        let damaged = |what: &str| Unreadable::Damaged(what.to_owned());
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("invalid UTF-8"))?;
        let (first, rest) = text.split_once('\n').ok_or_else(|| damaged("truncated file"))?;
        let version = first.strip_prefix(self.magic).and_then(|version| version.parse().ok());
        match version {
            None => return Err(damaged("invalid header")),
            Some(version) if (1..=self.version).contains(&version) => {}
            Some(found) if found > self.version => return Err(Unreadable::Newer(found)),
            Some(_) => return Err(damaged("invalid format version")),
        }
        let (crc, body) = rest.split_once('\n').ok_or_else(|| damaged("truncated file"))?;
        let crc = crc
            .strip_prefix("crc32c ")
            .and_then(|crc| u32::from_str_radix(crc, 16).ok());
        if crc != Some(crc32c::crc32c(body.as_bytes())) {
            return Err(damaged("checksum mismatch"));
        }
        serde_json::from_str(body).map_err(|error| Unreadable::Damaged(error.to_string()))
    }
}

/// Creates a file. One of that name can only be left from a crash, and is replaced.
pub(super) async fn create_anew(disk: &dyn Disk, name: &str) -> io::Result<Arc<dyn File>> {
    match disk.create(name).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            disk.remove(name).await?;
            disk.create(name).await
        }
        file => file,
    }
}

/// Writes and syncs such a file.
pub(super) async fn write_new(disk: &dyn Disk, name: &str, text: impl Into<Bytes>) -> io::Result<()> {
    let file = create_anew(disk, name).await?;
    file.write_at(0, vec![text.into()]).await?;
    file.sync().await
}
