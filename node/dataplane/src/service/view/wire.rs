//! Payloads of [`Message::Query`](node_membership::peer::Message::Query).
//!
//! ```text
//! request    u8 version | u64 floor, big-endian | name (postcard) | arguments (postcard)
//! response   head (postcard) | output, unless the head has an error
//! ```

use std::sync::Arc;

use bytes::{Buf, Bytes};
use node_membership::peer::NotExecuted;
use node_model::stream::{History, StreamRow};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::service::error::ReadFailure;

const VERSION: u8 = 1;

/// The longest request that is decoded.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// A payload cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed query or response")]
pub(super) struct Malformed;

impl From<Malformed> for NotExecuted {
    fn from(error: Malformed) -> Self {
        Self(error.to_string())
    }
}

/// A request, as the replica receives it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// The replica must have applied this many entries.
    pub(super) floor: u64,
    pub(super) name: String,
    pub(super) arguments: Bytes,
}

/// The state of the replica after it ran a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// The output reflects no entry from this index on.
    pub(super) applied_next: u64,
    pub(super) history: Option<History>,
    pub(super) error: Option<ReadFailure>,
}

/// A stream row in the arguments or the output of a query. `StreamRow` itself omits its JSON mode when it is serialized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WireRow(pub(crate) Arc<StreamRow>);

impl Serialize for WireRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.encode())
    }
}

impl<'de> Deserialize<'de> for WireRow {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let row = StreamRow::decode(<&[u8]>::deserialize(deserializer)?);
        Ok(Self(Arc::new(row.map_err(serde::de::Error::custom)?)))
    }
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    let encoded = postcard::to_vec(value);
    encoded.expect("queries and their outputs have known lengths").into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(Malformed),
    }
}

/// Decodes a value, and returns the bytes after it.
fn take<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), Malformed> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|_| Malformed)?;
    Ok((value, bytes.slice(bytes.len() - rest.len()..)))
}

/// The part of a request that does not depend on when it is sent.
pub(super) fn encode_query(name: &str, arguments: &impl Serialize) -> Bytes {
    encode(&(name, arguments))
}

pub(super) fn encode_request(floor: u64, query: Bytes) -> Vec<Bytes> {
    vec![[&[VERSION][..], &floor.to_be_bytes()].concat().into(), query]
}

pub(super) fn decode_request(mut payload: Bytes) -> Result<Request, Malformed> {
    if payload.len() > REQUEST_BYTES_MAX || payload.try_get_u8() != Ok(VERSION) {
        return Err(Malformed);
    }
    let floor = payload.try_get_u64().map_err(|_| Malformed)?;
    let (name, arguments) = take(&payload)?;
    Ok(Request { floor, name, arguments })
}

pub(super) fn encode_response(head: &Head, mut output: Vec<Bytes>) -> Vec<Bytes> {
    output.insert(0, encode(head));
    output
}

pub(super) fn decode_response(payload: &Bytes) -> Result<(Head, Bytes), Malformed> {
    take(payload)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Golden: nodes of different releases exchange these payloads.
    #[test]
    fn payloads_are_stable() {
        let request = encode_request(258, encode_query("row", &7_u8)).concat();
        assert_eq!(request, b"\x01\0\0\0\0\0\0\x01\x02\x03row\x07");
        let expected = Request {
            floor: 258,
            name: "row".to_owned(),
            arguments: Bytes::from_static(b"\x07"),
        };
        assert_eq!(decode_request(request.into()), Ok(expected));

        let head = Head {
            applied_next: 9,
            history: None,
            error: Some(ReadFailure::of("x")),
        };
        let response = encode_response(&head, vec![Bytes::from_static(b"ab")]).concat();
        assert_eq!(response, b"\x09\0\x01\x01x\0\0\0ab");
        assert_eq!(decode_response(&response.into()), Ok((head, Bytes::from_static(b"ab"))));
    }

    #[test]
    fn a_row_keeps_its_json_mode() {
        let row = WireRow(Arc::new(StreamRow {
            json_mode: true,
            ..StreamRow::new(1, "application/a+json".to_owned(), 0)
        }));
        assert_eq!(decode(&encode(&row)), Ok(row));
    }

    #[test]
    fn oversized_requests_other_versions_and_trailing_bytes_are_rejected() {
        let oversized = encode_request(0, encode_query("row", &"x".repeat(REQUEST_BYTES_MAX)));
        assert_eq!(decode_request(oversized.concat().into()), Err(Malformed));
        let newer = Bytes::from_static(b"\x02\0\0\0\0\0\0\0\0\x03row");
        assert_eq!(decode_request(newer), Err(Malformed));
        assert_eq!(decode::<u8>(b"\x07\x07"), Err(Malformed));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_decoded_without_a_panic(bytes in vec(any::<u8>(), 0..64)) {
            drop(decode_request([&[VERSION], &bytes[..]].concat().into()));
            drop(decode::<Vec<WireRow>>(&bytes));
            drop(decode_response(&bytes.into()));
        }
    }
}
