//! The archive of `holdfast salvage`.

use std::{path::Path, sync::Arc};

use net::clock::SystemClock;
use node::{access::Rules, backup::restore::Progress, replication::Salvaged};
use node_transfer::{Failure, Selection, Transfer, backup::Undo};
use storage::disk::Disk;

use super::{summarize, target};
use crate::cli::{IoStreams, standard_error::StandardError};

/// Writes the intact streams to an archive, and then names what it lacks.
///
/// # Errors
/// If it lacks anything, or cannot be written.
pub(crate) async fn save_salvaged(
    (salvaged, disk): (Salvaged, Arc<dyn Disk>),
    rules: Rules,
    file: &Path,
    json: bool,
    progress: &mut dyn Progress,
    io: &mut IoStreams,
) -> Result<(), Failure> {
    let transfer = Transfer::new(Selection::All, Arc::new(SystemClock), StandardError::share(json, io));
    let (mut undo, losses) = Undo::salvage(salvaged, disk, &transfer, progress).await?;
    undo.rules = rules;
    target::write(file, None, undo.source(&transfer)?, &transfer, io).await?;
    for loss in &losses {
        transfer.report.fail(loss);
    }
    summarize(&transfer, json, io)?;
    if losses.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} has the intact streams, but lacks what is listed above",
        file.display()
    );
    Err(Failure::refused("data_corrupt", message))
}
