//! Which stream is a copy of which.
//!
//! The server records the origin of a copy with history. Any other copy is written by a producer whose id names the
//! source's incarnation, and whose epoch is the offset at which the write ends.

use node_dataplane::copy_api::{CopyOrigin, CopySource, CopyStatus, Page};

use crate::StreamInfo;

const PRODUCER_PREFIX: &str = "holdfast-copy-";
/// `!` is the lowest character with which the value of a header can begin.
const SEQ_PREFIX: &str = "!!holdfast-copy-";

/// The producer that copies `source` without history.
pub(crate) fn producer_id(source: &StreamInfo) -> String {
    format!(
        "{PRODUCER_PREFIX}{}",
        source.incarnation.as_deref().unwrap_or("unknown")
    )
}

/// Its epoch for the write that leads to this state.
pub(crate) fn epoch(tail: u64, is_closed: bool) -> u64 {
    tail + u64::from(is_closed)
}

/// The `Stream-Seq` for the write with this epoch. It sorts before those of clients, so the server rejects the write
/// after a client's claim, and accepts any claim after the write.
pub(crate) fn stream_seq(epoch: u64) -> String {
    format!("{SEQ_PREFIX}{epoch:020}")
}

/// Whether it is a result of [`stream_seq`].
pub(crate) fn is_own_stream_seq(seq: &str) -> bool {
    seq.starts_with(SEQ_PREFIX)
}

/// The origin of a copy without history.
pub(crate) fn plain_origin(incarnation: u64, status: CopyStatus) -> CopyOrigin {
    CopyOrigin {
        source: CopySource {
            cluster: None,
            incarnation,
        },
        status,
        fingerprint: None,
    }
}

/// The origin of a stream, by either kind of record.
pub(crate) fn origin(page: &Page) -> Option<CopyOrigin> {
    let current = epoch(page.stream.tail_offset, page.stream.writer.closed);
    // A claim moves neither the tail nor the producer. Only an import can have brought a client's `Stream-Seq` along.
    let is_claimed = page.stream.version.origin.is_none() && StreamInfo::from(&page.stream).stream_seq().is_some();
    let plain = page.producers.producers.iter().filter_map(|producer| {
        let incarnation = producer.id.strip_prefix(PRODUCER_PREFIX)?.parse().ok()?;
        let is_last = producer.epoch == current && !is_claimed;
        Some(plain_origin(
            incarnation,
            if is_last {
                CopyStatus::Partial
            } else {
                CopyStatus::Modified
            },
        ))
    });
    // To the server, a run without history is a client that modifies the copy.
    let origins = page.stream.version.origin.into_iter().chain(plain);
    origins.min_by_key(|origin| origin.status == CopyStatus::Modified)
}

/// The incarnation that has provided all data of a stream.
pub(crate) fn sole_source(origin: Option<CopyOrigin>) -> Option<u64> {
    Some(
        origin
            .filter(|origin| origin.status != CopyStatus::Modified)?
            .source
            .incarnation,
    )
}

/// Whether all data of a stream came from this cluster. A copy without history does not record its cluster.
pub(crate) fn is_unmodified_copy_from(origin: Option<CopyOrigin>, cluster: Option<u64>) -> bool {
    let recorded = origin.and_then(|origin| origin.source.cluster);
    sole_source(origin).is_some() && (recorded.is_none() || recorded == cluster)
}

/// What one side of a transfer has under a name. Each part may be unknown or absent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Side {
    pub(crate) cluster: Option<u64>,
    pub(crate) incarnation: Option<u64>,
    pub(crate) origin: Option<CopyOrigin>,
}

impl Side {
    fn is_copy_of(self, other: Self) -> bool {
        self.origin
            .is_some_and(|origin| Some(origin.source.incarnation) == other.incarnation)
    }

    fn is_from_cluster_of(self, other: Self) -> bool {
        let cluster = self.origin.and_then(|origin| origin.source.cluster);
        cluster.is_some() && cluster == other.cluster && cluster != self.cluster
    }
}

/// How many streams earlier runs have copied in the direction of this transfer, and against it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Direction {
    forward: u64,
    pub(crate) backward: u64,
}

impl Direction {
    pub(crate) fn add(&mut self, source: Side, destination: Side) {
        let (forward, backward) = match (destination.is_copy_of(source), source.is_copy_of(destination)) {
            // The original may have been deleted since.
            (false, false) => (
                destination.is_from_cluster_of(source),
                source.is_from_cluster_of(destination),
            ),
            exact => exact,
        };
        self.forward += u64::from(forward);
        self.backward += u64::from(backward);
    }

    /// The majority decides, so that a few streams that were fetched back from a mirror do not stop its next run.
    pub(crate) fn is_reversed(self) -> bool {
        self.backward > 0 && self.backward >= self.forward
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn original(cluster: u64, incarnation: u64) -> Side {
        Side {
            cluster: Some(cluster),
            incarnation: Some(incarnation),
            origin: None,
        }
    }

    fn copy(cluster: u64, incarnation: u64, of: Side) -> Side {
        let mut origin = plain_origin(of.incarnation.unwrap(), CopyStatus::Complete);
        origin.source.cluster = of.cluster;
        Side {
            origin: Some(origin),
            ..original(cluster, incarnation)
        }
    }

    #[test]
    fn a_transfer_is_reversed_if_most_copies_went_the_other_way() {
        let old = original(1, 10);
        let (new, beside) = (copy(2, 20, old), copy(1, 11, old));
        let fetched = copy(1, 12, new);
        let table = [
            ("a second pass", vec![(old, new)], false),
            ("swapped clusters", vec![(new, old)], true),
            ("swapped prefixes", vec![(beside, old)], true),
            ("the original was recreated", vec![(new, original(1, 13))], true),
            ("on to a third cluster", vec![(new, original(3, 30))], false),
            ("on to a third prefix", vec![(beside, original(1, 13))], false),
            ("back to another prefix", vec![(new, fetched)], false),
            (
                "one was fetched back",
                vec![(old, new), (old, new), (fetched, new)],
                false,
            ),
        ];
        for (case, pairs, expected) in table {
            let mut direction = Direction::default();
            for (source, destination) in pairs {
                direction.add(source, destination);
            }
            assert_eq!(direction.is_reversed(), expected, "{case}");
        }
    }
}
