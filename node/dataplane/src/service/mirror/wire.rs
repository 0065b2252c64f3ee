//! The payloads of [`Message::Wait`](node_membership::peer::Message::Wait), in postcard. Never reorder fields or variants.

use std::sync::Arc;

use bytes::Bytes;
use node_membership::peer::detach_short;
use node_model::stream::{Offset, StreamName, StreamPosition, StreamRow};
use node_raftstore::replication::ObservedRow;
use serde::{Deserialize, Serialize};

/// Far more than the longest name needs.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The payload cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed payload of a wait")]
pub(super) struct Malformed;

/// A long-poll. The replica keeps no state between two of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    /// The number of entries that the replica must have applied.
    pub(super) minimum: u64,
    pub(super) subject: Subject,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Subject {
    /// The response is a [`StreamNews`].
    Stream {
        stream: StreamName,
        /// The position in the caller's mirror.
        known: Option<StreamPosition>,
        /// Whether the replica waits for another position than `known`.
        holds: bool,
    },
    /// The replica waits for a stream with the prefix that was created at log index `since` or later. The response is a [`PrefixNews`].
    Prefix { bucket: String, prefix: String, since: u64 },
}

/// A stream, and its newest bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StreamNews {
    pub(super) observed_row: ObservedRow,
    /// Consecutive runs that end at the tail. Empty if the new bytes are many, or not in the replica's memory.
    pub(super) runs: Vec<Run>,
}

/// Consecutive bytes of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) from: Offset,
    pub(super) bytes: Bytes,
    /// The commit time of all of them. Only JSON streams have it, for envelopes.
    pub(super) time_ms: Option<u64>,
}

/// Precedes the bytes of the runs.
#[derive(Serialize, Deserialize)]
struct StreamHeader<'a> {
    /// As it is stored.
    #[serde(borrow)]
    row: Option<&'a [u8]>,
    applied_next: u64,
    now_ms: u64,
    /// The length and the commit time of each run.
    runs: Vec<(usize, Option<u64>)>,
}

/// The streams that were created with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PrefixNews {
    /// `None` if there are too many.
    pub(super) names: Option<Vec<String>>,
    /// The `since` of the next request: the applied entries before the streams were listed.
    pub(super) since: u64,
    /// The applied entries after they were listed.
    pub(super) applied_next: u64,
}

fn encode(value: &impl Serialize) -> Bytes {
    let encoded = postcard::to_vec(value);
    encoded.expect("postcard encodes every value with known lengths").into()
}

impl Request {
    pub(super) fn encode(&self) -> Vec<Bytes> {
        vec![encode(self)]
    }

    pub(super) fn decode(payload: &[u8]) -> Result<Self, Malformed> {
        if payload.len() > REQUEST_BYTES_MAX {
            return Err(Malformed);
        }
        postcard::from_bytes(payload).map_err(|_| Malformed)
    }
}

impl StreamNews {
    pub(super) fn encode(self) -> Vec<Bytes> {
        let row = self.observed_row.row.as_deref().map(StreamRow::encode);
        let header = StreamHeader {
            row: row.as_deref(),
            applied_next: self.observed_row.applied_next,
            now_ms: self.observed_row.now_ms,
            runs: self.runs.iter().map(|run| (run.bytes.len(), run.time_ms)).collect(),
        };
        let data = self.runs.into_iter().map(|run| run.bytes);
        std::iter::once(encode(&header)).chain(data).collect()
    }

    pub(super) fn decode(payload: &Bytes) -> Result<Self, Malformed> {
        let (header, data): (StreamHeader<'_>, _) = postcard::take_from_bytes(payload).map_err(|_| Malformed)?;
        let row = header.row.map(StreamRow::decode).transpose().map_err(|_| Malformed)?;
        let mut data = payload.slice(payload.len() - data.len()..);
        let tail = row.as_ref().map_or(0, |row| row.tail.0);
        let mut runs = Vec::with_capacity(header.runs.len());
        for (len, time_ms) in header.runs {
            if len == 0 || len > data.len() {
                return Err(Malformed);
            }
            let from = Offset(tail.checked_sub(data.len() as u64).ok_or(Malformed)?);
            let bytes = detach_short(data.split_to(len));
            runs.push(Run { from, bytes, time_ms });
        }
        if !data.is_empty() {
            return Err(Malformed);
        }
        let observed_row = ObservedRow {
            row: row.map(Arc::new),
            applied_next: header.applied_next,
            now_ms: header.now_ms,
        };
        Ok(Self { observed_row, runs })
    }
}

impl PrefixNews {
    pub(super) fn encode(&self) -> Vec<Bytes> {
        vec![encode(self)]
    }

    pub(super) fn decode(payload: &Bytes) -> Result<Self, Malformed> {
        postcard::from_bytes(payload).map_err(|_| Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn news(tail: u64) -> StreamNews {
        let row = StreamRow {
            tail: Offset(tail),
            json_mode: true,
            ..StreamRow::new(7, "application/a+json".into(), 0)
        };
        let run = |from, bytes: &'static str, time_ms| Run {
            from: Offset(from),
            bytes: bytes.into(),
            time_ms,
        };
        StreamNews {
            observed_row: ObservedRow {
                row: Some(Arc::new(row)),
                applied_next: 20,
                now_ms: 1_000,
            },
            runs: vec![run(5, "1\n", Some(900)), run(7, "22\n", None)],
        }
    }

    #[test]
    fn a_response_keeps_its_row_and_the_offsets_of_its_runs() {
        let payload = Bytes::from(news(10).encode().concat());
        assert_eq!(StreamNews::decode(&payload), Ok(news(10)));
    }

    #[test]
    fn a_response_whose_runs_do_not_fit_is_malformed() {
        let payload = Bytes::from(news(10).encode().concat());
        for len in 0..payload.len() {
            assert_eq!(StreamNews::decode(&payload.slice(..len)), Err(Malformed), "{len} bytes");
        }
        let longer = Bytes::from([&payload[..], b"x"].concat());
        assert_eq!(StreamNews::decode(&longer), Err(Malformed));
        let before_the_start = Bytes::from(news(4).encode().concat());
        assert_eq!(StreamNews::decode(&before_the_start), Err(Malformed));
    }

    /// Golden: nodes of different releases exchange these.
    #[test]
    fn requests_are_stable() {
        let stream = Subject::Stream {
            stream: StreamName::from_parts("b", "s"),
            known: news(10).observed_row.position(),
            holds: true,
        };
        let prefix = Subject::Prefix {
            bucket: "b".into(),
            prefix: "p".into(),
            since: 3,
        };
        let table: [(Subject, &[u8]); 2] = [
            (stream, b"\x09\x00\x01b\x01s\x01\x07\x00\x0a\x00\x01"),
            (prefix, b"\x09\x01\x01b\x01p\x03"),
        ];
        for (subject, bytes) in table {
            let request = Request { minimum: 9, subject };
            assert_eq!(request.encode().concat(), bytes);
            assert_eq!(Request::decode(bytes), Ok(request));
        }
    }
}
