//! Identity of replicas: Raft assumes that an id has one log and one vote, on one disk, for ever. So a node with an empty disk needs a
//! new id.

use std::collections::BTreeMap;

use super::{Violation, ensure};

/// The data directory of each member.
#[derive(Default)]
pub struct OneLogPerReplicaId {
    directories: BTreeMap<u64, [u8; 16]>,
}

impl OneLogPerReplicaId {
    /// Takes a member that votes, and the id of its data directory.
    ///
    /// # Errors
    /// When it had another one before.
    pub fn observe(&mut self, member: u64, directory: [u8; 16]) -> Result<(), Violation> {
        let first = *self.directories.entry(member).or_insert(directory);
        let because = format_args!("the data directory of voter n{member} has changed");
        ensure(first == directory, "one-log-per-replica-id", because)
    }

    /// All nodes were lost, and new ones take their ids.
    pub fn all_lost(&mut self) {
        self.directories.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_a_second_data_directory_is_caught() {
        let mut invariant = OneLogPerReplicaId::default();
        assert_eq!(invariant.observe(1, [1; 16]), Ok(()));
        assert_eq!(invariant.observe(1, [1; 16]), Ok(()));
        assert_eq!(invariant.observe(2, [2; 16]), Ok(()));
        assert!(invariant.observe(1, [3; 16]).is_err());
        invariant.all_lost();
        assert_eq!(invariant.observe(1, [3; 16]), Ok(()));
    }
}
