//! A backup as the source of a transfer: `holdfast backup extract`.
//!
//! | file | holds |
//! |---|---|
//! | `choice` | which state of which streams comes back |
//! | `coverage` | bringing the backup up to date, and what it cannot tell |
//! | `salvage` | the intact streams of a corrupt data directory, in place of a backup |
//! | `source` | the chosen streams, buckets and positions as a [`Source`](crate::Source) |

mod choice;
mod coverage;
mod salvage;
mod source;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use node_coldstorage::backup::restore::{self, History, PastStream, Progress, Scratch};
use node_membership::identity::UniqueId;
use node_model::stream::Retention;
use node_model::timestamp;
use node_policy::access::{Revoked, Rules};
use node_policy::config::Config;
use storage::cold::ColdStore;

use crate::{Failure, Plan, Remote, Transfer, text::counted};
pub use coverage::{blind_spots, lag, prefix_for, surroundings};
pub use source::{BackupSource, BackupStream};

/// Which state of the selected streams is extracted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// The last state of each that was deleted since this time, in Unix milliseconds.
    DeletedSince(u64),
    /// The same, and of each that has expired since then.
    RemovedSince(u64),
    /// Their state at this time.
    At(u64),
    /// Their state in the latest backup.
    Latest,
}

/// What to extract, and from where.
pub struct UndoRequest<'a> {
    /// That of a node of the cluster.
    pub config: &'a Config,
    /// It is only read.
    pub cold: Arc<dyn ColdStore>,
    /// The cluster, if the store has several.
    pub cluster: Option<UniqueId>,
    /// Opens an empty place for a replay.
    pub scratch: &'a dyn Fn() -> io::Result<Scratch>,
    /// Which state.
    pub moment: Moment,
    /// Selects the streams, and receives the warnings.
    pub transfer: &'a Transfer,
    /// `None` for an archive. The cluster that writes the backup is asked to complete it.
    pub destination: Option<&'a Remote>,
}

/// The streams that an extract brings back. The caller [shuts it down](Undo::shutdown).
pub struct Undo {
    history: History,
    moment: Moment,
    streams: Vec<Chosen>,
    buckets: BTreeMap<String, Retention>,
    /// Whether a stream loses an expiry time that has passed. Otherwise an import skips the stream.
    revives_expired: bool,
    /// The time at which the backup ends, or 0 if that is unknown. After a leader's clock was ahead, the cluster
    /// applies retention and expiry by this time, which the local clock has not reached.
    end_ms: u64,
    /// Whether the destination is the cluster of the backup, and so has its revocations.
    is_for_owner: bool,
    /// Whether that cluster has had access rules.
    is_protected: bool,
    /// The tokens that it has revoked; `None` if they cannot be read, which must not keep streams from being saved.
    revoked: Option<Revoked>,
    /// The access rules of that cluster, if they are known. The backup has only the digests of revoked tokens.
    pub rules: Rules,
}

struct Chosen {
    stream: PastStream,
    /// When it was deleted or expired, if that is why it is chosen.
    removed_ms: Option<u64>,
    /// Whether some of its data has been erased since.
    is_erased: bool,
    /// Whether the destination still has the original, where its unfinished jobs run.
    is_duplicate: bool,
}

impl Chosen {
    fn new(stream: PastStream) -> Self {
        Self {
            stream,
            removed_ms: None,
            is_erased: false,
            is_duplicate: false,
        }
    }
}

impl Undo {
    /// Replays the backup, and warns of what it lacks and of erased data. It fails if nothing is selected.
    pub async fn open(request: UndoRequest<'_>, progress: &mut dyn Progress) -> Result<Self, Failure> {
        let mut undo = Self {
            history: History::default(),
            moment: request.moment,
            streams: Vec::new(),
            buckets: BTreeMap::new(),
            revives_expired: true,
            end_ms: 0,
            is_for_owner: false,
            is_protected: false,
            revoked: None,
            rules: Rules::default(),
        };
        let choosing = async {
            undo.choose(&request, progress).await?;
            undo.find_protection(&request).await
        };
        if let Err(failure) = Box::pin(choosing).await {
            undo.shutdown().await;
            return Err(failure);
        }
        let erased = undo.streams.iter().filter(|chosen| chosen.is_erased);
        if let Some(erased) = some_of(erased.map(|chosen| &chosen.stream)) {
            request.transfer.report.warn(&format!(
                "this brings back erased data of {erased}: select fewer streams, or delete them again and run \
                 `holdfast cluster erase`"
            ));
        }
        request.transfer.report.set_total(undo.streams.len() as u64);
        Ok(undo)
    }

    /// Finds how the cluster of the backup protects its data now, whatever the time of the chosen streams.
    async fn find_protection(&mut self, request: &UndoRequest<'_>) -> Result<(), Failure> {
        if self.is_for_owner {
            return Ok(());
        }
        let (config, cold, cluster) = (request.config, &request.cold, request.cluster);
        // A backup of 0.6.0 has no record, unless a token was revoked.
        self.is_protected = config.access.has_rules()
            || self.history.was_protected()
            || (restore::is_protected(config, cold.clone(), cluster).await).map_err(unreadable)?;
        self.revoked = match request.moment {
            Moment::At(_) if self.is_protected => {
                let scratch = (request.scratch)().map_err(Failure::local)?;
                restore::latest_revocations(config, scratch, cold.clone(), cluster)
                    .await
                    .ok()
            }
            _ => self.history.revoked().await.ok(),
        };
        Ok(())
    }

    /// Whether it brings back data that was erased.
    pub fn has_erased_data(&self) -> bool {
        self.streams.iter().any(|chosen| chosen.is_erased)
    }

    /// The streams, with erased ones first.
    pub fn plan(&self, destination: &str) -> Plan {
        let size = |chosen: &Chosen| chosen.stream.row.tail.0 - chosen.stream.row.earliest.0;
        let step = |chosen: &Chosen| {
            let removed = chosen
                .removed_ms
                .map(|ms| format!(", gone since {}", timestamp::format(ms)));
            let erased = if chosen.is_erased { ", erased" } else { "" };
            let (name, size) = (chosen.stream.name.path(), counted(size(chosen), "byte"));
            format!("{name} ({size}{}{erased})", removed.unwrap_or_default())
        };
        let mut streams = Vec::from_iter(&self.streams);
        streams.sort_by_key(|chosen| !chosen.is_erased);
        let (count, bytes) = (streams.len() as u64, self.streams.iter().map(size).sum::<u64>());
        Plan {
            summary: format!(
                "extract {}, {}, to {destination}",
                counted(count, "stream"),
                counted(bytes, "byte")
            ),
            steps: streams.into_iter().map(step).collect(),
        }
    }

    /// Stops the replayed groups.
    pub async fn shutdown(self) {
        self.history.shutdown().await;
    }
}

/// The error for a backup that cannot be replayed or read.
pub fn unreadable(error: impl ToString) -> Failure {
    Failure::refused("backup_unreadable", error.to_string())
}

/// The number of streams and their first names, if there are any.
fn some_of<'a>(streams: impl IntoIterator<Item = &'a PastStream>) -> Option<String> {
    const NAMES_MAX: usize = 5;
    let names: BTreeSet<_> = streams.into_iter().map(|stream| &stream.name).collect();
    let first: Vec<String> = names.iter().take(NAMES_MAX).map(|name| name.path()).collect();
    let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
    (!names.is_empty()).then(|| format!("{} ({}{more})", counted(names.len() as u64, "stream"), first.join(", ")))
}
