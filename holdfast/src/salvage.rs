//! `holdfast salvage`: exports the intact streams of a data directory without writing to it.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use net::rt;
use node::{
    backup::restore::Progress,
    config::ColdBackend,
    recovery::{Examined, RecoveryError},
};
use storage::{
    local::{LocalDisk, LocalDiskError},
    memory::MemoryIndex,
};
use tracing::Level;

use crate::{
    Failure,
    backup::read_quietly,
    cli,
    damaged_directory::Remains,
    log::Notice,
    no_runtime,
    restore_progress::ProgressReport,
    s3,
    scratch::exists,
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
    let (config, directory) = (&checked.config, Path::new(&checked.config.server.data_dir));
    let _lock = lock(directory)?;
    let remains = Remains::of(config);
    let saving = async {
        let examined = Examined {
            config,
            disk: Arc::new(LocalDisk::open_read_only(directory).map_err(Failure::refused)?),
            // Unused: a salvage reads the index through `damaged_directory`.
            index: Arc::new(MemoryIndex::new()),
            other_files: &remains,
            cold: match config.cold.backend {
                ColdBackend::S3 => Some(s3::open_read_only(&config.s3).await?),
                ColdBackend::None | ColdBackend::Local => remains.local_store(),
            },
        };
        // With `--json`, scripts expect only JSON on standard error.
        let progress: &mut dyn Progress = if args.json {
            &mut ()
        } else {
            &mut ProgressReport::default()
        };
        let salvaged = Box::pin(examined.salvage(progress)).await;
        let (salvaged, damage) = salvaged.map_err(|error| match error {
            RecoveryError::Data(_) => Failure::failed(error),
            _ => Failure::refused(error),
        })?;
        for damage in damage {
            Notice::new(Level::WARN, "warning", damage).print();
        }
        let mut io = crate::standard_streams();
        let rules = crate::access::readable_rules(&config.access);
        let saving = cli::save_salvaged(
            (salvaged, examined.disk.clone()),
            rules,
            &args.file,
            args.json,
            progress,
            &mut io,
        );
        Box::pin(saving).await.map_err(Failure::failed)
    };
    rt::block_on_and_shut_down(saving, CLOSE_TIMEOUT).map_err(no_runtime(Failure::failed))?
}

/// Keeps the node from running, because it would change the files while they are read. `None`: the directory cannot be
/// locked, as on a read-only mount.
fn lock(directory: &Path) -> Result<Option<LocalDisk>, Failure> {
    if !["journal", "index"].iter().any(|part| exists(&directory.join(part))) {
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
