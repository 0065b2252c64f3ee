//! Payloads of the Raft messages in [`Message`](node_membership::peer::Message), and their encoding.
//!
//! ```text
//! request   u8 version | varint head length | head (postcard) | tail
//! answer    u8 version | postcard
//! ```
//! The tail holds what must not be copied: encoded entries, or bytes of a snapshot.

use bytes::Bytes;
use node_membership::peer::detach_short;
use node_model::stream::{BadFormat, ObjectId, versioned};
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendError, AppendResult};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::replication::{
    adapter::{
        shapes,
        types::{LogId, Types, Vote},
    },
    log::codec::{EntryEncoder, damaged, decode_entry, entry_len, strip_version, take_varint},
    state_machine::position::AppliedPosition,
    transport::packed::PackedRuns,
    transport::runs::{ColdRun, Run, with_frames, with_times},
};

/// Version byte of all requests and answers.
const VERSION: u8 = 1;

/// Heads up to this length are encoded on the stack.
const SHORT: usize = 256;

/// AppendEntries of openraft.
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
/// RequestVote of openraft.
pub(crate) type VoteRequest = openraft::raft::VoteRequest<Types>;
/// The answer to it.
pub(crate) type VoteResponse = openraft::raft::VoteResponse<Types>;
/// Transfer of leadership of openraft.
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<Types>;
/// The answer to it.
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<Types>;
#[cfg(test)]
type TransferRefusal = openraft::raft::TransferLeaderError<Types>;

#[derive(Serialize, Deserialize)]
struct AppendHead {
    #[serde(with = "shapes")]
    vote: Vote,
    #[serde(with = "shapes")]
    prev: Option<LogId>,
    #[serde(with = "shapes")]
    commit: Option<LogId>,
    lens: Vec<u32>,
}

/// One piece of a snapshot. Its bytes are in the tail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// The leader's vote.
    #[serde(with = "shapes")]
    pub(crate) vote: Vote,
    /// The sender's number for this transfer.
    pub(crate) id: u64,
    /// 0, 1, 2, …
    pub(crate) number: u64,
    pub(crate) content: PieceContent,
}

/// The content of a piece.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PieceContent {
    /// The first piece: the position of the state.
    Begin(AppliedPosition),
    /// The tail is a block of rows.
    Rows,
    /// The tail holds these runs.
    Bytes { runs: Vec<Run> },
    /// The last piece: install the snapshot.
    End,
    /// Runs that are in the cold store. Like `TimedCold` and `FramedCold`, it occurs only in stored backups.
    Cold { runs: Vec<ColdRun> },
    /// Objects of the cold store, and how many bytes were written to each.
    Objects { lens: Vec<(ObjectId, u64)> },
    /// As `Bytes`, with commit times.
    TimedBytes {
        #[serde(with = "with_times")]
        runs: Vec<Run>,
    },
    /// As `Cold`, with commit times.
    TimedCold {
        #[serde(with = "with_times")]
        runs: Vec<ColdRun>,
    },
    /// As `TimedCold`, with frame lengths.
    FramedCold {
        #[serde(with = "with_frames")]
        runs: Vec<ColdRun>,
    },
    /// As `FramedCold`, in a compact form.
    PackedCold { runs: PackedRuns },
}

impl PieceContent {
    /// Runs in the tail, in the oldest form that can hold them.
    pub(crate) fn bytes(runs: Vec<Run>) -> Self {
        match runs.iter().any(|run| run.time_ms.is_some()) {
            true => Self::TimedBytes { runs },
            false => Self::Bytes { runs },
        }
    }
}

/// The answer to a piece.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PieceReply {
    /// Send the next one.
    Next,
    /// The snapshot is installed, or not needed. This is the receiver's vote.
    Done(#[serde(with = "shapes")] Vote),
    /// The receiver has a higher vote.
    Higher(#[serde(with = "shapes")] Vote),
    /// The receiver cannot continue this transfer: send the snapshot from the start.
    Restart(String),
}

/// Runs of bytes of a snapshot that the receiver may have. Sent after the first piece.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The sender's number for this transfer.
    pub(crate) id: u64,
    pub(crate) runs: Vec<Run>,
}

impl Offer {
    /// The request. If any run has a commit time, the tail holds that of each.
    pub(crate) fn encode(&self) -> Vec<Bytes> {
        let times: Vec<Option<u64>> = self.runs.iter().map(|run| run.time_ms).collect();
        match times.iter().any(Option::is_some) {
            true => encode(self, vec![versioned::encode(VERSION, &times).into()]),
            false => encode(self, Vec::new()),
        }
    }

    /// Reads what [`Offer::encode`] wrote.
    ///
    /// # Errors
    /// When it is of an unknown version or malformed.
    pub(crate) fn decode(payload: &Bytes) -> Result<Self, BadFormat> {
        let (mut offer, tail) = decode::<Self>("offer", payload)?;
        if !tail.is_empty() {
            let times: Vec<Option<u64>> = versioned::decode("offer", VERSION, &tail)?;
            if times.len() != offer.runs.len() {
                let because = format!("{} commit times for {} runs", times.len(), offer.runs.len());
                return Err(damaged("offer", because));
            }
            for (run, time_ms) in offer.runs.iter_mut().zip(times) {
                run.time_ms = time_ms;
            }
        }
        Ok(offer)
    }
}

/// The answer to an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OfferReply {
    /// The receiver has these, by their places in the offer. The others are to be sent.
    Present(Vec<u32>),
    /// The receiver has nothing from before: further offers are pointless.
    Nothing,
}

/// Encodes AppendEntries. The bodies are shared, not copied.
pub(crate) fn encode_append(request: &AppendRequest) -> Vec<Bytes> {
    // The head is inserted at the front.
    let mut tail = Vec::with_capacity(1 + 2 * request.entries.len());
    let mut encoder = EntryEncoder::new(request.entries.len());
    let mut lens = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let first = tail.len();
        tail.extend(encoder.encode(entry));
        lens.push(entry_len(&tail[first..]) as u32);
    }
    let head = AppendHead {
        vote: request.vote,
        prev: request.prev_log_id,
        commit: request.leader_commit,
        lens,
    };
    encode(&head, tail)
}

/// Reads what [`encode_append`] wrote. Long entries are slices of it.
///
/// # Errors
/// When it is of an unknown version or makes no sense.
pub(crate) fn decode_append(payload: &Bytes) -> Result<AppendRequest, BadFormat> {
    let (head, mut tail): (AppendHead, Bytes) = decode("AppendEntries", payload)?;
    let mut entries = Vec::with_capacity(head.lens.len().min(1 << 16));
    for len in head.lens {
        if tail.len() < len as usize {
            return Err(damaged("AppendEntries", "truncated"));
        }
        entries.push(decode_entry(&detach_short(tail.split_to(len as usize)))?);
    }
    if !tail.is_empty() {
        return Err(damaged("AppendEntries", format!("{} trailing bytes", tail.len())));
    }
    Ok(AppendRequest {
        vote: head.vote,
        prev_log_id: head.prev,
        entries,
        leader_commit: head.commit,
    })
}

/// The result of AppendEntries on the wire. It has no log ids that the request has, and no conflict hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    PartialSuccess(#[serde(with = "shapes")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "shapes")] Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    /// openraft accepts all entries of a request or none.
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// The result of a request for the entries after `prev`, up to `last`.
    ///
    /// # Errors
    /// If it reports a conflict with the start of the log.
    pub(crate) fn into_result(
        self,
        prev: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Ok(match (self, prev) {
            (Self::Success, _) => Ok(last),
            (Self::PartialSuccess(upto), _) => Ok(upto),
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Self::Conflict, None) => {
                let error = damaged("AppendEntries response", "conflict without a previous entry");
                return Err(RPCError::Network(NetworkError::new(&error)));
            }
        })
    }
}

/// The response to AppendEntries.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Appended {
    pub(crate) response: AppendResponse,
    /// Whether the follower can wait for commits until the next entries.
    pub(crate) may_delay_commits: bool,
}

impl Appended {
    pub(crate) fn encode(self) -> Vec<Bytes> {
        encode_answer(&self)
    }

    /// # Errors
    /// When it is of an unknown version or malformed.
    pub(crate) fn decode(payload: &[u8]) -> Result<Self, BadFormat> {
        decode_answer("AppendEntries response", payload)
    }
}

/// Encodes a request: a head, then a tail.
pub(crate) fn encode(head: &impl Serialize, mut tail: Vec<Bytes>) -> Vec<Bytes> {
    let mut encoded = SmallVec::<u8, SHORT>::new();
    postcard::to_extend(head, &mut encoded).expect("plain data in memory always serialises");
    // postcard prefixes bytes with their length as a varint.
    tail.insert(0, versioned::encode(VERSION, &&encoded[..]).into());
    tail
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// When it is of an unknown version or makes no sense.
pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, payload: &Bytes) -> Result<(T, Bytes), BadFormat> {
    let mut rest = strip_version(what, VERSION, payload)?;
    let len = take_varint(&mut rest).filter(|len| *len <= rest.len() as u64);
    let len = len.ok_or_else(|| damaged(what, "truncated"))? as usize;
    let head = postcard::from_bytes(&rest[..len]).map_err(|error| damaged(what, versioned::explain(error)))?;
    let tail_at = payload.len() - rest.len() + len;
    Ok((head, payload.slice(tail_at..)))
}

/// Encodes an answer.
pub(crate) fn encode_answer(answer: &impl Serialize) -> Vec<Bytes> {
    vec![versioned::encode(VERSION, answer).into()]
}

/// Reads what [`encode_answer`] wrote.
///
/// # Errors
/// When it is of an unknown version or makes no sense.
pub(crate) fn decode_answer<T: DeserializeOwned>(what: &'static str, payload: &[u8]) -> Result<T, BadFormat> {
    postcard::from_bytes(strip_version(what, VERSION, payload)?)
        .map_err(|error| damaged(what, versioned::explain(error)))
}

#[cfg(test)]
mod tests;
