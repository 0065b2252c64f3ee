//! Loss of unsynced changes, by a power loss or a failed sync. The model is a page cache over a disk that writes whole
//! sectors in any order: each sector has some version of itself since the last sync. The gentler ways (a prefix, a torn
//! end) are cases that random sectors would hardly ever produce.

use std::collections::{BTreeMap, BTreeSet};

use net::rng::RngStream;
use rand::RngExt;

use super::{
    image::{Image, split_at_multiples},
    store::{Change, NameChange, Pending, Store, with_dependencies},
};

/// What a disk writes atomically, in bytes.
const SECTOR: u64 = 512;

/// What a power loss does to unsynced changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerLoss {
    /// All are lost.
    LoseAll,
    /// All have reached the disk.
    LoseNothing,
    /// Those up to some point are kept, across all files and names.
    Prefix,
    /// As [`PowerLoss::Prefix`], and the next write is torn.
    Torn,
    /// Each file is cut at a point of its own, with a torn write after it; each change of a name is kept or lost by
    /// itself.
    PerFile,
    /// Each sector of 512 bytes is cut at a point of its own, and so is the length of each file.
    Sectors,
    /// A random one of these.
    Any,
}

/// The extent of a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Changes of files that were not synced.
    pub writes: usize,
    /// Files whose content is not as last written.
    pub files_cut: usize,
    /// Changes of names that were not synced.
    pub names: usize,
    /// Changes of names that are undone.
    pub names_lost: usize,
}

/// What [`PowerLoss::Any`] chooses from.
pub(super) const WAYS: [PowerLoss; 6] = {
    use PowerLoss::{LoseAll, LoseNothing, PerFile, Prefix, Sectors, Torn};
    [LoseAll, LoseNothing, Prefix, Torn, PerFile, Sectors]
};

/// Leaves of the content what a power loss may leave.
pub(super) fn power_loss(store: &mut Store, how: PowerLoss, rng: &mut RngStream) -> Loss {
    let how = match how {
        PowerLoss::Any => WAYS[rng.random_range(0..WAYS.len())],
        how => how,
    };
    let mut loss = Loss::default();
    let cutoff = cutoff(store, how, rng);

    let pending = std::mem::take(&mut store.pending_names);
    let kept = match cutoff {
        Some(cutoff) => apply_names(&mut store.durable_names, &pending, |pending| pending.at <= cutoff),
        None => apply_names(&mut store.durable_names, &pending, |_| rng.random()),
    };
    loss.names = pending.len();
    loss.names_lost = pending.len() - kept.len();
    store.names = store.durable_names.clone();
    for inode in store.inodes.values_mut() {
        inode.open = 0;
    }
    store.remove_unreferenced();

    for inode in store.inodes.values_mut() {
        let pending = std::mem::take(&mut inode.pending);
        if pending.is_empty() {
            inode.cached = inode.durable.clone();
            continue;
        }
        loss.writes += pending.len();
        match (how, cutoff) {
            (PowerLoss::Torn, Some(cutoff)) => torn(&mut inode.durable, &pending, cutoff, rng),
            (_, Some(cutoff)) => prefix(&mut inode.durable, &pending, cutoff),
            (PowerLoss::PerFile, None) => {
                let cutoff = sample_cutoff(&pending, rng);
                torn(&mut inode.durable, &pending, cutoff, rng);
            }
            (_, None) => sectors(&mut inode.durable, &pending, rng),
        }
        loss.files_cut += usize::from(!inode.cached.same_content(&inode.durable));
        inode.cached = inode.durable.clone();
    }
    loss
}

/// Writes back a random part of a file's changes, as a failed sync does.
pub(super) fn write_back_partially(durable: &mut Image, pending: &[Pending<Change>], rng: &mut RngStream) {
    match rng.random_range(0..4) {
        0 => {}
        1 => torn(durable, pending, sample_cutoff(pending, rng), rng),
        _ => sectors(durable, pending, rng),
    }
}

/// As [`write_back_partially`], for names: each by itself, as far as they don't depend on each other. Returns the
/// others. Unlike data they are not forgotten, as file systems keep changes of names in a log.
pub(super) fn write_back_names(
    names: &mut BTreeMap<String, u64>,
    mut pending: Vec<Pending<NameChange>>,
    rng: &mut RngStream,
) -> Vec<Pending<NameChange>> {
    let kept = apply_names(names, &pending, |_| rng.random());
    pending.retain(|pending| !kept.contains(&pending.at));
    pending
}

/// Applies the chosen changes and what they depend on; returns their sequence numbers.
fn apply_names(
    names: &mut BTreeMap<String, u64>,
    pending: &[Pending<NameChange>],
    chosen: impl FnMut(&Pending<NameChange>) -> bool,
) -> BTreeSet<u64> {
    let kept = with_dependencies(pending, chosen);
    for pending in pending.iter().filter(|pending| kept.contains(&pending.at)) {
        pending.change.apply(names);
    }
    kept
}

/// The sequence number up to which the whole disk keeps everything, if there is one.
fn cutoff(store: &Store, how: PowerLoss, rng: &mut RngStream) -> Option<u64> {
    match how {
        PowerLoss::LoseAll => Some(0),
        PowerLoss::LoseNothing => Some(u64::MAX),
        PowerLoss::Prefix | PowerLoss::Torn => {
            let writes = store.inodes.values().flat_map(|inode| &inode.pending);
            let names = store.pending_names.iter().map(|pending| pending.at);
            let mut places: Vec<u64> = writes.map(|pending| pending.at).chain(names).collect();
            places.sort_unstable();
            Some(sample_position(&places, rng))
        }
        PowerLoss::PerFile | PowerLoss::Sectors | PowerLoss::Any => None,
    }
}

fn sample_cutoff(pending: &[Pending<Change>], rng: &mut RngStream) -> u64 {
    let places: Vec<u64> = pending.iter().map(|pending| pending.at).collect();
    sample_position(&places, rng)
}

/// One of these, or 0, which is before all.
fn sample_position(places: &[u64], rng: &mut RngStream) -> u64 {
    match rng.random_range(0..=places.len()) {
        0 => 0,
        kept => places[kept - 1],
    }
}

fn prefix(durable: &mut Image, pending: &[Pending<Change>], cutoff: u64) {
    for pending in pending.iter().take_while(|pending| pending.at <= cutoff) {
        pending.change.apply(durable);
    }
}

fn torn(durable: &mut Image, pending: &[Pending<Change>], cutoff: u64, rng: &mut RngStream) {
    prefix(durable, pending, cutoff);
    let next = pending.iter().find(|pending| pending.at > cutoff);
    if let Some(Pending {
        change: Change::Write { offset, bytes, .. },
        ..
    }) = next
    {
        durable.write(*offset, &bytes[..rng.random_range(0..=bytes.len())]);
    }
}

fn sectors(durable: &mut Image, pending: &[Pending<Change>], rng: &mut RngStream) {
    // For each sector the writes that touched it, in order, then those of them that reached the disk.
    let mut versions: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut lengths = 0;
    for pending in pending {
        match &pending.change {
            Change::Write { offset, bytes, write } => {
                for (sector, _, _) in split_at_multiples(SECTOR, *offset, bytes) {
                    let writes = versions.entry(sector).or_default();
                    if writes.last() != Some(write) {
                        writes.push(*write);
                    }
                }
            }
            Change::SetLen(_) => lengths += 1,
        }
    }
    for writes in versions.values_mut() {
        writes.truncate(rng.random_range(0..=writes.len()));
    }
    let mut lengths_left = rng.random_range(0..=lengths);
    let mut len = durable.len();
    for pending in pending {
        match &pending.change {
            Change::Write { offset, bytes, write } => {
                len = len.max(offset + bytes.len() as u64);
                for (sector, at, part) in split_at_multiples(SECTOR, *offset, bytes) {
                    if versions.get(&sector).is_some_and(|kept| kept.contains(write)) {
                        durable.write(at, part);
                    }
                }
            }
            Change::SetLen(new) => {
                len = *new;
                if lengths_left > 0 {
                    lengths_left -= 1;
                    durable.set_len(*new);
                }
            }
        }
    }
    // The length is written apart from the data: it may be there before the bytes, which then read as zeros.
    if len > durable.len() && rng.random() {
        durable.set_len(len);
    }
}
