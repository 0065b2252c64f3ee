//! Applied position of a group, as the index stores it.

use std::io;

use node_model::ids::GroupId;
use node_model::stream::versioned;
use openraft::storage::SnapshotMeta;
use serde::{Deserialize, Serialize};
use storage::index::{Batch, Index};

use crate::keys::{Applied, Key};
use crate::replication::adapter::{
    shapes::{self, HasShape, Shaped},
    types::{LogId, StoredMembership, Types, Vote, log_id},
};

/// Version byte of the log id in the applied row, and of the membership row.
const VERSION: u8 = 1;

/// How far the log was applied, and the result. Snapshots begin with it: the order of its fields is a format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct AppliedPosition {
    #[serde(with = "shapes")]
    pub(crate) applied: Option<LogId>,
    #[serde(with = "shapes")]
    pub(crate) membership: StoredMembership,
    /// A hash chain over everything applied: the same on all nodes that applied as much.
    pub(crate) digest: u64,
    /// The group's time, in Unix milliseconds.
    pub(crate) last_now_ms: u64,
}

/// Term, index and digest in the applied row.
type AppliedLogId = (u64, u64, u64);

/// The index of the entry that an applied row names.
///
/// # Errors
/// If the row is damaged.
pub fn applied_index(row: &[u8]) -> io::Result<u64> {
    let (_, index, _): AppliedLogId = versioned::decode("applied row", VERSION, &Applied::decode(row)?.log_id)?;
    Ok(index)
}

impl AppliedPosition {
    /// Whether it includes an entry of a later term than this vote. openraft panics if it is given such a Raft snapshot.
    pub(crate) fn is_beyond(&self, vote: &Vote) -> bool {
        self.applied.is_some_and(|id| id.leader_id.term > vote.leader_id.term)
    }

    /// Reads the position from the index.
    ///
    /// # Errors
    /// If the index fails, or its rows are damaged.
    pub(crate) fn load(index: &dyn Index, group: GroupId) -> io::Result<Self> {
        let Some(row) = index.get(&Key::Applied { group }.encode())? else {
            return Ok(Self::default());
        };
        let Applied {
            log_id: id,
            last_now_ms,
        } = Applied::decode(&row)?;
        let (term, applied, digest): AppliedLogId = versioned::decode("applied row", VERSION, &id)?;
        let membership = match index.get(&Key::Membership { group }.encode())? {
            Some(row) => versioned::decode::<Shaped<_>>("membership row", VERSION, &row)?.0,
            None => StoredMembership::default(),
        };
        Ok(Self {
            applied: Some(log_id(term, applied)),
            membership,
            digest,
            last_now_ms,
        })
    }

    /// Puts the applied row, and the membership row if that has changed.
    pub(crate) fn put(&self, batch: &mut Batch, group: GroupId, has_new_membership: bool) {
        if let Some(applied) = self.applied {
            let id: AppliedLogId = (applied.leader_id.term, applied.index, self.digest);
            let row = Applied {
                log_id: versioned::encode(VERSION, &id),
                last_now_ms: self.last_now_ms,
            };
            batch.put(Key::Applied { group }.encode(), row.encode());
        }
        if has_new_membership {
            let row = versioned::encode(VERSION, &self.membership.shape());
            batch.put(Key::Membership { group }.encode(), row);
        }
    }
}

/// The metadata of a snapshot.
pub(crate) type RaftSnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// The metadata of a snapshot at a position.
pub(crate) fn meta_of(position: &AppliedPosition) -> RaftSnapshotMeta {
    SnapshotMeta {
        last_log_id: position.applied,
        last_membership: position.membership.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use node_model::ids::MemberId;

    use super::*;
    use crate::replication::adapter::types::{Member, Membership};

    /// Golden: these bytes are on disks.
    #[test]
    fn rows_keep_the_format_of_the_first_release() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let id: AppliedLogId = (2, 300, 77);
        assert_eq!(hex(&versioned::encode(VERSION, &id)), "0102ac024d");
        let member = Member { addr: "a:1".into() };
        let membership = Membership::new(
            vec![BTreeSet::from([1].map(MemberId))],
            BTreeMap::from([(MemberId(1), member)]),
        )
        .unwrap();
        let stored = StoredMembership::new(Some(log_id(2, 300)), membership);
        let row = versioned::encode(VERSION, &stored.shape());
        assert_eq!(hex(&row), "010102ac0201010101".to_owned() + "01" + "03613a31");
        let decoded = versioned::decode("membership row", VERSION, &row);
        assert_eq!(decoded, Ok(Shaped(stored)));
    }
}
