//! Every replica can read every byte that its index refers to: from its journal, after a repair if need be, or from an object store that
//! it has access to.

use super::{Violation, ensure, violated};

const NAME: &str = "chunk-readability";

/// Takes the chunks that a node failed to read: group, incarnation of the stream, end offset, and the error.
///
/// # Errors
/// If there is one.
pub fn chunk_readability(
    node: u32,
    unreadable: impl IntoIterator<Item = (u32, u64, u64, String)>,
) -> Result<(), Violation> {
    match unreadable.into_iter().next() {
        None => Ok(()),
        Some((group, incarnation, end, error)) => violated(
            NAME,
            format_args!(
                "group {group}: n{node} cannot read the chunk of stream {incarnation} that ends at {end}: {error}"
            ),
        ),
    }
}

/// Checks a replica that refers to so many objects. Unlike reads, this can be checked during faults.
///
/// # Errors
/// If it refers to any, and its node has no object store.
pub fn objects_are_reachable(node: u32, group: u32, objects: u64, has_store: bool) -> Result<(), Violation> {
    let because = format_args!("group {group}: n{node} references {objects} objects but has no object store");
    ensure(has_store || objects == 0, NAME, because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_chunk_is_caught() {
        assert_eq!(chunk_readability(1, []), Ok(()));
        assert!(chunk_readability(1, [(0, 7, 100, "corrupt".into())]).is_err());
    }

    #[test]
    fn references_to_objects_need_a_store() {
        assert_eq!(objects_are_reachable(1, 0, 0, false), Ok(()));
        assert_eq!(objects_are_reachable(1, 0, 2, true), Ok(()));
        assert!(objects_are_reachable(1, 0, 2, false).is_err());
    }
}
