//! One attempt to repair a suspect: first the log entries in its range, then the chunks.
//!
//! An entry leaves the log only after its chunks are in the index, so in this order nothing that is needed is missed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use storage::journal::{CorruptionKind, Extent, Journal, JournalError, RecordLocation};

use super::Repairer;
use super::exchange::{Item, Peers, REQUEST_BYTES, REQUEST_ITEMS, Wanted};
use crate::keys::{Chunk, ChunkRef, KeyRange};
use crate::replication::{
    adapter::types::LogId,
    log::codec::{body_len, decode_entry},
    read::chunks::verify,
    state_machine::{
        StateMachine,
        rows::{LocatedChunk, PAGE, next_key},
    },
    suspects::{Finder, Outcome, Suspect},
};

/// What an attempt has done, and what remains corrupt.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Whether something was rewritten.
    pub(super) repaired: bool,
    /// For each group, the last applied entry that is still corrupt. The log can be purged up to it.
    pub(super) applied: Vec<(GroupId, LogId)>,
    /// Whether an entry is still corrupt that has yet to be applied.
    pub(super) has_unapplied: bool,
    /// Whether bytes of streams are still corrupt.
    pub(super) has_chunks: bool,
    /// Whether no other node has a copy of some of those entries or bytes.
    pub(super) lacks_copy: bool,
    /// The result of the latest request.
    pub(super) peers: Option<Peers>,
}

impl Findings {
    pub(super) fn outcome(&self) -> Outcome {
        if self.lacks_copy {
            return Outcome::NoCopy;
        }
        if self.has_unapplied || self.has_chunks || !self.applied.is_empty() {
            return Outcome::Corrupt;
        }
        let repaired = self.repaired;
        Outcome::Intact { repaired }
    }
}

/// The state of an entry's record.
enum Stored {
    Intact {
        body_len: u32,
    },
    /// The header is valid, and has this checksum.
    CorruptPayload {
        crc32c: u32,
    },
    CorruptHeader,
    Freed,
}

impl Repairer {
    /// Repairs as much of a suspect as it can. `peers`: the result of an earlier request that is to count for this attempt.
    ///
    /// # Errors
    /// If the disk or the index fails, or a snapshot is installed meanwhile.
    pub(super) async fn attempt(&self, suspect: Suspect, peers: Option<Peers>) -> io::Result<Findings> {
        let mut findings = Findings {
            peers,
            ..Findings::default()
        };
        let (segment, mut affected) = (suspect.extent.from.segment, BTreeSet::new());
        for machine in &self.machines {
            if suspect.group.is_some_and(|group| group != machine.group) {
                continue;
            }
            let is_intact = self.repair_entries(machine, suspect, &mut findings).await?;
            if !is_intact && machine.state().live_segments().any(|live| live == segment) {
                let incarnations = self.repair_chunks(machine, suspect.extent, &mut findings).await?;
                affected.extend(incarnations.into_iter().map(|incarnation| (machine.group, incarnation)));
            }
        }
        self.suspects.set_affected(suspect.extent, affected);
        Ok(findings)
    }

    /// Returns whether the whole suspect is within a record that is intact now.
    async fn repair_entries(
        &self,
        machine: &StateMachine,
        suspect: Suspect,
        findings: &mut Findings,
    ) -> io::Result<bool> {
        let mut entries = machine.log.entries_in(suspect.extent);
        if entries.is_empty() {
            // Another replica may still have it, or have it without having applied it.
            entries.extend(suspect.entry);
        }
        let mut is_intact = false;
        let mut last_applied = None;
        for (id, location) in entries {
            match self
                .repair_entry(suspect, machine.group, id, location, findings)
                .await?
            {
                Stored::Intact { body_len } => {
                    machine.log.set_body_len(id.index, location, body_len);
                    is_intact |= location.extent().contains(suspect.extent);
                }
                Stored::Freed => {}
                stored @ (Stored::CorruptPayload { .. } | Stored::CorruptHeader) => {
                    let slot = machine.log.state().slot(id.index);
                    if slot.is_none_or(|slot| slot.location != location) {
                        continue;
                    }
                    if id.index < machine.state().applied_next() {
                        last_applied = Some((machine.group, id));
                    } else {
                        findings.has_unapplied = true;
                        findings.lacks_copy |=
                            matches!(stored, Stored::CorruptPayload { .. }) && self.have_all_responded(findings);
                    }
                }
            }
        }
        findings.applied.extend(last_applied);
        Ok(is_intact)
    }

    /// Returns the state of the record afterwards.
    async fn repair_entry(
        &self,
        suspect: Suspect,
        group: GroupId,
        id: LogId,
        location: RecordLocation,
        findings: &mut Findings,
    ) -> io::Result<Stored> {
        match self.examine(location).await? {
            Stored::CorruptPayload { crc32c } => {
                let (term, index) = (id.leader_id.term, id.index);
                let wanted = Wanted {
                    item: Item::Entry { term, index },
                    position: location.position,
                    len: location.payload_len,
                    crc32c,
                };
                self.restore(group, &[wanted], findings).await?;
            }
            // Without a group the suspect is a gap, whose headers are known to be beyond correction.
            Stored::CorruptHeader if suspect.group.is_some() => self.correct_header(location, findings).await?,
            stored => return Ok(stored),
        }
        self.examine(location).await
    }

    async fn examine(&self, location: RecordLocation) -> io::Result<Stored> {
        let journal = self.journal.clone();
        let examining = rt::offload(async move { examine(&journal, location).await });
        examining.await.map_err(io::Error::other)?
    }

    /// Corrects the header of a record from its checksum, or else reports the whole gap that it belongs to.
    async fn correct_header(&self, location: RecordLocation, findings: &mut Findings) -> io::Result<()> {
        let journal = self.journal.clone();
        let scrubbing = rt::offload(async move { journal.scrub(location.extent().from, 1).await });
        let scrubbed = scrubbing.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        for corruption in scrubbed.corruptions {
            if corruption.kind == CorruptionKind::Corrected {
                DecisionRow::RepairHeader.record();
                findings.repaired = true;
            } else {
                self.suspects.report_corruption(corruption, Finder::Scrub);
            }
        }
        Ok(())
    }

    /// Returns the incarnations whose chunks may still be corrupt.
    async fn repair_chunks(
        &self,
        machine: &Arc<StateMachine>,
        extent: Extent,
        findings: &mut Findings,
    ) -> io::Result<BTreeSet<u64>> {
        let (generation, mut affected) = (machine.state().generation(), BTreeSet::new());
        let mut rest = Some(KeyRange::all_chunks(machine.group, generation));
        while let Some(range) = rest {
            let scanned = machine.clone();
            let scanning = rt::blocking(move || chunks_in(&scanned, range, extent));
            let (found, after) = scanning.await.map_err(io::Error::other)??;
            rest = after;
            let (wanted, chunks): (Vec<Wanted>, Vec<ChunkRef>) = found
                .into_iter()
                .map(|(wanted, chunk)| (wanted, ChunkRef::from(&chunk)))
                .unzip();
            let journal = self.journal.clone();
            let verifying = rt::offload(async move { verify(&journal, &chunks).await });
            let is_valid = verifying.await.map_err(io::Error::other)?;
            let corrupt = wanted.into_iter().zip(is_valid).filter(|(_, is_valid)| !is_valid);
            let corrupt: Vec<Wanted> = corrupt.map(|(wanted, _)| wanted).collect();
            if !corrupt.is_empty() && !self.restore(machine.group, &corrupt, findings).await? {
                findings.has_chunks = true;
                findings.lacks_copy |= self.have_all_responded(findings);
                affected.extend(corrupt.iter().filter_map(|wanted| match wanted.item {
                    Item::Bytes { incarnation, .. } => Some(incarnation),
                    Item::Entry { .. } => None,
                }));
            }
        }
        if machine.state().generation() != generation {
            return Err(io::Error::other("a Raft snapshot was installed during the scan"));
        }
        Ok(affected)
    }

    fn have_all_responded(&self, findings: &Findings) -> bool {
        findings.peers == Some(Peers::Responded) || self.transport.peers().is_empty()
    }

    /// Fetches copies, and writes those that are verified. Returns whether all were.
    async fn restore(&self, group: GroupId, wanted: &[Wanted], findings: &mut Findings) -> io::Result<bool> {
        if matches!(findings.peers, Some(Peers::Unable | Peers::Unreachable)) {
            // Each further request of this attempt would wait for its deadline.
            return Ok(false);
        }
        let (copies, peers) = self.fetch(group, wanted).await;
        findings.peers = Some(peers);
        let placed = |(wanted, copy): (&Wanted, Option<Bytes>)| Some((wanted.position, copy?));
        let pieces: Vec<_> = wanted.iter().zip(copies).filter_map(placed).collect();
        let is_complete = pieces.len() == wanted.len();
        if !pieces.is_empty() {
            DecisionRow::RepairFromPeer.record();
            self.journal.rewrite(pieces).await.map_err(io::Error::other)?;
            findings.repaired = true;
        }
        Ok(is_complete)
    }
}

async fn examine(journal: &Journal, location: RecordLocation) -> io::Result<Stored> {
    let crc = match journal.read_records(&[location]).await {
        Ok(payloads) => {
            let body_len = body_len(&decode_entry(&payloads[0])?);
            return Ok(Stored::Intact { body_len });
        }
        Err(JournalError::Damaged { .. }) => journal.payload_crc(location).await,
        Err(error) => Err(error),
    };
    match crc {
        Ok(crc32c) => Ok(Stored::CorruptPayload { crc32c }),
        Err(JournalError::Damaged { .. }) => Ok(Stored::CorruptHeader),
        Err(JournalError::Freed { .. }) => Ok(Stored::Freed),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Chunks, and the range of keys that is still to be scanned.
type ChunkPage = (Vec<(Wanted, Chunk)>, Option<KeyRange>);

/// The chunks of a range of keys that overlap an extent, about as many as fit into a request. Scans rows, so it must
/// not run on a thread of the runtime.
fn chunks_in(machine: &StateMachine, mut range: KeyRange, extent: Extent) -> io::Result<ChunkPage> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let overlapping = |chunk: ChunkRef| {
        let position = chunk.location.in_journal();
        position.filter(|position| Extent::new(*position, chunk.len.into()).overlaps(extent))
    };
    loop {
        let page = machine.index.scan(&range.from, &range.to, PAGE.get())?;
        for (key, value) in &page {
            if overlapping(ChunkRef::decode(value)?).is_none() {
                continue;
            }
            if found.len() >= REQUEST_ITEMS.get() || bytes >= REQUEST_BYTES {
                range.from = key.clone();
                return Ok((found, Some(range)));
            }
            // Parts are repaired singly: a peer may have trimmed others, or have other corrupt ones.
            for LocatedChunk {
                incarnation,
                end,
                chunk,
            } in LocatedChunk::decode(key, value)?.parts()
            {
                let Some(position) = overlapping(ChunkRef::from(&chunk)) else {
                    continue;
                };
                let (end, len) = (end.0, chunk.len);
                bytes += u64::from(len);
                let wanted = Wanted {
                    item: Item::Bytes { incarnation, end, len },
                    position,
                    len,
                    crc32c: chunk.crc32c,
                };
                found.push((wanted, chunk));
            }
        }
        match page.last() {
            Some((last, _)) if page.len() == PAGE.get() => range.from = next_key(last),
            _ => return Ok((found, None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use futures_util::FutureExt;

    use super::*;
    use crate::replication::{
        Copies,
        snapshot::incoming::IncomingSnapshot,
        state_machine::{apply::tests::with_log_async, position::meta_of},
        tests::{LossyIndex, assert_fails, create},
    };

    #[test]
    fn an_attempt_has_no_result_if_a_read_fails_or_a_raft_snapshot_replaces_the_rows() {
        let index = LossyIndex::new();
        with_log_async(index.clone(), &[create("a", b"data")], async |machine, entries| {
            machine.apply(entries).unwrap();
            let repairer = Repairer {
                machines: vec![machine.clone()],
                journal: machine.journal.clone(),
                transport: Arc::new(Copies::default()),
                deadline: Duration::ZERO,
                suspects: Arc::default(),
                scrubbing: tokio::sync::Mutex::default(),
                reviews: crate::replication::repair::reviews::Reviews::default(),
                duties: crate::replication::Duties::default(),
                donations: crate::replication::repair::donor::Donations::default(),
            };
            let nowhere = RecordLocation::NOWHERE;
            let cause = JournalError::Nowhere {
                position: nowhere.position,
            };
            assert_fails(repairer.examine(nowhere).await, &cause.to_string());

            let (extent, mut findings) = (
                machine.log.state().slot(0).unwrap().location.extent(),
                Findings::default(),
            );
            let mut repairing = pin!(repairer.repair_chunks(machine, extent, &mut findings));
            {
                let _blocks_the_scan = index.inner.lock().unwrap();
                assert!((&mut repairing).now_or_never().is_none());
            }
            let position = machine.state().position().clone();
            machine
                .install(
                    IncomingSnapshot::begin(machine, 1, position.clone()),
                    &meta_of(&position),
                )
                .unwrap();
            assert_fails(repairing.await, "a Raft snapshot was installed during the scan");
        });
    }
}
