//! Checks of RocksDB's files that change none of them.

use std::{fs, io, path::Path};

use rocksdb::{DB, ReadOptions};

use super::{Options, io_error};

/// Whether a directory contains an index.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if it has tables without the file `CURRENT`. RocksDB would create an empty index
/// there, and delete them.
#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub fn has_index(folder: &Path) -> io::Result<bool> {
    if folder.join("CURRENT").try_exists()? {
        return Ok(true);
    }
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        if entry?.path().extension().is_some_and(|extension| extension == "sst") {
            let message = format!("{} has table files, but the file CURRENT is missing", folder.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    Ok(false)
}

/// Repeats after a media error, for about a second: an index that cannot be opened is given up as a whole.
#[expect(clippy::disallowed_methods, reason = "RocksDB blocks its caller anyway")]
pub(crate) fn open_read_only(folder: &Path, options: &Options) -> io::Result<DB> {
    let mut pauses = (0..10).map(|attempt| std::time::Duration::from_millis(1 << attempt));
    loop {
        match (try_read_only(folder, options), pauses.next()) {
            (Err(error), Some(pause)) if storage::error::is_media_error(&error) => std::thread::sleep(pause),
            (opened, _) => return opened,
        }
    }
}

fn try_read_only(folder: &Path, options: &Options) -> io::Result<DB> {
    let opening = format!("open the index in {}", folder.display());
    DB::open_for_read_only(&options.native(), folder, false).map_err(io_error(&opening))
}

/// Reads all rows with a second instance, which shares no cache with the first. No file may be deleted meanwhile.
pub(crate) fn verify(folder: &Path) -> io::Result<()> {
    let options = Options {
        open_files: 32,
        ..Options::default()
    };
    let db = open_read_only(folder, &options)?;
    let mut uncached = ReadOptions::default();
    uncached.fill_cache(false);
    let mut iterator = db.raw_iterator_opt(uncached);
    iterator.seek_to_first();
    while iterator.valid() {
        iterator.next();
    }
    iterator.status().map_err(io_error("verify the index"))
}
