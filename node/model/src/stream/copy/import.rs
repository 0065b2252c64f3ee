//! Imports: appends with their commit times, and the state of their writers, in one command.
//!
//! An import may be repeated, and a repetition may arrive after later imports. That is safe because data is stored only
//! at the tail, and producers, `Stream-Seq` and the close only move forward.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::state::{AppendInfo, PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, ProducerInfo, WriterState};
use crate::stream::limits::{PRODUCER_ID_BYTES_MAX, PRODUCER_NUMBER_MAX, STREAM_SEQ_BYTES_MAX};
use crate::stream::row::{CopySource, ProducerState};

/// The next part of a copy. The command's body has the bytes of its appends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The sender vouches that the bytes before `offset` are those of this stream too.
    pub source: CopySource,
    /// The source's [`WriterState::created_at_ms`], which retention needs before the last import.
    #[serde(default)]
    pub created_at_ms: u64,
    /// Where the appends begin: the tail that the sender expects.
    pub offset: u64,
    /// The appends, in order.
    #[serde(default)]
    pub appends: Vec<AppendInfo>,
    /// Producers whose last append is among these or earlier ones.
    #[serde(default)]
    pub producers: Vec<ProducerInfo>,
    /// Set in the last import of a pass.
    pub finish: Option<WriterState>,
    /// Whether the copy keeps where its imported data ends. The node sets it, and the version of the command stores it.
    #[serde(skip)]
    pub records_end: bool,
}

/// What an import stores besides the stream's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The appends of the stored body, with their final times.
    pub appends: Vec<AppendInfo>,
    /// The producers that have changed, by id.
    pub producers: BTreeMap<String, ProducerState>,
}

/// Why an import is invalid for any stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadImport {
    #[error("it has more than {PAGE_APPENDS_MAX} appends or {PAGE_PRODUCERS_MAX} producers")]
    TooMany,
    #[error("the lengths of its appends must be positive, and add up to the length of its data")]
    Lengths,
    #[error("a producer has an id or a number that is not valid in a header")]
    Producer,
    #[error("the last append of a producer is beyond the end of its data")]
    ProducerAhead,
    #[error("stream_seq is not a valid Stream-Seq")]
    StreamSeq,
    #[error("close_reason and closed_by require closed")]
    NotClosed,
}

impl Import {
    /// Checks it for a body of this length.
    ///
    /// # Errors
    /// See [`BadImport`].
    pub fn check(&self, body_len: u64) -> Result<(), BadImport> {
        let require = |holds: bool, bad| if holds { Ok(()) } else { Err(bad) };
        let is_producer = |id: &str, epoch: u64, seq: u64| {
            is_header_value(id, PRODUCER_ID_BYTES_MAX) && epoch.max(seq) <= PRODUCER_NUMBER_MAX
        };
        let fits = self.appends.len() <= PAGE_APPENDS_MAX && self.producers.len() <= PAGE_PRODUCERS_MAX;
        require(fits, BadImport::TooMany)?;
        require(self.appends.iter().all(|append| append.len > 0), BadImport::Lengths)?;
        require(AppendInfo::total_len(&self.appends) == body_len, BadImport::Lengths)?;
        let end = self.offset.saturating_add(body_len);
        let may_close = self.finish.as_ref().is_none_or(|finish| finish.closed);
        for producer in &self.producers {
            require(
                is_producer(&producer.id, producer.epoch, producer.seq),
                BadImport::Producer,
            )?;
            require(producer.is_within(end, may_close), BadImport::ProducerAhead)?;
        }
        let Some(finish) = &self.finish else { return Ok(()) };
        if let Some(seq) = &finish.stream_seq {
            require(is_header_value(seq, STREAM_SEQ_BYTES_MAX), BadImport::StreamSeq)?;
        }
        if let Some(by) = &finish.closed_by {
            require(is_producer(&by.id, by.epoch, by.seq), BadImport::Producer)?;
        }
        let describes_close = finish.close_reason.is_some() || finish.closed_by.is_some();
        require(finish.closed || !describes_close, BadImport::NotClosed)
    }
}

/// Responses repeat these values in headers, and the ids of rows use NUL as a separator.
fn is_header_value(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && text.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control())
}
