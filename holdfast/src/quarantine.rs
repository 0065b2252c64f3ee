//! Quarantine of a node's corrupt data before startup, so that the node can be rebuilt from its peers.

use std::{io, path::Path, sync::Arc};

use node::{
    cluster::quarantine::{self, Denied, QuarantineError},
    replication::LOCAL_COLD,
};
use serde_json::json;
use storage::{disk::Disk, local::move_folder};
use tracing::Level;

use crate::{Failure, log::Notice};

/// Folders of a data directory that the node does not reach through its disk.
const OTHERS: [&str; 2] = ["index", LOCAL_COLD];

/// Sets damaged data aside, if that was ordered.
pub(crate) async fn set_aside(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<(), Failure> {
    let aside = data_dir.join(quarantine::FOLDER);
    let failed = |error: io::Error| {
        Failure::refused(format!(
            "cannot quarantine the corrupt data in {}: {error}",
            aside.display()
        ))
    };
    if !quarantine::is_ordered(&**disk).await.map_err(failed)? {
        return Ok(());
    }
    for name in OTHERS {
        move_folder(&data_dir.join(name), &aside.join(name)).map_err(failed)?;
    }
    quarantine::set_aside(disk.clone()).await.map_err(failed)?;
    let text = format!(
        "quarantined the corrupt data in {}; this node is now rebuilt from its peers. Delete that directory \
         only after `holdfast cluster status` reports a healthy cluster",
        aside.display()
    );
    let fields = json!({ "folder": aside });
    Notice {
        fields,
        ..Notice::new(Level::WARN, "damaged_data_set_aside", text)
    }
    .print();
    Ok(())
}

/// Logs that the data is corrupt, and waits for the request to quarantine it at the next start.
///
/// # Errors
/// If the data must stay in place. The message says what to do.
pub(crate) async fn request(
    failure: Failure,
    request: impl Future<Output = Result<(), QuarantineError>>,
) -> Result<(), Failure> {
    // What follows is advice for a node without peers.
    let cause = failure.message.split(". ").next().unwrap_or_default();
    Notice::new(Level::ERROR, "data_damaged", cause).print();
    match request.await {
        Ok(()) => Ok(()),
        Err(QuarantineError::Denied(Denied::NoPeers)) => Err(failure),
        Err(error) => Err(Failure::refused(format!("{cause}; {error}"))),
    }
}
