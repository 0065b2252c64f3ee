//! Tells a corrupt object from bytes that were corrupted in transit, by fetching them again.

/// The most fetches of the same range.
const FETCHES_MAX: u32 = 16;

/// The fetches of one range that have failed verification.
#[derive(Default)]
pub(super) struct Refetch {
    fetches: u32,
    /// The checksum of what the last one returned.
    last: Option<u32>,
}

impl Refetch {
    /// Records what a fetch returned, and decides whether to fetch again. The same bytes twice in a row are taken to be the stored ones.
    pub(super) fn should_retry(&mut self, parts: &[&[u8]]) -> bool {
        let checksum = parts.iter().fold(0, |sum, part| crc32c::crc32c_append(sum, part));
        self.fetches += 1;
        self.last.replace(checksum) != Some(checksum) && self.fetches < FETCHES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_bytes_twice_in_a_row_are_final() {
        let mut refetch = Refetch::default();
        let retries = [b"a", b"b", b"a", b"a"].map(|bytes| refetch.should_retry(&[b"header", bytes]));
        assert_eq!(retries, [true, true, true, false]);
    }

    #[test]
    fn bytes_that_always_differ_are_fetched_a_limited_number_of_times() {
        let mut refetch = Refetch::default();
        let last = (1..=u8::MAX).find(|fetch| !refetch.should_retry(&[&[*fetch]]));
        assert_eq!(last.map(u32::from), Some(FETCHES_MAX));
    }
}
