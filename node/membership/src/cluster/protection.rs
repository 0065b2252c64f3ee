//! Protection belongs to the data: what was served under access rules is not served without them, unless the operator
//! opens the node with `access.required = false`.
//!
//! A directory records it before its node serves anything, in the file `access.required` and in `starts`. A quarantine
//! keeps only the former, and a node of 0.6.0 has written only the latter. A directory inherits it from whatever
//! fills it: a backup, another directory, or a member of its cluster.

use std::{io, sync::Arc, sync::atomic::Ordering};

use net::rt;
use node_policy::config::{ACCESS_REQUIRED, AccessMode, HOW_TO_OPEN};
use storage::disk::Disk;

use super::{ClusterMembership, marker_file, shared_settings::SharedSettings, starts};

const MARKER: &str = "access.required";

/// Why a node may not serve its data.
#[derive(Debug, thiserror::Error)]
pub enum ProtectionError {
    /// The data is protected, and the node is local.
    #[error(
        "this data requires access control, but none is configured; set `access.rules`, `access.jwt_keys` or \
         `access.jwt_secret` as before. To let every client read and write all streams, set {HOW_TO_OPEN}"
    )]
    RulesMissing,
    /// The record cannot be used.
    #[error("failed to read or write the file `{MARKER}` in the data directory: {0}")]
    Marker(#[from] io::Error),
}

/// Whether the directory of a stopped node records that its data is protected.
///
/// # Errors
/// If the disk fails.
pub async fn is_protected(disk: Arc<dyn Disk>) -> io::Result<bool> {
    let reading = rt::offload(async move {
        // If it is corrupt, the marker decides alone.
        let starts = starts::FILE.read::<starts::Starts>(&*disk).await?.and_then(Result::ok);
        Ok(starts.is_some_and(|starts| starts.had_access_rules) || marker_file::exists(&*disk, MARKER).await?)
    });
    reading.await.map_err(io::Error::other)?
}

/// Records durably that the data of a directory is protected.
///
/// # Errors
/// If the disk fails.
pub async fn protect(disk: Arc<dyn Disk>) -> io::Result<()> {
    set_marker(disk, true).await
}

async fn set_marker(disk: Arc<dyn Disk>, is_set: bool) -> io::Result<()> {
    let writing = rt::offload(async move { marker_file::set(&*disk, MARKER, is_set).await });
    writing.await.map_err(io::Error::other)?
}

impl ClusterMembership {
    /// Checks that this start may serve the directory. Writes nothing: [`ClusterMembership::persist`] and
    /// [`ClusterMembership::record_access`] store the mode of the start.
    ///
    /// # Errors
    /// If the node is local and the directory is protected, or the disk fails.
    pub async fn check_access(&self) -> Result<(), ProtectionError> {
        let mut starts = self.0.starts.lock().await;
        match self.0.settings.access {
            AccessMode::Protected => (starts.had_access_rules, starts.is_opened) = (true, false),
            AccessMode::Open => (starts.had_access_rules, starts.is_opened) = (false, true),
            AccessMode::Local if is_protected(self.0.disk.clone()).await? => return Err(ProtectionError::RulesMissing),
            AccessMode::Local => {}
        }
        Ok(())
    }

    /// Stores the mode of this start. It must precede the first client.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_access(&self) -> Result<(), ProtectionError> {
        match self.0.settings.access {
            AccessMode::Protected => Ok(protect(self.0.disk.clone()).await?),
            AccessMode::Open => Ok(set_marker(self.0.disk.clone(), false).await?),
            AccessMode::Local => Ok(()),
        }
    }

    /// Whether this node may serve groups whose replicated state says that they were protected. That record is
    /// permanent, so an operator's decision to open the directory outlasts the setting.
    pub async fn may_serve_protected_state(&self) -> bool {
        self.0.settings.access != AccessMode::Local || self.0.starts.lock().await.is_opened
    }

    /// Prepares this directory for the data of a protected backup.
    ///
    /// # Errors
    /// If its node is local, or the disk fails.
    pub async fn inherit_protection(&self) -> Result<(), ProtectionError> {
        match self.0.settings.access {
            AccessMode::Local => Err(ProtectionError::RulesMissing),
            // Also for an open node: its first start may have another configuration.
            AccessMode::Protected | AccessMode::Open => Ok(protect(self.0.disk.clone()).await?),
        }
    }

    /// Whether this is a local node that has learned, while it ran, that its data is protected. It serves no clients then.
    #[must_use]
    pub fn lacks_access_rules(&self) -> bool {
        self.0.lacks_access_rules.load(Ordering::Acquire)
    }

    /// Stops a local node from serving clients, also after a restart. It keeps its votes, because a cluster gets its
    /// rules one node at a time.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn withhold_data(&self) -> io::Result<()> {
        debug_assert_eq!(
            self.0.settings.access,
            AccessMode::Local,
            "the operator has chosen the mode"
        );
        if !self.0.lacks_access_rules.swap(true, Ordering::AcqRel) {
            tracing::error!(event = "access_rules_missing", "{RULES_MISSING}");
        }
        protect(self.0.disk.clone()).await
    }

    /// Takes over the protection of a member, before any of its data arrives.
    pub(super) async fn meet_protection_of(&self, member: &SharedSettings) -> io::Result<()> {
        match (self.0.settings.access, member.access()) {
            (AccessMode::Local, AccessMode::Protected) => self.withhold_data().await,
            _ => Ok(()),
        }
    }

    /// Makes the settings of this node those that a new node must fit.
    pub(super) fn declare_access_of_cluster(&self, settings: &mut SharedSettings) {
        // Its operator has decided that the data is open there, as in a private network behind protected edge nodes.
        if self
            .declared(ACCESS_REQUIRED)
            .iter()
            .flatten()
            .any(|value| value == "false")
        {
            settings.0.insert(ACCESS_REQUIRED.into(), "false".into());
        }
    }
}

/// What a node says while it [lacks its rules](ClusterMembership::lacks_access_rules).
pub const RULES_MISSING: &str = "the data of this cluster requires access control, but this node has no access rules, \
    so it serves no clients; restart it with the rules of the other nodes";
