//! `holdfast salvage`: saves the intact streams of a data directory whose index is corrupt.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use net::rt;
use node::{
    cluster::{ClusterMembership, MembershipSettings},
    config::{ColdBackend, Config},
    ids::GroupId,
    keys::Key,
    objects::{self, Store},
    replication::{CorruptDirectory, LOCAL_COLD, Salvaged, applied_index},
};
use storage::{
    cold::ColdStore,
    index::Index,
    local::{LocalColdStore, LocalDisk, LocalDiskError},
    memory::MemoryIndex,
};
use storage_rocks::{RocksIndex, Tables, link_intact_tables};
use tempfile::TempDir;
use tracing::Level;

use crate::{
    Failure,
    backup::{exists, read_quietly},
    cli,
    log::Notice,
    no_runtime, s3,
    serve::CLOSE_TIMEOUT,
    settings::{ConfigArgs, start_log},
};

#[derive(Args)]
pub(crate) struct SalvageArgs {
    /// Archive to write, or - for standard output. It is compressed if its name ends in .gz or .zst.
    file: PathBuf,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: ConfigArgs,
}

pub(crate) fn salvage(args: SalvageArgs) -> Result<(), Failure> {
    let checked = read_quietly(args.settings)?;
    start_log(&checked)?;
    let _lock = lock(Path::new(&checked.config.server.data_dir))?;
    let scratch = TempDir::with_prefix("holdfast-salvage-")
        .map_err(|error| Failure::refused(format!("{error}; set TMPDIR to a writable directory")))?;
    let saving = async {
        let salvaged = open(&checked.config, scratch.path()).await?;
        let mut io = crate::standard_streams();
        let saved = Box::pin(cli::save_salvaged(salvaged, &args.file, args.json, &mut io)).await;
        saved.map_err(Failure::failed)
    };
    rt::block_on_and_shut_down(saving, CLOSE_TIMEOUT).map_err(no_runtime(Failure::failed))?
}

/// Keeps the node from running, because it would change the files while they are read. `None`: the directory cannot be
/// locked, as on a read-only mount.
fn lock(directory: &Path) -> Result<Option<LocalDisk>, Failure> {
    if !exists(&directory.join("journal")) {
        return Err(Failure::refused(format!(
            "{} is not a data directory; set `server.data_dir`",
            directory.display()
        )));
    }
    match LocalDisk::open(directory) {
        Err(LocalDiskError::InUse(_)) => Err(Failure::refused(format!(
            "{} is in use by another process; stop the node first",
            directory.display()
        ))),
        locked => Ok(locked.ok()),
    }
}

async fn open(config: &Config, scratch: &Path) -> Result<Salvaged, Failure> {
    let directory = Path::new(&config.server.data_dir);
    let disk = Arc::new(LocalDisk::open_read_only(directory).map_err(Failure::refused)?);
    let membership = ClusterMembership::open(disk.clone(), MembershipSettings::of(config)).await;
    let membership = membership.map_err(Failure::refused)?;
    let (status, groups) = (membership.status(), membership.groups());
    let cold: Option<Arc<dyn ColdStore>> = match config.cold.backend {
        ColdBackend::S3 => Some(s3::open_read_only(&config.s3).await?),
        ColdBackend::None | ColdBackend::Local => {
            let local = LocalColdStore::open_existing(directory.join(LOCAL_COLD));
            local.map(holdfast_hot_path::cold_store)
        }
    };
    let cold = cold.map(|cold| Arc::new(Store::new(cold, objects::Options::of(&config.cold))));
    if let (Some(store), Some(cluster)) = (&cold, status.cluster) {
        store.set_cluster(cluster.0);
    }
    let indexes = Indexes::open(&directory.join("index"), scratch, groups).map_err(Failure::failed)?;
    let salvaged = Salvaged::open(CorruptDirectory {
        disk,
        index: indexes.original,
        intact_files: indexes.intact_files,
        cold,
        identity: status.data.0.to_be_bytes(),
        groups,
    });
    let mut salvaged = Box::pin(salvaged).await.map_err(Failure::failed)?;
    salvaged.losses.extend(indexes.loss);
    Ok(salvaged)
}

/// The two views of a corrupt index.
struct Indexes {
    original: Arc<dyn Index>,
    intact_files: Arc<dyn Index>,
    /// Set if `original` lacks a table.
    loss: Option<String>,
}

impl Indexes {
    fn open(folder: &Path, scratch: &Path, groups: u32) -> io::Result<Self> {
        let options = storage_rocks::Options::default();
        // The original may be readable nevertheless.
        let tables = link_intact_tables(folder, scratch).unwrap_or_else(|error| {
            Notice::new(Level::WARN, "warning", error).print();
            Tables { intact: 0, corrupt: 1 }
        });
        let intact_files: Arc<dyn Index> = match tables.intact {
            0 => Arc::new(MemoryIndex::new()),
            _ => Arc::new(RocksIndex::open_read_only(scratch, &options)?),
        };
        let mut loss = None;
        let original = match RocksIndex::open_read_only(folder, &options) {
            // A truncated manifest is valid, but omits the newest tables.
            Ok(index) if tables.corrupt == 0 && is_behind(&index, &*intact_files, groups) => intact_files.clone(),
            Ok(index) => Arc::new(index),
            Err(error) if tables.corrupt > 0 || error.to_string().contains(".sst") => {
                loss = Some(format!(
                    "a table of the index is lost, so any stream may be missing or outdated: {error}"
                ));
                intact_files.clone()
            }
            Err(error) => {
                Notice::new(Level::WARN, "warning", format!("{error}; reading its tables directly")).print();
                intact_files.clone()
            }
        };
        Ok(Self {
            original,
            intact_files,
            loss,
        })
    }
}

/// Whether an index has applied less of some group than another.
fn is_behind(index: &dyn Index, other: &dyn Index, groups: u32) -> bool {
    let applied = |index: &dyn Index, group| {
        let row = index.get(&Key::Applied { group }.encode()).ok().flatten()?;
        applied_index(&row).ok()
    };
    GroupId::all(groups).any(|group| applied(index, group) < applied(other, group))
}
