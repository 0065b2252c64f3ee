//! Decides whether an existing stream may receive the rest of a source.

use bytes::{Buf, Bytes};
use node_model::stream::same_content_type;

use super::{SourceStream, StreamInfo};
use crate::Failure;

/// How an existing stream relates to the source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// It equals the source, or an earlier state of it.
    Prefix,
    /// It has the source's data, and has since been appended to or closed.
    Ahead,
    Differs(String),
}

/// `is_copy`: all its data is known to come from this incarnation of the source. It is then compared only with
/// `verify`.
pub(super) async fn relate(
    (source, ours): (&mut dyn SourceStream, &StreamInfo),
    (existing, theirs): (&mut dyn SourceStream, &StreamInfo),
    is_copy: bool,
    verify: bool,
) -> Result<Relation, Failure> {
    if let Some(difference) = difference(ours, theirs, is_copy) {
        return Ok(Relation::Differs(difference));
    }
    let mut offset = if is_copy && !verify {
        theirs.tail()
    } else {
        ours.earliest_offset.max(theirs.earliest_offset)
    };
    let (mut expected, mut actual) = (Bytes::new(), Bytes::new());
    while offset < theirs.tail() {
        if expected.is_empty() {
            expected = source.read(offset).await?;
        }
        if expected.is_empty() {
            return Ok(Relation::Ahead);
        }
        if actual.is_empty() {
            actual = match existing.read(offset).await {
                Err(failure) if failure.status() == Some(400) => {
                    return Ok(Relation::Differs(format!("has no message at offset {offset}")));
                }
                result => result?,
            };
        }
        let len = expected.len().min(actual.len());
        if expected[..len] != actual[..len] {
            let equal = expected.iter().zip(actual.iter()).take_while(|(a, b)| a == b).count();
            return Ok(Relation::Differs(format!(
                "has other content at offset {}",
                offset + equal as u64
            )));
        }
        expected.advance(len);
        actual.advance(len);
        offset += len as u64;
    }
    Ok(if theirs.closed && !source.read(theirs.tail()).await?.is_empty() {
        Relation::Differs("is closed before the end of the source".to_owned())
    } else if theirs.tail() > ours.tail() || (theirs.closed && !ours.closed) {
        Relation::Ahead
    } else {
        Relation::Prefix
    })
}

/// What the metadata alone shows.
fn difference(source: &StreamInfo, existing: &StreamInfo, is_copy: bool) -> Option<String> {
    let (earliest, tail) = (existing.earliest_offset, existing.tail());
    let has_same_lifetime = source.ttl_seconds == existing.ttl_seconds && source.expires_at == existing.expires_at;
    Some(
        if !same_content_type(&source.content_type, &existing.content_type) || source.is_json() != existing.is_json() {
            format!("has another content type or mode ({})", existing.content_type)
        } else if source.incarnation.is_some() && !has_same_lifetime {
            // Other servers may report the remaining time, or spell the expiry differently.
            "has another lifetime".to_owned()
        } else if source.closed && existing.closed && source.close_reason != existing.close_reason {
            "has another close reason".to_owned()
        } else if earliest > source.earliest_offset && (!is_copy || existing.retention.is_none()) {
            format!("is trimmed up to offset {earliest}")
        } else if tail < source.earliest_offset || (tail == source.earliest_offset && earliest < tail && !is_copy) {
            format!(
                "ends at offset {tail}, and the source is trimmed up to {}",
                source.earliest_offset
            )
        } else {
            return None;
        },
    )
}
