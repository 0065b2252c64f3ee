//! `holdfast config check`: everything that `serve` validates, without a lock or a write.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use net::{
    encryption::Encryption,
    rt::{self, TcpListener},
};
use node::{
    cluster::{
        ClusterMembership, IdentityError, MembershipSettings,
        protection::{self, ProtectionError},
        quarantine,
    },
    config::{AccessMode, Config, LogOutput},
};
use rustix::{
    fs::{Access, access},
    io::Errno,
};
use storage::{disk::Disk, local::LocalDisk};
use tracing::Level;

use crate::{
    Failure,
    log::{self, Notice},
    no_runtime, print, privacy,
    resources::Resources,
    settings::{self, ConfigArgs},
};

/// Arguments of `holdfast config check`.
#[derive(Args)]
pub(crate) struct CheckArgs {
    /// Configuration file. Default: ./holdfast.toml, if it exists.
    #[arg(conflicts_with = "config")]
    file: Option<PathBuf>,
    #[command(flatten)]
    settings: ConfigArgs,
}

pub(crate) fn check(args: CheckArgs) -> Result<(), Failure> {
    check_default_file(args.file.as_deref())?;
    let checked = args.settings.or_file(args.file).read();
    // `log.format` is for the node's log, not for this command.
    log::set_format(LogOutput::Text);
    let checked = checked?;
    let warn = |warning: &dyn std::fmt::Display| Notice::new(Level::WARN, settings::WARNING, warning).print();
    checked.warnings.iter().for_each(|warning| warn(warning));
    let config = checked.config;
    let checking = async {
        let resources = Resources::load(&config).await?;
        let mut warnings = Vec::from_iter(config.open_warning());
        warnings.extend(resources.warnings());
        warnings.extend(settings::secret_warnings(&config));
        warnings.extend(check_data_directory(&config, resources.encryption).await?);
        warnings.extend(privacy::warning(config.server.data_dir.as_ref()));
        warnings.extend(foreign_addresses(&config).await);
        Ok(warnings)
    };
    let warnings = rt::block_on(checking).map_err(no_runtime(Failure::failed))??;
    warnings.iter().for_each(|warning| warn(warning));
    print(config.to_toml().trim_end())
}

/// A node of 0.6.0 without `--config` checks `/dev/null` before a rolling restart. Its next start would read a file that
/// it has ignored so far, and that may name another data directory.
fn check_default_file(checked: Option<&Path>) -> Result<(), Failure> {
    match settings::default_file().filter(|_| checked == Some(Path::new("/dev/null"))) {
        None => Ok(()),
        Some(file) => Err(Failure::refused(format!(
            "`serve` now reads {} in its working directory: move the file away, or restart the node with it by hand",
            file.display()
        ))),
    }
}

/// Compares the configuration with the identity in its data directory, if that exists. A lack of permission is only a warning, because
/// the node may run as another user.
async fn check_data_directory(
    config: &Config,
    encryption: Option<Arc<dyn Encryption>>,
) -> Result<Option<String>, Failure> {
    let path = &config.server.data_dir;
    let unchecked =
        |error: &dyn std::fmt::Display| Ok(Some(format!("server.data_dir: {path} was not checked: {error}")));
    // The trailing dot makes a regular file fail.
    match access(format!("{path}/."), Access::READ_OK) {
        Ok(()) => {}
        Err(Errno::NOENT) => return Ok(None),
        Err(Errno::NOTDIR) => return Err(Failure::refused(format!("server.data_dir: {path} is not a directory"))),
        Err(error) => return unchecked(&io::Error::from(error)),
    }
    let disk: Arc<dyn Disk> = Arc::new(LocalDisk::open_read_only(path).map_err(Failure::refused)?);
    let refused = |error: &dyn std::fmt::Display| Err(Failure::refused(format!("server.data_dir: {path}: {error}")));
    match protection::is_protected(disk.clone()).await {
        Ok(true) if config.access.mode() == AccessMode::Local => return refused(&ProtectionError::RulesMissing),
        Ok(_) => {}
        Err(error) => return unchecked(&error),
    }
    // The next start replaces the identity.
    if quarantine::is_ordered(&*disk).await.unwrap_or(false) {
        return Ok(None);
    }
    match ClusterMembership::open(disk, MembershipSettings::of(config)).await {
        Ok(membership) => check_peers(&membership, encryption).await.map(|()| None),
        Err(IdentityError::Io(error)) if error.kind() == io::ErrorKind::PermissionDenied => unchecked(&error),
        Err(error) => refused(&error),
    }
}

/// Keeps a rolling restart that adds a secret from cutting its first node off.
async fn check_peers(membership: &ClusterMembership, encryption: Option<Arc<dyn Encryption>>) -> Result<(), Failure> {
    let Some(encryption) = encryption else { return Ok(()) };
    match membership.members_lost_by(encryption).await.first() {
        None => Ok(()),
        Some(address) => Err(Failure::refused(format!(
            "cluster.plain: the member at {address} does not authenticate its peers yet, so this node could not connect to \
             it after a restart: set cluster.plain = \"accept\" until every node has the secret, or stop all nodes first"
        ))),
    }
}

/// The listen addresses, each with its setting.
pub(crate) fn listen_addresses(config: &Config) -> Vec<(&'static str, SocketAddr)> {
    let keys = ["server.listen", "server.second_listen"].into_iter();
    keys.filter_map(|key| Some((key, config.text(key)?.parse().ok()?)))
        .collect()
}

/// Warnings about listen addresses that this machine does not have. The file may be meant for another one.
async fn foreign_addresses(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, mut address) in listen_addresses(config) {
        address.set_port(0);
        if let Err(error) = TcpListener::bind(&address.to_string()).await {
            warnings.push(format!(
                "{key}: this machine cannot listen on {}: {error}",
                address.ip()
            ));
        }
    }
    warnings
}
