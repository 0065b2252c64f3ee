//! `holdfast recover`: forced recovery after the permanent loss of a quorum.

use std::{path::Path, sync::Arc};

use clap::Args;
use net::{
    clock::{Clock as _, SystemClock},
    rng::RngSource,
    rt,
};
use node::{
    config::{ColdBackend, Config},
    recovery::{self, RecoveryError, Report, Site},
};
use storage::local::LocalDisk;

use crate::{
    Failure,
    backup::{ProgressReport, exists, read_quietly},
    no_runtime, print, print_json, s3,
    serve::CLOSE_TIMEOUT,
    settings::{ConfigArgs, start_log},
    tls,
};

#[derive(Args)]
pub(crate) struct RecoverArgs {
    /// Report what would be kept and what may be lost, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: ConfigArgs,
}

pub(crate) fn recover(args: RecoverArgs) -> Result<(), Failure> {
    let checked = read_quietly(args.settings)?;
    start_log(&checked)?;
    let config = &checked.config;
    let prepared = rt::block_on_and_shut_down(prepare(config, args.dry_run), CLOSE_TIMEOUT);
    let report = prepared.map_err(no_runtime(Failure::failed))??;
    if args.json {
        return print_json(&report);
    }
    print(format_args!("{report}\n"))?;
    if args.dry_run {
        return print("Dry run: nothing was changed.");
    }
    print(format_args!(
        "Start node {} with the same settings (`holdfast serve`) to complete the recovery. It then runs as a single-node cluster; to add \
         nodes, start them with empty data directories. Keep the old directories until you have verified that no data is missing, and never \
         start a node with them.",
        report.node
    ))
}

async fn prepare(config: &Config, dry_run: bool) -> Result<Report, Failure> {
    let directory = Path::new(&config.server.data_dir);
    // Opening it would create it.
    if !exists(directory) {
        return Err(Failure::refused(RecoveryError::NoData));
    }
    // It locks the directory, so the node must be stopped.
    let disk = Arc::new(LocalDisk::open(directory).map_err(Failure::refused)?);
    let cold = match config.cold.backend {
        ColdBackend::S3 if dry_run => Some(s3::open_read_only(&config.s3).await?),
        ColdBackend::S3 => Some(s3::open(&config.s3).await?),
        ColdBackend::None | ColdBackend::Local => None,
    };
    let site = Site {
        disk,
        cold,
        encryption: tls::open(config, &mut Vec::new())?,
        rng: RngSource::from_os(),
        now_ms: SystemClock.now_ms(),
    };
    let prepared = recovery::prepare(config, site, dry_run, &mut ProgressReport::default()).await;
    prepared.map_err(Failure::refused)
}
