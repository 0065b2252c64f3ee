//! The index and the objects of a data directory that may be damaged, for `recover` and `salvage`.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use net::clock::Clock;
use node::{
    backup::restore::Scratch,
    config::{ColdBackend, Config},
    ids::GroupId,
    keys::Key,
    recovery::OtherFiles,
    replication::{IndexRemains, LOCAL_COLD, applied_index},
};
use storage::{
    cold::ColdStore,
    index::Index,
    local::{LocalColdStore, link_folder},
    memory::{MemoryColdStore, MemoryIndex},
};
use storage_rocks::{Options, RocksIndex, Tables, link_intact_tables};
use tempfile::TempDir;
use tracing::Level;

use crate::{log::Notice, scratch::open_scratch};

/// The files of a data directory that belong to RocksDB or to the local object store.
pub(crate) struct Remains {
    config: Config,
    directory: PathBuf,
    /// The folders with links to the intact tables, or with a replay of the backup. They are deleted with this value.
    scratch: Mutex<Vec<TempDir>>,
}

impl Remains {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            config: config.clone(),
            directory: PathBuf::from(&config.server.data_dir),
            scratch: Mutex::default(),
        }
    }

    /// The local object store, if there is one.
    pub(crate) fn local_store(&self) -> Option<Arc<dyn ColdStore>> {
        let existing = LocalColdStore::open_existing(self.directory.join(LOCAL_COLD));
        // A lost folder costs the streams that have cold data, and no others.
        let empty = || Arc::new(MemoryColdStore::new()) as Arc<dyn ColdStore>;
        let is_expected = self.config.cold.backend == ColdBackend::Local;
        existing
            .map(holdfast_hot_path::cold_store)
            .or_else(|| is_expected.then(empty))
    }

    /// A new folder, which lasts as long as this value.
    fn temporary_folder(&self) -> io::Result<PathBuf> {
        let folder = TempDir::with_prefix("holdfast-salvage-")
            .map_err(|error| io::Error::other(format!("{error}; set TMPDIR to a writable directory")))?;
        let path = folder.path().to_owned();
        (self.scratch.lock().unwrap_or_else(PoisonError::into_inner)).push(folder);
        Ok(path)
    }

    fn open_tables(&self, folder: &Path) -> io::Result<(Arc<dyn Index>, Tables)> {
        let scratch = self.temporary_folder()?;
        // The original may be readable nevertheless.
        let tables = link_intact_tables(folder, &scratch).unwrap_or_else(|error| {
            Notice::new(Level::WARN, "warning", error).print();
            Tables { intact: 0, corrupt: 1 }
        });
        let index: Arc<dyn Index> = match tables.intact {
            0 => Arc::new(MemoryIndex::new()),
            _ => Arc::new(RocksIndex::open_read_only(&scratch, &Options::default())?),
        };
        Ok((index, tables))
    }
}

impl OtherFiles for Remains {
    fn index_remains(&self) -> io::Result<Option<IndexRemains>> {
        let folder = self.directory.join("index");
        let (intact_files, tables) = self.open_tables(&folder)?;
        let mut lost_table = None;
        let original = match RocksIndex::open_read_only(&folder, &Options::default()) {
            // A truncated manifest is valid, but omits the newest tables.
            Ok(index) if tables.corrupt == 0 && is_behind(&index, &*intact_files)? => intact_files.clone(),
            Ok(index) => Arc::new(index),
            Err(error) if tables.corrupt > 0 || error.to_string().contains(".sst") => {
                lost_table = Some(error.to_string());
                intact_files.clone()
            }
            Err(error) => {
                Notice::new(Level::WARN, "warning", format!("{error}; reading its tables directly")).print();
                intact_files.clone()
            }
        };
        Ok(Some(IndexRemains {
            original,
            intact_files,
            lost_table,
        }))
    }

    fn keep_objects(&self, folder: &str) -> io::Result<()> {
        let objects = self.directory.join(LOCAL_COLD);
        if !LocalColdStore::exists(&objects) {
            return Ok(());
        }
        link_folder(&objects, &self.directory.join(folder).join(LOCAL_COLD))
    }

    fn scratch(&self, _: Arc<dyn Clock>) -> io::Result<Scratch> {
        open_scratch(&self.config, &self.temporary_folder()?).map_err(|failure| io::Error::other(failure.message))
    }
}

/// The index of a data directory, for reading. If it is corrupt, all reads fail. Without one, the groups whose logs
/// were never purged are still complete.
pub(crate) fn read_index(directory: &Path) -> io::Result<Arc<dyn Index>> {
    Ok(
        match RocksIndex::read_even_if_corrupt(&directory.join("index"), &Options::default())? {
            Some(index) => Arc::new(index),
            None => Arc::new(MemoryIndex::new()),
        },
    )
}

/// Whether an index has applied less of some group than another, which is intact.
fn is_behind(index: &dyn Index, other: &dyn Index) -> io::Result<bool> {
    let group = GroupId(0);
    let (from, to) = (Key::Applied { group }.encode(), Key::Generation { group }.encode());
    let applied = |key: &[u8]| applied_index(&index.get(key).ok().flatten()?).ok();
    let positions = other.scan(&from, &to, usize::MAX)?;
    Ok(positions
        .iter()
        .any(|(key, row)| applied(key) < applied_index(row).ok()))
}
