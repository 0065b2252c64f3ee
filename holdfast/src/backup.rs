//! `holdfast restore` and `holdfast backup verify`: restore a lost cluster from its bucket, and check that it could be.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use net::rt;
use node::backup::restore::{self, Request, Target, Verified, timestamp};
use node::config::{Checked, ColdBackend, Config};
use node::identity::UniqueId;
use storage::local::LocalDisk;
use tracing::Level;

use crate::{
    Failure,
    cli::{AT_HELP, ConfirmArgs, Replay},
    log::Notice,
    print, print_json,
    restore_progress::{ProgressReport, until_signal},
    s3,
    scratch::{ScratchDirectory, open_scratch},
    serve::CLOSE_TIMEOUT,
    settings::{ConfigArgs, start_log},
    units::{counted, past_time_ms},
};

const INTERRUPTED: &str = "interrupted";
const RESTORE_INTERRUPTED: &str = "interrupted; repeat the command to complete the restore";
const SHARED_PREFIX: &str = "the clone is written to the S3 bucket and prefix of its source. If the original cluster \
    uses them too, restoring or verifying its backup will require --cluster, and it will not be restored \
    automatically; to avoid that, give the clone its own `s3.prefix`";

#[derive(Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    source: BackupSource,
    #[arg(long, value_name = "TIME", value_parser = past_time_ms, help = AT_HELP)]
    at: Option<u64>,
    /// Copy the backup to the configured S3 bucket as a new cluster, with new webhook keys and paused subscriptions.
    /// The original is only read, and may be running.
    #[arg(long)]
    clone: bool,
    /// Restore each group to the end of its own backup, instead of all to one time. Finished jobs may then lack their results.
    #[arg(long, conflicts_with = "at")]
    keep_all: bool,
    /// With --at, continue although objects are missing or corrupt.
    #[arg(long)]
    accept_loss: bool,
    /// Directory in which the restore is rehearsed, which must not exist. Default: one in the data directory, or with
    /// --dry-run in the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: ConfigArgs,
}

#[derive(Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    replay: ReplayArgs,
    #[arg(long, value_name = "TIME", value_parser = past_time_ms, help = AT_HELP)]
    at: Option<u64>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// List every stream with the offset up to which it would be restored.
    #[arg(long)]
    streams: bool,
}

/// The cluster to restore, and its bucket.
#[derive(Args)]
struct BackupSource {
    /// Location of the backup, as s3://bucket/prefix. The endpoint and credentials come from the `s3` section of the configuration
    /// or from the environment. Default: the configured S3 bucket.
    #[arg(long, value_name = "S3-URL")]
    from: Option<String>,
    /// Cluster id, required if the S3 bucket contains several clusters.
    #[arg(long, value_name = "NUMBER")]
    cluster: Option<String>,
}

/// Arguments of the commands that replay a backup in a scratch directory.
#[derive(Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    source: BackupSource,
    /// Scratch directory, which must not exist. Default: a new directory in the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    settings: ConfigArgs,
}

impl ReplayArgs {
    /// Runs a command, and removes the scratch directory, also after a signal: it holds stream data.
    pub(crate) fn run<T>(self, command: impl AsyncFnOnce(Replay) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut checked = self.source.config(self.settings)?;
        checked.config.cold.backend = ColdBackend::S3;
        let cluster = self.source.cluster()?;
        start_log(&checked)?;
        let scratch = ScratchDirectory::new(self.scratch)?;
        let running = async {
            let (config, scratch) = (checked.config, scratch.0.clone());
            let cold = s3::open_read_only(&config.s3).await?;
            let replay = Replay {
                config: config.clone(),
                cold,
                cluster,
                scratch: Box::new(move |number: u64| open_scratch(&config, &scratch.join(number.to_string()))),
                progress: Box::new(ProgressReport::default()),
            };
            until_signal(command(replay), INTERRUPTED).await
        };
        rt::block_on_and_shut_down(running, CLOSE_TIMEOUT).map_err(Failure::failed)?
    }
}

impl BackupSource {
    /// The configuration in effect, with this bucket.
    fn config(&self, settings: ConfigArgs) -> Result<Checked, Failure> {
        let mut checked = read_quietly(settings)?;
        let config = &mut checked.config;
        if let Some(from) = &self.from {
            let (bucket, prefix) = parse_s3_url(from)?;
            if let Some(configured) = &config.s3.bucket
                && (configured, config.s3.prefix.as_deref().unwrap_or_default()) != (&bucket, &prefix)
            {
                return Err(Failure::refused(format!(
                    "{from} differs from the configured S3 bucket or prefix. A restored cluster continues to use \
                     the S3 bucket of its backup; set `s3.bucket` and `s3.prefix` accordingly"
                )));
            }
            config.s3.bucket = Some(bucket);
            config.s3.prefix = (!prefix.is_empty()).then_some(prefix);
        } else if config.s3.bucket.is_none() {
            return Err(Failure::refused(
                "no S3 bucket specified; pass `--from s3://bucket/prefix`, or set `s3.bucket`",
            ));
        }
        Ok(checked)
    }

    fn cluster(&self) -> Result<Option<UniqueId>, Failure> {
        let cluster = self.cluster.as_deref().map(str::parse).transpose();
        cluster.map_err(|error: &str| Failure::refused(format!("invalid value for --cluster: {error}")))
    }
}

/// The configuration in effect, for a command that prints a result: the log of a node at level info would hide it.
pub(crate) fn read_quietly(settings: ConfigArgs) -> Result<Checked, Failure> {
    let mut checked = settings.read()?;
    if checked.config.log.filter == Config::default().log.filter {
        checked.config.log.filter = "warn".into();
    }
    Ok(checked)
}

/// Splits an S3 URL into bucket and prefix.
fn parse_s3_url(url: &str) -> Result<(String, String), Failure> {
    let rest = url.strip_prefix("s3://").unwrap_or_default().trim_end_matches('/');
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() {
        return Err(Failure::refused(format!(
            "invalid value for --from: {url}; expected s3://bucket/prefix"
        )));
    }
    Ok((bucket.to_owned(), prefix.to_owned()))
}

/// `holdfast restore`
pub(crate) fn restore(args: RestoreArgs) -> Result<(), Failure> {
    let checked = match args.clone {
        true => read_quietly(args.settings)?,
        false => args.source.config(args.settings)?,
    };
    let config = &checked.config;
    if config.cold.backend != ColdBackend::S3 {
        return Err(Failure::refused(
            "a restored cluster continues to use its S3 bucket; set `cold.backend = \"s3\"` and `s3.bucket` in the \
             configuration",
        ));
    }
    let target = Target {
        cluster: args.source.cluster()?,
        at_ms: args.at,
    };
    let mut original = config.s3.clone();
    if let Some(from) = &args.source.from {
        let (bucket, prefix) = parse_s3_url(from)?;
        (original.bucket, original.prefix) = (Some(bucket), (!prefix.is_empty()).then_some(prefix));
    }
    start_log(&checked)?;
    // Not an error: the source may be a copy that was made for the clone.
    if args.clone && (&original.bucket, &original.prefix) == (&config.s3.bucket, &config.s3.prefix) {
        Notice::new(Level::WARN, "warning", SHARED_PREFIX).print();
    }
    let (data_dir, dry_run) = (Path::new(&config.server.data_dir), args.confirm.dry_run);
    let _handover = (!dry_run).then(|| crate::ownership::Handover::of(data_dir));
    // Its lock also covers the scratch directory within it.
    let disk = (!dry_run).then(|| LocalDisk::open(data_dir).map(Arc::new));
    let disk = disk.transpose().map_err(Failure::refused)?;
    let scratch = match args.scratch {
        // That volume has the space, and may be the only writable one.
        None if !dry_run => ScratchDirectory(data_dir.join("rehearsal")),
        path => ScratchDirectory::new(path)?,
    };
    let running = async {
        let request = Request {
            keeps_all: args.keep_all,
            ..scratch.request(config, target, args.accept_loss)
        };
        let progress = &mut ProgressReport::asking(args.confirm);
        progress.scratch = Some(scratch.0.clone());
        let Some(disk) = disk.clone() else {
            let source = s3::open_read_only(&original).await?;
            let planning = Box::pin(restore::dry_run(config, source, request, args.clone, progress));
            return planning.await.map_err(Failure::refused);
        };
        let cold = s3::open(&config.s3).await?;
        let prepared = if args.clone {
            let source = s3::open_read_only(&original).await?;
            Box::pin(restore::prepare_clone(config, disk, source, cold, request, progress)).await
        } else {
            Box::pin(restore::prepare(config, disk, cold, request, progress)).await
        };
        prepared.map_err(Failure::refused)
    };
    // A signal must not leave the rehearsal's stream data behind, nor files that only root can read.
    let running = until_signal(running, if dry_run { INTERRUPTED } else { RESTORE_INTERRUPTED });
    let found = rt::block_on_and_shut_down(running, CLOSE_TIMEOUT).map_err(Failure::failed)??;
    if args.json {
        return print_json(&found);
    }
    print(format_args!("{found}\n"))?;
    if dry_run {
        return print("Dry run: nothing was changed.");
    }
    let advice = if args.clone {
        "The clone's subscriptions are paused; check their webhook URLs before you resume them. It uses only the \
         objects below its own cluster id."
    } else {
        "Never start the old nodes again, but keep their data directories until you have checked the restored data."
    };
    print(format_args!(
        "Start node {} with the same configuration (`holdfast serve`). It restores the cluster into {}, and logs \
         each fork that has lost inherited data. Then start the other nodes with empty data directories; they \
         replicate from this node. {advice}",
        config.server.node_id, config.server.data_dir
    ))
}

/// `holdfast backup verify`
pub(crate) fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let verified = args.replay.run(async |mut replay| {
        let target = Target {
            cluster: replay.cluster,
            at_ms: args.at,
        };
        let (scratch, progress) = ((replay.scratch)(0)?, &mut *replay.progress);
        let verifying = restore::verify(&replay.config, scratch, replay.cold, target, args.streams, progress);
        verifying.await.map_err(Failure::failed)
    })?;
    if args.json {
        print_json(&verified)?;
    } else {
        print_result(&verified)?;
    }
    if verified.problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::failed(
            "the backup is incomplete: some data cannot be restored",
        ))
    }
}

fn print_result(verified: &Verified) -> Result<(), Failure> {
    print(&verified.found)?;
    for stream in &verified.streams {
        let closed = if stream.closed { " closed" } else { "" };
        let as_of = timestamp(stream.as_of_ms);
        print(format_args!("  {as_of}  {:>12}{closed}  {}", stream.tail, stream.name))?;
    }
    let checked = verified.checked;
    print(format_args!(
        "{}. Checked {} in {} of {}; any errors are listed below. The group backups \
         hold another {} bytes.",
        counted(checked.streams, "stream"),
        counted(checked.bytes, "byte"),
        counted(checked.runs, "range"),
        counted(checked.objects, "object"),
        checked.written_bytes
    ))?;
    for problem in &verified.problems {
        print(format_args!("  {problem}"))?;
    }
    for fork in &verified.forks {
        print(format_args!(
            "  fork {} would start at byte {}: the backup of its source {} is older and lacks the preceding data",
            fork.name, fork.to, fork.source
        ))?;
    }
    if verified.problems.is_empty() {
        print("The backup is complete and can be restored.")?;
    }
    Ok(())
}
