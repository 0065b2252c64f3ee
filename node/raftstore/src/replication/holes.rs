//! Scans that pass over the *holes* of an index: the ranges of keys in which a scan fails because of a corrupt block.

use std::io;

use bytes::Bytes;
use node_model::ids::GroupId;
use storage::index::{Index, Page};

use crate::keys::KeyRange;
use crate::replication::state_machine::rows::PAGE;

/// Sorts after every key.
pub(super) const END: &[u8] = &[0xff];

/// More than the length of any key.
const KEY_BYTES_MAX: usize = 4096;

/// The first readable rows of a range. The page is empty only if there are none.
pub(super) fn readable_page(index: &dyn Index, from: &[u8], to: &[u8]) -> io::Result<Page> {
    let mut from = Bytes::copy_from_slice(from);
    while from[..] < *to {
        match longest_page(index, &from, to, PAGE.get()) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => from = after_hole(index, &from),
            page => return page,
        }
    }
    Ok(Page::new())
}

/// The generation of a group, taken from its rows. For the case that the row that names it is unreadable.
pub(super) fn first_generation(index: &dyn Index, group: GroupId) -> io::Result<u64> {
    let all = KeyRange::group(group);
    // Later generations are incomplete Raft snapshots, and earlier ones are deleted.
    let first = readable_page(index, &all.from, &all.to)?;
    let generation = first.first().and_then(|(key, _)| KeyRange::generation_of(key));
    Ok(generation.unwrap_or(0))
}

/// The end of the hole that begins at `from`.
pub(super) fn after_hole(index: &dyn Index, from: &[u8]) -> Bytes {
    end_of_hole(from, |key| index.scan(key, END, 1).is_ok())
}

/// A page that ends before the next corrupt block. It may be short although more rows follow.
pub(super) fn longest_page(index: &dyn Index, from: &[u8], to: &[u8], mut limit: usize) -> io::Result<Page> {
    loop {
        match index.scan(from, to, limit) {
            Err(_) if limit > 1 => limit /= 2,
            page => return page,
        }
    }
}

/// The first key after `from` at which a scan succeeds again. It is found byte by byte, with a binary search for each.
fn end_of_hole(from: &[u8], is_readable: impl Fn(&[u8]) -> bool) -> Bytes {
    let ends_within = |prefix: &[u8]| is_readable(&[prefix, &[0xff; 16]].concat());
    // The longest prefix, so that no intact rows between two holes are skipped.
    let shared = (0..=from.len()).rfind(|len| ends_within(&from[..*len])).unwrap_or(0);
    let mut key = from[..shared].to_vec();
    let mut low = from.get(shared).map_or(0, |byte| byte.saturating_add(1));
    while key.len() < KEY_BYTES_MAX {
        let mut high = u8::MAX;
        while low < high {
            let middle = low.midpoint(high);
            if ends_within(&[&key[..], &[middle]].concat()) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        key.push(high);
        if key[..] > *from && is_readable(&key) {
            return key.into();
        }
        low = 0;
    }
    Bytes::from_static(END)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::state_machine::rows::next_key;

    #[test]
    fn a_hole_ends_directly_after_its_last_key_even_if_another_follows() {
        let table: [(&[u8], &[u8]); 4] = [(b"", b"abc"), (b"abc\0", b"abd7"), (b"abc", b"abc"), (b"a\xff", b"b")];
        for (first, last) in table {
            let is_readable = |key: &[u8]| (key < first || key > last) && !key.starts_with(b"x");
            assert_eq!(end_of_hole(first, is_readable), next_key(last));
        }
    }
}
