//! `holdfast recover`: repairs a node that cannot start, or forces a recovery after the permanent loss of a quorum.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use net::{clock::SystemClock, rng::RngSource, rt};
use node::{
    cluster::{IDENTITY, quarantine::FOLDER},
    config::{ColdBackend, Config},
    ids::{GroupId, NodeId},
    recovery::{self, Directory, RecoveryError, Report, Request, Site},
};
use storage::{index::Index, local::LocalDisk};

use crate::{
    Failure,
    backup::read_quietly,
    cli::ConfirmArgs,
    damaged_directory::{Remains, read_index},
    no_runtime,
    ownership::Handover,
    print, print_json,
    restore_progress::ProgressReport,
    s3,
    scratch::exists,
    serve::{CLOSE_TIMEOUT, open_even_if_corrupt},
    settings::{ConfigArgs, start_log},
    tls,
};

#[derive(Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// The data directory of another surviving member, whose node is stopped. Each group is recovered from its most recent copy.
    /// Can be repeated.
    #[arg(long, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// Nodes whose data is permanently lost, separated by commas. The command fences only these, and those of --from.
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost: Vec<u64>,
    /// Groups that may be lost, separated by commas. They start empty if no copy of them is found.
    #[arg(long, value_name = "GROUPS", value_delimiter = ',')]
    accept_loss: Vec<u32>,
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
    check_distinct(Path::new(&config.server.data_dir), &args.from)?;
    let directories = args
        .from
        .iter()
        .map(PathBuf::as_path)
        .chain([Path::new(&config.server.data_dir)]);
    let used = directories.filter(|directory| exists(&directory.join("journal")));
    let _handovers: Vec<_> = used.map(Handover::of).collect();
    let others = args.from.iter().map(|path| open_other(path));
    let is_interactive = crate::standard_streams().is_interactive;
    let request = Request {
        dry_run: args.confirm.dry_run,
        accepts_damage: args.confirm.yes || !args.accept_loss.is_empty() || is_interactive,
        lost_nodes: args.lost.into_iter().map(NodeId).collect(),
        others: others.collect::<Result<_, _>>()?,
        accepted_losses: args.accept_loss.into_iter().map(GroupId).collect(),
    };
    // The recovery rejects every loss that the request does not name, so a script has no question left to answer.
    let yes = args.confirm.yes || !is_interactive;
    let confirm = ConfirmArgs { yes, ..args.confirm };
    let prepared = rt::block_on_and_shut_down(prepare(config, request, confirm), CLOSE_TIMEOUT);
    let report = prepared.map_err(no_runtime(Failure::failed))??;
    if args.json {
        return print_json(&report);
    }
    print(format_args!("{report}\n"))?;
    if args.confirm.dry_run {
        return print("Dry run: nothing was changed.");
    }
    if report.action.keeps_member() {
        return print(format_args!(
            "Start node {} with the same settings (`holdfast serve`). If it has peers, and their quorum is permanently lost, \
             run this command again with --lost instead.",
            report.node
        ));
    }
    if report.fenced.is_empty() {
        return print(format_args!(
            "Start node {} with the same settings (`holdfast serve`) to complete the recovery.",
            report.node
        ));
    }
    print(format_args!(
        "Start node {} with the same settings (`holdfast serve`) to complete the recovery. It then runs as a single-node cluster; to add \
         nodes, start them with empty data directories. Keep the old directories until you have verified that no data is missing, and never \
         start a node with them.",
        report.node
    ))
}

/// Fails if a directory is given twice, which would otherwise seem to be locked by another process.
#[expect(clippy::disallowed_methods, reason = "asked before there is a disk")]
fn check_distinct(own: &Path, others: &[PathBuf]) -> Result<(), Failure> {
    let mut seen = Vec::from_iter(own.canonicalize().ok());
    for path in others {
        let Ok(canonical) = path.canonicalize() else { continue };
        if seen.contains(&canonical) {
            return Err(Failure::refused(format!(
                "invalid value for --from: {} is given twice, or is this node's `server.data_dir`",
                path.display()
            )));
        }
        seen.push(canonical);
    }
    Ok(())
}

/// Locks the directory of another member.
fn open_other(path: &Path) -> Result<Directory, Failure> {
    let name = path.display().to_string();
    // Opening it would create it, and its lock file.
    if !exists(&path.join("journal")) {
        return Err(Failure::refused(format!(
            "invalid value for --from: {name} is not a data directory"
        )));
    }
    Ok(Directory {
        name,
        disk: Arc::new(LocalDisk::open(path).map_err(Failure::refused)?),
        index: read_index(path).map_err(Failure::refused)?,
    })
}

async fn prepare(config: &Config, request: Request, confirm: ConfirmArgs) -> Result<Report, Failure> {
    let directory = Path::new(&config.server.data_dir);
    // Opening it would create it, and its lock file.
    if !["journal", "index", IDENTITY, FOLDER]
        .iter()
        .any(|part| exists(&directory.join(part)))
    {
        return Err(Failure::refused(RecoveryError::NoData));
    }
    // It locks the directory, so the node must be stopped.
    let disk = Arc::new(LocalDisk::open(directory).map_err(Failure::refused)?);
    let remains = Remains::of(config);
    let cold = match config.cold.backend {
        ColdBackend::S3 if request.dry_run => Some(s3::open_read_only(&config.s3).await?),
        ColdBackend::S3 => Some(s3::open(&config.s3).await?),
        ColdBackend::None | ColdBackend::Local => remains.local_store(),
    };
    let (own_config, index_folder) = (config.clone(), directory.join("index"));
    let site = Site {
        disk,
        index: read_index(directory).map_err(Failure::refused)?,
        open_index: Box::new(move || Ok(Arc::new(open_even_if_corrupt(&own_config, &index_folder)?) as Arc<dyn Index>)),
        other_files: Box::new(remains),
        cold,
        encryption: tls::open(config, &mut Vec::new())?,
        rng: RngSource::from_os(),
        clock: Arc::new(SystemClock),
    };
    let prepared = Box::pin(recovery::prepare(
        config,
        site,
        request,
        &mut ProgressReport::asking(confirm),
    ))
    .await;
    prepared.map_err(Failure::refused)
}
