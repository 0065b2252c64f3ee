//! `access.required`: the data directory records the setting, so that a configuration that has lost both it and the
//! access rules does not expose the data.

use std::{io, sync::Arc};

use net::rt;
use node_policy::config::Access;
use storage::disk::Disk;

use super::error::StartError;

/// An empty file. It is not a field of the identity, which earlier versions would then reject.
const MARKER: &str = "access.required";

/// Checks that the data directory may be served with these settings. Writes nothing.
///
/// # Errors
/// If the directory requires access control and there is none, or the disk fails.
pub async fn check_required_access(access: &Access, disk: Arc<dyn Disk>) -> Result<(), StartError> {
    if access.has_rules() || access.required == Some(false) {
        return Ok(());
    }
    let opened = rt::offload(async move { disk.open(MARKER).await.map(drop) }).await;
    match opened.map_err(io::Error::other).flatten() {
        Ok(()) => Err(StartError::AccessRequired),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StartError::AccessMarker(error)),
    }
}

/// Records the setting durably, if it is set.
pub(super) async fn record_required_access(access: &Access, disk: Arc<dyn Disk>) -> Result<(), StartError> {
    let Some(is_required) = access.required else {
        return Ok(());
    };
    let recording = rt::offload(async move {
        let (changed, unchanged) = if is_required {
            (disk.create(MARKER).await.map(drop), io::ErrorKind::AlreadyExists)
        } else {
            (disk.remove(MARKER).await, io::ErrorKind::NotFound)
        };
        match changed {
            Err(error) if error.kind() != unchanged => Err(error),
            _ => disk.sync_dir("").await,
        }
    });
    let recorded = recording.await.map_err(io::Error::other).flatten();
    recorded.map_err(StartError::AccessMarker)
}
