//! `holdfast serve`: starts a node with the resources of this machine, and stops it on a signal.

use std::{future, io, path::Path, sync::Arc, time::Duration};

use clap::Args;
use net::{
    clock::SystemClock,
    encryption::Encryption,
    entropy::SystemEntropy,
    rng::RngSource,
    rt::{self, Either},
};
use node::{
    Ending, Node, StartError,
    access::Access,
    config::{ColdBackend, Config},
    replication::LOCAL_COLD,
    server::{Environment, preflight, request_quarantine},
    traces::Traces,
};
use serde_json::json;
use storage::{
    cold::ColdStore,
    disk::Disk,
    local::{LocalColdStore, LocalDisk},
};
use storage_rocks::RocksIndex;
use tempfile::TempDir;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::Level;

use crate::{
    Failure, access, files,
    log::Notice,
    no_runtime, privacy, quarantine,
    reconfigure::Reloader,
    resources::Resources,
    restart::{self, NextStart},
    s3,
    settings::{ConfigArgs, secret_warnings, start_log},
    traces::Exporter,
    webhooks::SystemWebhooks,
};

/// How long the tasks that remain after the shutdown may take to close files. A lookup of a host that is gone takes longer, and isn't waited for.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `holdfast serve`.
#[derive(Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    settings: ConfigArgs,
    /// Store data in a new temporary directory, and delete it on exit. For tests and development; ignores ./holdfast.toml.
    #[arg(long, conflicts_with_all = ["data_dir", "join"])]
    temporary: bool,
}

impl ServeArgs {
    /// For a node that has nothing to do with the working directory.
    pub(crate) fn self_contained(mut self) -> Self {
        self.settings = self.settings.without_default_file();
        self
    }
}

pub(crate) fn serve(
    ServeArgs {
        settings: mut args,
        temporary,
    }: ServeArgs,
) -> Result<(), Failure> {
    // Only this guard deletes anything, and only the directory that it has created.
    let directory = temporary.then(|| TempDir::with_prefix("holdfast-")).transpose();
    let directory = directory
        .map_err(|error| Failure::refused(format!("--temporary: {error}; set TMPDIR to a writable directory")))?;
    if let Some(directory) = &directory {
        let path = directory.path().to_str();
        args = args.with_data_dir(path.ok_or_else(|| Failure::refused("--temporary: TMPDIR is not UTF-8"))?);
        // Tests start it in a project whose file configures the real deployment.
        args = args.without_default_file();
    }
    let checked = args.read()?;
    if temporary {
        check_self_contained(&checked.config)?;
    }
    start_log(&checked)?;
    if let Some(file) = args.file() {
        tracing::info!(file = %file.display(), "read the configuration");
    }
    // Without /proc the node still runs, and a rolling restart fails its check.
    let binary = restart::installed_binary().unwrap_or_else(|_| "/proc/self/exe".into());
    let next_start = NextStart {
        binary: binary.clone(),
        args,
        running: checked.config,
        is_temporary: temporary,
    };
    match rt::block_on_and_shut_down(run(next_start), CLOSE_TIMEOUT).map_err(no_runtime(Failure::refused))?? {
        Ended::Stopped => Ok(()),
        // The next process would silently serve another, empty directory.
        Ended::StartAgain if temporary => Err(Failure::failed("a node with --temporary cannot restart")),
        Ended::StartAgain => Err(restart::start_again(&binary)),
    }
}

/// A temporary node must leave nothing behind: neither a vote that peers rely on, nor objects beside a real backup.
fn check_self_contained(config: &Config) -> Result<(), Failure> {
    let shared = match config.cold.backend {
        _ if config.cluster.is_some() => "a cluster: remove the cluster settings, or run `holdfast demo`",
        ColdBackend::S3 => "an S3 bucket: set cold.backend = \"local\"",
        ColdBackend::None | ColdBackend::Local => return Ok(()),
    };
    Err(Failure::refused(format!("--temporary cannot be used with {shared}")))
}

/// How a node has ended.
enum Ended {
    /// By a signal.
    Stopped,
    /// To be started again at once.
    StartAgain,
}

/// SIGTERM and SIGINT.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal of either kind.
    pub(crate) async fn recv(&mut self) {
        let signal = rt::race(self.terminate.recv(), self.interrupt.recv()).await;
        if signal.into_inner().is_none() {
            // No signal can arrive any more.
            future::pending().await
        }
    }
}

/// How a node treats requests and connections.
struct ConnectionRules {
    access: Arc<Access>,
    encryption: Option<Arc<dyn Encryption>>,
    traces: Option<Arc<dyn Traces>>,
}

async fn run(next_start: NextStart) -> Result<Ended, Failure> {
    let mut config = next_start.running.clone();
    files::raise_limit(&mut config);
    let mut stop = StopSignals::new().map_err(Failure::refused)?;
    let hangup = signal(SignalKind::hangup()).map_err(Failure::refused)?;
    let resources = Resources::load(&config).await?;
    let secret_warnings = secret_warnings(&config);
    for warning in &secret_warnings {
        tracing::warn!(event = "warning", "{warning}");
    }
    access::start(&config.access, &resources.access);
    let exporter = Exporter::start(&config)?;
    let connections = ConnectionRules {
        access: resources.access,
        encryption: resources.encryption,
        traces: exporter.clone().map(|exporter| exporter as Arc<dyn Traces>),
    };
    let node = match rt::race(start(&config, connections), stop.recv()).await {
        Either::Left(started) => match started? {
            Some(node) => node,
            None => return Ok(Ended::StartAgain),
        },
        Either::Right(()) => {
            Notice::new(Level::INFO, "shutdown_started", "stopped during startup").print();
            return Ok(Ended::Stopped);
        }
    };
    #[cfg(target_os = "linux")]
    node.report_process(crate::process::figures);
    let reloader = Reloader::new(next_start.args.clone(), next_start.running.clone(), resources.sources);
    node.check_before_restart(Arc::new(next_start));
    let reporting = node.clone();
    let report = privacy::with_warning(&config, move |warnings| {
        reporting.report_warnings([warnings, secret_warnings.clone()].concat());
    });
    let reloading = reloader.run(hangup, report);
    drop(rt::spawn("reload", reloading));
    announce(&config, &node);
    let drain = config.server.drain;
    match rt::race(node.fatal(), stop.recv()).await {
        Either::Left(Ending::Failed(reason)) => {
            let reason = reason.to_string();
            tracing::error!(reason, "exiting after a fatal error");
            return Err(Failure::failed(reason));
        }
        Either::Left(Ending::StartAgain(reason)) => {
            Notice::new(Level::INFO, "node_restarts", reason).print();
            rt::race(node.shutdown(drain), stop.recv()).await;
            return Ok(Ended::StartAgain);
        }
        Either::Right(()) => {}
    }
    let within = humantime::format_duration(drain);
    let message = format!("shutting down within {within}; send a second signal to exit immediately");
    Notice::new(Level::INFO, "shutdown_started", message).print();
    match rt::race(node.shutdown(drain), stop.recv()).await {
        Either::Left(()) => {
            if let Some(exporter) = exporter {
                // It waits for its own thread, which needs this runtime.
                let _ = rt::blocking(move || exporter.finish()).await;
            }
            Notice::new(Level::INFO, "shutdown_finished", "shutdown complete").print();
            Ok(Ended::Stopped)
        }
        Either::Right(()) => Err(Failure::failed(
            "stopped by a second signal before the shutdown was complete",
        )),
    }
}

/// Why a node has not started.
struct NotStarted {
    failure: Failure,
    /// Whether its data is damaged, and a quarantine is yet to be requested.
    is_damage: bool,
}

impl From<Failure> for NotStarted {
    fn from(failure: Failure) -> Self {
        let is_damage = false;
        Self { failure, is_damage }
    }
}

impl From<StartError> for NotStarted {
    fn from(error: StartError) -> Self {
        // A quarantine has been denied already.
        let is_damage = error.is_damage() && !matches!(error, StartError::IndexUnusable { .. });
        let failure = match error {
            // Like the other recoveries that a start cannot complete.
            StartError::RecoveryInterrupted => Failure::failed(error),
            error => Failure::refused(error),
        };
        Self { failure, is_damage }
    }
}

/// Starts the node. `None`: its data is corrupt or was copied, and the start continues when the binary starts again.
async fn start(config: &Config, connections: ConnectionRules) -> Result<Option<Node>, Failure> {
    let folder = Path::new(&config.server.data_dir);
    // First of all, for it locks the folder.
    let disk: Arc<dyn Disk> = Arc::new(LocalDisk::open(folder).map_err(Failure::refused)?);
    quarantine::set_aside(&disk, folder).await?;
    let (encryption, rng) = (connections.encryption.clone(), RngSource::from_os());
    let starting = async {
        // RocksDB writes when it is opened, so whatever else can fail comes first.
        let checked = preflight(config, disk.clone(), encryption.clone(), &rng).await?;
        let bucket = match config.cold.backend {
            ColdBackend::S3 => Some(s3::NodeBucket::open(&config.s3, &*disk).await?),
            ColdBackend::None | ColdBackend::Local => None,
        };
        let store = bucket.as_ref().map(|bucket| bucket.store.clone());
        let environment = environment(config, disk.clone(), store, connections, rng.clone())?;
        let node = match checked.start(environment).await {
            Err(error) if error.restart_reason().is_some() => return Ok(None),
            started => started?,
        };
        if let Some(bucket) = bucket {
            bucket.record_use(&*disk).await;
        }
        Ok(Some(node))
    };
    match starting.await {
        Ok(started) => Ok(started),
        Err(NotStarted {
            failure,
            is_damage: true,
        }) => {
            quarantine::request(failure, request_quarantine(config, disk, encryption, &rng)).await?;
            Ok(None)
        }
        Err(NotStarted { failure, .. }) => Err(failure),
    }
}

/// The resources of this machine: files and RocksDB in the data directory, the cold store, the clock, and random numbers.
fn environment(
    config: &Config,
    disk: Arc<dyn Disk>,
    bucket: Option<Arc<dyn ColdStore>>,
    connections: ConnectionRules,
    rng: RngSource,
) -> Result<Environment, Failure> {
    let folder = Path::new(&config.server.data_dir);
    let index_folder = folder.join("index");
    let index = RocksIndex::open_even_if_corrupt(&index_folder, &index_options(config));
    let index = index.map_err(|error| index_failure(&index_folder, &error))?;
    let cold = match config.cold.backend {
        // Cold data from an earlier configuration is recalled.
        ColdBackend::None if LocalColdStore::exists(&folder.join(LOCAL_COLD)) => Some(local_cold_store(folder)?),
        ColdBackend::Local => Some(local_cold_store(folder)?),
        ColdBackend::None | ColdBackend::S3 => bucket,
    };
    Ok(Environment {
        disk,
        index: Arc::new(index),
        cold,
        clock: Arc::new(SystemClock),
        rng,
        entropy: Arc::new(SystemEntropy),
        webhooks: Arc::new(SystemWebhooks::new()),
        access: connections.access,
        encryption: connections.encryption,
        traces: connections.traces,
    })
}

fn local_cold_store(folder: &Path) -> Result<Arc<dyn ColdStore>, Failure> {
    let store = LocalColdStore::open(folder.join(LOCAL_COLD)).map_err(Failure::refused)?;
    Ok(holdfast_hot_path::cold_store(store))
}

pub(crate) fn open_index(config: &Config, folder: &Path) -> Result<RocksIndex, Failure> {
    RocksIndex::open_deferred(folder, &index_options(config)).map_err(|error| index_failure(folder, &error))
}

pub(crate) fn open_even_if_corrupt(config: &Config, folder: &Path) -> io::Result<RocksIndex> {
    RocksIndex::open_even_if_corrupt(folder, &index_options(config))
}

fn index_options(config: &Config) -> storage_rocks::Options {
    storage_rocks::Options {
        block_cache_bytes: usize::try_from(config.index.block_cache).unwrap_or(usize::MAX),
        write_buffer_bytes: usize::try_from(config.index.write_buffer).unwrap_or(usize::MAX),
        ..storage_rocks::Options::default()
    }
}

fn index_failure(folder: &Path, error: &io::Error) -> Failure {
    Failure::refused(format!("cannot open the index in {}: {error}", folder.display()))
}

/// Prints the address of the node, and the first commands to try.
fn announce(config: &Config, node: &Node) {
    let address = node.address();
    let reachable = if address.ip().is_unspecified() {
        format!("127.0.0.1:{}", address.port())
    } else {
        address.to_string()
    };
    let cluster = config.cluster.as_ref().map(|cluster| &cluster.name);
    let membership = cluster.map_or("standalone".to_owned(), |name| format!("cluster {name}"));
    let (version, node_id, data_dir) = (
        env!("CARGO_PKG_VERSION"),
        config.server.node_id,
        &config.server.data_dir,
    );
    let notice = Notice {
        fields: json!({
            "version": version, "node": node_id, "cluster": cluster, "address": address, "data_dir": data_dir,
        }),
        ..Notice::new(Level::INFO, "node_started", format!("listening on {address}"))
    };
    let scheme = if config.tls.certificate.is_some() {
        "https"
    } else {
        "http"
    };
    let url = format!("{scheme}://{reachable}");
    let token = if config.access.has_rules() {
        " -H \"Authorization: Bearer $HOLDFAST_TOKEN\""
    } else {
        ""
    };
    notice.print_as(format!(
        "holdfast {version} · node {node_id} · {membership}
  listening on {address}, data directory {data_dir}
  console: {url}/
  try it:
    curl -X PUT  {url}/v1/stream/hello -H 'Content-Type: text/plain'{token}
    curl -X POST {url}/v1/stream/hello -H 'Content-Type: text/plain'{token} -d 'hello world'
    curl         '{url}/v1/stream/hello?offset=-1'{token}",
    ));
}
