//! Replacement of an index by one that is built beside it.
//!
//! | directory | holds |
//! |---|---|
//! | `index.new` | a replacement that is being built; deleted if that fails, or after a crash by the next attempt |
//! | `index.ready` | a complete one, between the renames that put it in place |
//!
//! The former index is in place until the complete one has its name, so a crash leaves one of them.

use std::{fs, io, path::Path, path::PathBuf};

use storage::local::move_folder;

/// The directory for a replacement of the index in `folder`, without what an earlier attempt has left.
pub(crate) fn begin(folder: &Path) -> io::Result<PathBuf> {
    let new = folder.with_extension("new");
    remove(&new)?;
    remove(&folder.with_extension("ready"))?;
    Ok(new)
}

/// Puts the closed index in `new` in place, and moves the former one to `keep_in`, which is relative to their parent.
pub(crate) fn complete(new: &Path, keep_in: &str) -> io::Result<()> {
    let folder = new.with_extension("");
    let kept = folder.with_file_name(keep_in);
    move_folder(new, &folder.with_extension("ready"))?;
    remove(&kept)?;
    move_folder(&folder, &kept)?;
    resume(&folder)
}

/// Completes a replacement that was interrupted after the former index had been moved.
#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub(crate) fn resume(folder: &Path) -> io::Result<()> {
    let ready = folder.with_extension("ready");
    if ready.try_exists()? && !folder.try_exists()? {
        move_folder(&ready, folder)?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub(crate) fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
