//! An index of those tables of a corrupt one that are intact.

use std::{fs, io, os::unix::fs::symlink, path::Path};

use rocksdb::DB;

use super::{Options, io_error};

/// What [`link_intact_tables`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tables {
    /// How many are part of the new index.
    pub intact: usize,
    /// How many are left out. Rows that they had replaced or deleted reappear.
    pub corrupt: usize,
}

/// Creates an index in the new folder `scratch` from links to the intact tables in `folder`, whatever state its manifest is in. It must
/// only be opened [read-only](super::RocksIndex::open_read_only). Nothing in `folder` changes.
///
/// # Errors
/// Those of the disk.
#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub fn link_intact_tables(folder: &Path, scratch: &Path) -> io::Result<Tables> {
    let all = tables(folder)?;
    fs::create_dir_all(scratch)?;
    for name in &all {
        symlink(folder.join(name).canonicalize()?, scratch.join(name))?;
    }
    if !all.is_empty() {
        // It reads each table, moves those that fail to a subfolder, and writes a manifest for the others.
        DB::repair(&Options::default().native(), scratch).map_err(io_error("list the intact tables of the index"))?;
    }
    let intact = tables(scratch)?.len();
    let corrupt = all.len().saturating_sub(intact);
    Ok(Tables { intact, corrupt })
}

#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
fn tables(folder: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = entries
        .map(|entry| Ok(entry?.file_name()))
        .collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| Path::new(name).extension().is_some_and(|extension| extension == "sst"));
    Ok(names)
}
