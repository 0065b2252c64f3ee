//! Check of the response to a range request, so that an incomplete body is detected.

use std::{io, ops::Range, time::Duration};

/// Why the response to a range request is unusable.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum RangeError {
    #[error("requested bytes {requested:?}, but the object store returned the whole object")]
    Ignored { requested: Range<u64> },
    #[error("invalid Content-Range {0:?}")]
    InvalidHeader(String),
    #[error("requested bytes {requested:?}, but the object store returned {content_range:?} with length {length:?}")]
    Mismatch {
        requested: Range<u64>,
        content_range: String,
        length: Option<u64>,
    },
    #[error("a body of {0} bytes does not fit into memory")]
    TooLarge(u64),
    #[error("the body exceeds its declared length of {length} bytes")]
    Overlong { length: usize },
    #[error("the body ended after {received} of {length} bytes")]
    Truncated { received: usize, length: usize },
    #[error("reading the body failed after {received} of {length} bytes: {cause}")]
    Interrupted {
        received: usize,
        length: usize,
        cause: String,
    },
    #[error("reading the body of {length} bytes timed out after {timeout:?}")]
    TimedOut { length: usize, timeout: Duration },
}

impl RangeError {
    pub(super) fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Ignored { .. } | Self::InvalidHeader(_) | Self::Mismatch { .. } | Self::TooLarge(_) => {
                io::ErrorKind::InvalidData
            }
            Self::Overlong { .. } | Self::Truncated { .. } | Self::Interrupted { .. } => io::ErrorKind::UnexpectedEof,
            Self::TimedOut { .. } => io::ErrorKind::TimedOut,
        }
    }
}

/// The length of the body for the range `requested`, which isn't empty. Only the end of the object may make it shorter.
///
/// # Errors
/// Why the response is wrong. A store that ignores ranges must not return other bytes than the requested ones.
pub(super) fn body_length(
    content_range: Option<&str>,
    length: Option<i64>,
    requested: &Range<u64>,
) -> Result<usize, RangeError> {
    let length = length.and_then(|length| u64::try_from(length).ok());
    let Some(content_range) = content_range else {
        return match length {
            // Some stores respond like this if the object is empty or the range covers it.
            Some(length) if length == 0 || (requested.start == 0 && length <= requested.end) => fit(length),
            _ => Err(RangeError::Ignored {
                requested: requested.clone(),
            }),
        };
    };
    let (first, last, total) =
        parse(content_range).ok_or_else(|| RangeError::InvalidHeader(content_range.to_owned()))?;
    let end = requested.end.min(total);
    let count = end.saturating_sub(requested.start);
    let is_requested = first == requested.start && last.checked_add(1) == Some(end);
    if !is_requested || length.is_some_and(|length| length != count) {
        return Err(RangeError::Mismatch {
            requested: requested.clone(),
            content_range: content_range.to_owned(),
            length,
        });
    }
    fit(count)
}

fn fit(length: u64) -> Result<usize, RangeError> {
    usize::try_from(length).map_err(|_| RangeError::TooLarge(length))
}

/// Parses `bytes 3-7/20` into the first byte, the last byte and the length of the object, which is `u64::MAX` if it is unknown (`*`).
fn parse(content_range: &str) -> Option<(u64, u64, u64)> {
    let (range, total) = content_range.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let total = if total == "*" { u64::MAX } else { total.parse().ok()? };
    Some((first.parse().ok()?, last.parse().ok()?, total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_object_cuts_a_range() {
        let cases: [(Option<&str>, Option<i64>, _, _); 14] = [
            (Some("bytes 3-7/20"), Some(5), 3..8, Some(5)),
            (Some("bytes 3-7/20"), None, 3..8, Some(5)),
            (Some("bytes 3-19/20"), Some(17), 3..99, Some(17)),
            (Some("bytes 3-7/*"), Some(5), 3..8, Some(5)),
            (Some("bytes 3-6/20"), Some(4), 3..8, None),
            (Some("bytes 3-7/20"), Some(4), 3..8, None),
            (Some("bytes 0-7/20"), Some(8), 3..8, None),
            (Some("bytes 3-9/20"), Some(7), 3..8, None),
            (Some("bytes 3-18446744073709551615/*"), None, 3..8, None),
            (Some("lines 3-7/20"), Some(5), 3..8, None),
            (None, Some(0), 3..8, Some(0)),
            (None, Some(6), 0..8, Some(6)),
            (None, Some(20), 0..8, None),
            (None, Some(5), 3..8, None),
        ];
        for (content_range, length, requested, expected) in cases {
            let found = body_length(content_range, length, &requested);
            assert_eq!(
                found.clone().ok(),
                expected,
                "{content_range:?} for {requested:?}: {found:?}"
            );
        }
    }
}
