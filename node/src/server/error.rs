//! Why a node does not start, or stops by itself.

use std::{io, sync::Arc};

use node_controlplane::recovery::RecoveryError;
use node_dataplane::service::store_check::CustodyError;
use node_membership::cluster::protection::ProtectionError;
use node_membership::cluster::{BootstrapError, Excluded, IdentityError, quarantine::Denied};
use node_policy::config::ConfigProblem;
use node_raftstore::replication;

/// Why a node does not start. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("the configuration is invalid: {}", list(.0))]
    Config(Vec<ConfigProblem>),
    /// The data directory is not this node's.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A forced recovery has not written all groups.
    #[error("{}", RecoveryError::Interrupted)]
    RecoveryInterrupted,
    /// The data is protected, and there is no access control.
    #[error(transparent)]
    Protection(#[from] ProtectionError),
    /// The data cannot be used.
    #[error(transparent)]
    Data(#[from] replication::StartError),
    /// The data is marked for quarantine, which the next start carries out.
    #[error("the index is corrupt; restart the node to rebuild it from its peers")]
    Quarantined,
    /// The index is marked as corrupt, and the next start rebuilds it.
    #[error("{0}; restart the node to rebuild the index")]
    IndexCorrupt(replication::StartError),
    /// The index was replaced, and the next start opens the new one.
    #[error("the corrupt index was rebuilt; restart the node")]
    IndexRebuilt,
    /// The node cannot run with its index, and has failed to rebuild it.
    #[error(
        "{cause}; it cannot be rebuilt: {reason}. Nor can the whole node be rebuilt: {denied}. Keep the data directory, \
         and run `holdfast recover`"
    )]
    IndexUnusable {
        /// What is wrong with the index.
        cause: Box<replication::StartError>,
        /// Why it was not rebuilt.
        reason: Box<replication::RebuildError>,
        /// Why the directory was not quarantined.
        denied: Denied,
    },
    /// A copy of the directory may be using the S3 bucket.
    #[error(transparent)]
    Custody(#[from] CustodyError),
    /// The directory was copied, and its S3 bucket is not that of the original.
    #[error(
        "this node refers to objects, but its S3 bucket has none of this cluster; correct `s3.bucket`, `s3.prefix` or `s3.endpoint`"
    )]
    NotInBucket,
    /// The directory was copied, and the next start renews its incarnations.
    #[error("the data directory was copied; restart the node")]
    Relocated,
    /// The address is not available.
    #[error("cannot listen on {address}: {error}. Stop the process that uses this address, or change `server.listen`")]
    Listen {
        /// The address.
        address: String,
        /// The error of the operating system.
        error: io::Error,
    },
}

impl StartError {
    pub(super) fn listen((address, error): (String, io::Error)) -> Self {
        Self::Listen { address, error }
    }

    /// Whether the data is damaged, so that only other nodes have all of it. See [`quarantine`](node_membership::cluster::quarantine).
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::IndexUnusable { .. } | Self::Data(replication::StartError::JournalLost) => true,
            Self::Data(error) => error.is_damage(),
            Self::Identity(error) => error.is_damage(),
            _ => false,
        }
    }

    /// Why the node must be started again, if this start was a step in the repair of its data.
    #[must_use]
    pub fn restart_reason(&self) -> Option<RestartReason> {
        match self {
            Self::Relocated => Some(RestartReason::Relocation),
            Self::Quarantined => Some(RestartReason::Quarantine),
            Self::IndexCorrupt(_) | Self::IndexRebuilt => Some(RestartReason::RebuildIndex),
            _ => None,
        }
    }
}

fn list(problems: &[ConfigProblem]) -> String {
    problems
        .iter()
        .map(ConfigProblem::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Why a node stops by itself.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Ending {
    /// It cannot continue.
    #[error(transparent)]
    Failed(#[from] FatalError),
    /// It must be started again, with the same settings and data directory.
    #[error(transparent)]
    StartAgain(#[from] RestartReason),
}

impl Ending {
    /// Whether the node exits because its cluster has continued without its data directory.
    #[must_use]
    pub fn has_left_cluster(&self) -> bool {
        matches!(
            self,
            Self::Failed(FatalError::Excluded(
                Excluded::Removed { .. } | Excluded::Superseded { .. }
            ))
        )
    }
}

impl From<StartError> for Ending {
    fn from(error: StartError) -> Self {
        match error.restart_reason() {
            Some(reason) => reason.into(),
            None => Self::Failed(FatalError::Start(Arc::new(error))),
        }
    }
}

/// Why a node cannot continue.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FatalError {
    /// It did not start.
    #[error("failed to start: {0}")]
    Start(Arc<StartError>),
    /// It cannot bootstrap or join its cluster.
    #[error(transparent)]
    Bootstrap(Arc<BootstrapError>),
    /// Its data directory can never be a member again.
    #[error(transparent)]
    Excluded(Excluded),
    /// Its journal or one of its groups has failed.
    #[error("{0}")]
    Replication(String),
    /// A restored or recovered cluster, or a copy of its directory, has its S3 bucket.
    #[error("{0}")]
    TakenOver(String),
}

impl From<BootstrapError> for FatalError {
    fn from(error: BootstrapError) -> Self {
        match error {
            BootstrapError::Rejected(excluded) => Self::Excluded(excluded),
            error => Self::Bootstrap(Arc::new(error)),
        }
    }
}

/// Why a node must be started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RestartReason {
    /// It has joined a cluster, and has a new member id.
    #[error("this node was added to the cluster; restarting as a member")]
    Joined,
    /// It is its turn in a rolling restart.
    #[error("restarting as part of a rolling restart")]
    RollingRestart,
    /// Its data is to be quarantined: see [`request_quarantine`](super::request_quarantine).
    #[error("restarting to quarantine corrupt data")]
    Quarantine,
    /// Its index is to be rebuilt, or has been.
    #[error("restarting to replace the corrupt index")]
    RebuildIndex,
    /// Its directory was copied.
    #[error("restarting to renew the incarnations of a copied data directory")]
    Relocation,
}
