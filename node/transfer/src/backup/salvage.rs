//! The intact streams of a corrupt data directory as the source of a transfer: `holdfast salvage`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_coldstorage::backup::restore::{History, PastStream, Progress, RestoreError};
use node_membership::cluster::{protection, revocations_in};
use node_model::stream::{Offset, StreamName};
use node_policy::access::Rules;
use node_raftstore::replication::Salvaged;
use storage::disk::Disk;

use super::{Chosen, Moment, Undo};
use crate::{Failure, Transfer, text::printable};

const STEP: &str = "streams verified";

impl Undo {
    /// Chooses the streams that can be read completely, and returns a failure for everything else. They are read once here, because an
    /// archive cannot drop a stream that it has begun.
    ///
    /// # Errors
    /// If the streams cannot be listed, or the small files on `disk`, which is the directory, cannot be read.
    pub async fn salvage(
        salvaged: Salvaged,
        disk: Arc<dyn Disk>,
        transfer: &Transfer,
        progress: &mut dyn Progress,
    ) -> Result<(Self, Vec<Failure>), Failure> {
        let history = History::of_views(salvaged.views);
        let outdated = salvaged.outdated.into_iter().filter(|name| !name.is_reserved());
        let mut lost: BTreeMap<StreamName, String> = outdated
            .map(|name| (name, "its latest writes cannot be applied".to_owned()))
            .collect();
        let mut streams = Vec::new();
        let listed = history.streams(&|name| !lost.contains_key(name)).map_err(corrupt)?;
        let count = listed.len() as u64;
        for (done, stream) in (0..).zip(listed) {
            progress.step(STEP, done, count);
            match read_whole(&history, &stream).await {
                Ok(()) => streams.push(Chosen::new(stream)),
                // The text of this variant speaks of a restore.
                Err(RestoreError::Index(error)) => drop(lost.insert(stream.name, error.to_string())),
                Err(error) => drop(lost.insert(stream.name, error.to_string())),
            }
        }
        progress.step(STEP, count, count);
        let named = lost.iter().map(|(name, reason)| format!("{}: {reason}", name.path()));
        let mut losses: Vec<String> = named.chain(salvaged.losses.iter().map(ToString::to_string)).collect();
        let buckets = history.buckets().unwrap_or_else(|error| {
            losses.push(format!("the settings of buckets: {error}"));
            BTreeMap::new()
        });
        let subscriptions = history.subscriptions().map_err(corrupt)?;
        // Every group has a row for each.
        let ids: BTreeSet<&str> = subscriptions.iter().map(|one| one.id.as_str()).collect();
        for id in ids {
            transfer.report.warn(&format!(
                "the archive has only the positions of subscription {id}: create it before the import, or it skips its \
                 pending jobs"
            ));
        }
        let is_protected = history.was_protected() || protection::is_protected(disk.clone()).await.map_err(corrupt)?;
        // Each node has a copy, also if it has no replica of the register, or a corrupt one.
        let copy = revocations_in(disk).await.map_err(corrupt)?;
        let revoked = match history.revoked().await {
            Ok(stored) => Some(&stored | &copy),
            Err(_) => Some(copy).filter(|copy| !copy.is_empty()),
        };
        let undo = Self {
            is_protected,
            revoked,
            history,
            moment: Moment::Latest,
            streams,
            buckets,
            revives_expired: false,
            end_ms: 0,
            is_for_owner: false,
            rules: Rules::default(),
        };
        Ok((undo, losses.iter().map(|loss| corrupt(printable(loss))).collect()))
    }
}

fn corrupt(message: impl ToString) -> Failure {
    Failure::refused("data_corrupt", message.to_string())
}

async fn read_whole(history: &History, stream: &PastStream) -> Result<(), RestoreError> {
    // A listing may have an outdated row of a stream whose current one is unreadable.
    history.survivor(stream).map_err(RestoreError::Index)?;
    let mut offset = stream.row.earliest;
    while offset < stream.row.tail {
        history.appends(stream, offset)?;
        offset = Offset(offset.0 + history.read(stream, offset).await?.len() as u64);
    }
    stream.snapshot().await.map(drop)
}
