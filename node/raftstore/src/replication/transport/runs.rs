//! Runs of bytes in a snapshot, as they are described between nodes and in backups.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::journal::Position;

use crate::keys::{Chunk, CommitTimes, Location, ObjectLocation};
use crate::replication::state_machine::rows::LocatedChunk;

/// A run of bytes that the sender has in its journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) incarnation: u64,
    pub(crate) end: u64,
    pub(crate) len: u32,
    pub(crate) crc32c: u32,
    pub(crate) ends: bool,
    /// Sent only in the forms of log format 6: see [`with_times`].
    #[serde(skip)]
    pub(crate) time_ms: Option<u64>,
}

impl Run {
    pub(crate) fn of(located: &LocatedChunk) -> Self {
        Self {
            incarnation: located.incarnation,
            end: located.end.0,
            len: located.chunk.len,
            crc32c: located.chunk.crc32c,
            ends: located.chunk.ends,
            time_ms: located.chunk.part_times().next().flatten(),
        }
    }

    /// Its chunk, if it is at this position of the receiver's journal.
    pub(crate) fn chunk(&self, position: Position) -> Chunk {
        Chunk {
            location: Location::Journal(position),
            len: self.len,
            crc32c: self.crc32c,
            ends: self.ends,
            cuts: Vec::new(),
            checksums: Vec::new(),
            times: CommitTimes::single(self.time_ms),
        }
    }
}

/// A run of bytes in the cold store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColdRun {
    pub(crate) incarnation: u64,
    pub(crate) end: u64,
    pub(crate) location: ObjectLocation,
    len: u32,
    crc32c: u32,
    ends: bool,
    pub(super) cuts: Vec<u32>,
    /// As [`Run::time_ms`].
    #[serde(skip)]
    pub(crate) times: CommitTimes,
}

impl ColdRun {
    /// `None`: the chunk is in the journal.
    pub(crate) fn of(located: &LocatedChunk) -> Option<Self> {
        let chunk = &located.chunk;
        let Location::Cold(location) = chunk.location else {
            return None;
        };
        Some(Self {
            incarnation: located.incarnation,
            end: located.end.0,
            location,
            len: chunk.len,
            crc32c: chunk.crc32c,
            ends: chunk.ends,
            cuts: chunk.cuts.clone(),
            times: chunk.times.clone(),
        })
    }

    pub(crate) fn into_chunk(self) -> Chunk {
        Chunk {
            location: Location::Cold(self.location),
            len: self.len,
            crc32c: self.crc32c,
            ends: self.ends,
            cuts: self.cuts,
            checksums: Vec::new(),
            times: self.times,
        }
    }
}

/// A run whose commit times are not part of its own encoding, which is older than they are.
pub(super) trait Timed: Serialize + DeserializeOwned {
    type Times: Serialize + DeserializeOwned;

    fn times(&self) -> &Self::Times;

    fn with_times(self, times: Self::Times) -> Self;
}

impl Timed for Run {
    type Times = Option<u64>;

    fn times(&self) -> &Self::Times {
        &self.time_ms
    }

    fn with_times(self, time_ms: Self::Times) -> Self {
        Self { time_ms, ..self }
    }
}

impl Timed for ColdRun {
    type Times = CommitTimes;

    fn times(&self) -> &Self::Times {
        &self.times
    }

    fn with_times(self, times: Self::Times) -> Self {
        Self { times, ..self }
    }
}

/// For `#[serde(with)]`: runs, each followed by its commit times.
pub(super) mod with_times {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Timed;

    pub(in crate::replication::transport) fn serialize<R: Timed, S: Serializer>(
        runs: &[R],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(runs.iter().map(|run| (run, run.times())))
    }

    pub(in crate::replication::transport) fn deserialize<'de, R: Timed, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<R>, D::Error> {
        let runs = Vec::<(R, R::Times)>::deserialize(deserializer)?;
        Ok(runs.into_iter().map(|(run, times)| run.with_times(times)).collect())
    }
}

/// For `#[serde(with)]`: cold runs, each followed by its commit times and its frame length.
pub(super) mod with_frames {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{ColdRun, Timed};

    pub(in crate::replication::transport) fn serialize<S: Serializer>(
        runs: &[ColdRun],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(runs.iter().map(|run| (run, &run.times, run.location.frame_len)))
    }

    pub(in crate::replication::transport) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<ColdRun>, D::Error> {
        let complete = |(mut run, times, frame_len): (ColdRun, _, _)| {
            run.location.frame_len = frame_len;
            run.with_times(times)
        };
        Ok(Vec::deserialize(deserializer)?.into_iter().map(complete).collect())
    }
}
