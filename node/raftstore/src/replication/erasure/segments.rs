//! Finds the journal segments that contain deleted bytes or names.
//!
//! The index counts the live bytes of a segment, but not the dead ones, and an entry without a body leaves no trace in
//! it. So a sealed segment is read once, and its summary is compared with the index in each erasure.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt::{self, Quantum};
use node_model::ids::GroupId;
use node_model::stream::{Command, Op, StreamName};
use storage::journal::{Journal, JournalError, RecordKind, RecoveredRecord};

use super::wait::{ErasureWait, ErasureWaiter};
use crate::replication::maintenance::pacing::paced;
use crate::replication::{adapter::types::Payload, groups::Groups, log::codec::decode_entry};

/// Stream names in all cached summaries. Further segments are read again by each erasure.
const CACHED_NAMES_MAX: Quantum = Quantum::new(2..=100_000);

/// What a sealed segment contains.
#[derive(Default)]
struct Summary {
    /// Bytes of streams, live or not.
    bytes: u64,
    /// The streams that entries without a body name, each with the index of the first such entry.
    streams: BTreeMap<(GroupId, StreamName), u64>,
    /// Whether it has corrupt records, or names that only other groups could look up.
    is_opaque: bool,
}

impl Summary {
    async fn read(journal: Journal, segment: u64) -> io::Result<Self> {
        let mut summary = Self::default();
        let read = journal
            .read_whole_segment(segment, &mut |record| summary.add(&record))
            .await;
        match read {
            Ok(true) => {}
            Ok(false) | Err(JournalError::Freed { .. }) => summary.is_opaque = true,
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(summary)
    }

    fn add(&mut self, record: &RecoveredRecord) {
        match record.kind {
            RecordKind::Hot => self.bytes += record.payload.len() as u64,
            RecordKind::Entry => self.is_opaque = self.is_opaque || self.add_entry(record).is_none(),
            _ => {}
        }
    }

    /// Returns `None` if the entry is opaque.
    fn add_entry(&mut self, record: &RecoveredRecord) -> Option<()> {
        let Payload::Normal(envelope) = decode_entry(&record.payload).ok()?.payload else {
            return Some(());
        };
        if !envelope.body.is_empty() {
            // If the body is live, so is the name.
            self.bytes += envelope.body.len() as u64;
            return Some(());
        }
        let command = Command::decode(&envelope.meta, envelope.body).ok()?;
        match command.op {
            Op::Tiered(_) | Op::Clip(_) | Op::Carve(_) | Op::StartHistory { .. } => {}
            Op::Bucket(_) | Op::Fork(_) | Op::Subscription(_) => return None,
            _ => drop(
                self.streams
                    .entry((GroupId(record.group), command.stream))
                    .or_insert(record.index),
            ),
        }
        Some(())
    }

    fn is_all_live(&self, groups: &Groups, segment: u64) -> io::Result<bool> {
        if self.is_opaque || self.bytes != live_bytes(groups, segment) {
            return Ok(false);
        }
        for ((group, stream), index) in &self.streams {
            if groups
                .view(*group)
                .row(stream)?
                .is_none_or(|row| row.incarnation > *index)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The summaries of the segments that the last erasure kept.
#[derive(Default)]
pub struct SegmentSummaries(BTreeMap<u64, Arc<Summary>>);

impl SegmentSummaries {
    /// Those of these sealed segments that may contain deleted data.
    pub(super) async fn affected(
        &mut self,
        groups: &Groups,
        segments: Vec<u64>,
        waiter: &mut ErasureWaiter<'_>,
    ) -> io::Result<Vec<u64>> {
        let mut cached = std::mem::take(&mut self.0);
        let (mut affected, mut names) = (Vec::new(), 0);
        for (later, segment) in (0..segments.len()).rev().zip(segments) {
            waiter.report(ErasureWait::UnreadSegments(later + 1));
            if live_bytes(groups, segment) == 0 {
                affected.push(segment);
                continue;
            }
            let (groups, summary) = (groups.clone(), cached.remove(&segment));
            let checking = rt::offload(async move {
                let summary = match summary {
                    Some(summary) => summary,
                    None => Arc::new(Summary::read(groups.journal().clone(), segment).await?),
                };
                io::Result::Ok(summary.is_all_live(&groups, segment)?.then_some(summary))
            });
            match paced(checking).await.map_err(io::Error::other)?? {
                None => affected.push(segment),
                Some(summary) if names + summary.streams.len() <= CACHED_NAMES_MAX.get() => {
                    names += summary.streams.len();
                    self.0.insert(segment, summary);
                }
                Some(_) => {}
            }
        }
        Ok(affected)
    }
}

pub(super) fn live_bytes(groups: &Groups, segment: u64) -> u64 {
    let groups = groups.all().iter();
    let bytes = groups.map(|group| group.machine.state().segments().bytes_in(segment));
    bytes.sum()
}
