//! Negotiation of the log format: commands are written in the newest format that every member reads.
//!
//! During a rolling upgrade, old and new programs run side by side, and any of them may become the leader. Each node
//! tells in its handshake up to which format it reads. A newer format is used only when every member has told that it
//! reads it. This is never undone, since such commands are in the logs by then; so each member stores the agreed
//! format.
//!
//! Members that do not read the oldest format that this program writes are [rejected](super::release), so that one is
//! used without an agreement. It counts as agreed only like any other, which lets a mistaken upgrade be undone.

use std::collections::BTreeMap;

use node_model::ids::MemberId;

use crate::identity::LogFormats;

/// The formats of the members, as far as this node knows.
#[derive(Debug)]
pub(super) struct FormatAgreement {
    mine: LogFormats,
    /// The newest format that each of the others reads.
    supported: BTreeMap<MemberId, u8>,
    /// The agreed format that [`Self::update`] has returned last, or that was stored.
    reported: u8,
}

impl FormatAgreement {
    /// For a node that reads up to the format `supported` and has stored that `agreed` was agreed on.
    pub(super) fn new(supported: u8, agreed: Option<u8>) -> Self {
        let agreed = agreed.unwrap_or_default();
        Self {
            mine: LogFormats { supported, agreed },
            supported: BTreeMap::new(),
            reported: agreed,
        }
    }

    /// What this node tells the others.
    pub(super) fn mine(&self) -> LogFormats {
        self.mine
    }

    /// Notes the formats of another member, and returns whether it reads the agreed one.
    pub(super) fn note(&mut self, node: MemberId, theirs: LogFormats) -> bool {
        self.supported.insert(node, theirs.supported);
        self.mine.agreed = self.mine.agreed.max(theirs.agreed);
        theirs.supported >= self.mine.agreed
    }

    /// Given the members, of which this node is `me`: the agreed format if it has to be stored, also if another member has told it.
    pub(super) fn update(&mut self, me: MemberId, members: impl Iterator<Item = MemberId>) -> Option<u8> {
        let supported = |node| match node == me {
            true => self.mine.supported,
            false => self.supported.get(&node).copied().unwrap_or_default(),
        };
        let by_all = members.map(supported).min().unwrap_or_default();
        self.mine.agreed = self.mine.agreed.max(by_all);
        // A node that was downgraded keeps a directory that it can open.
        let agreed = self.mine.agreed.min(self.mine.supported);
        (agreed > self.reported).then(|| {
            self.reported = agreed;
            agreed
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formats(supported: u8, agreed: u8) -> LogFormats {
        LogFormats { supported, agreed }
    }

    /// Updates the agreement of node 1 of three.
    fn update(agreement: &mut FormatAgreement) -> Option<u8> {
        agreement.update(MemberId(1), [1, 2, 3].map(MemberId).into_iter())
    }

    #[test]
    fn a_format_is_agreed_on_when_every_member_reads_it() {
        let mut agreement = FormatAgreement::new(4, None);
        assert_eq!(update(&mut agreement), None, "no other member is known");
        agreement.note(MemberId(2), formats(4, 0));
        assert_eq!(update(&mut agreement), None, "node 3 is not known");
        agreement.note(MemberId(3), formats(3, 0));
        assert_eq!(update(&mut agreement), Some(3));
        assert_eq!(update(&mut agreement), None, "it was agreed on before");
        assert_eq!(agreement.mine(), formats(4, 3));
    }

    #[test]
    fn a_single_node_uses_its_newest_format() {
        assert_eq!(
            FormatAgreement::new(4, None).update(MemberId(1), [1].map(MemberId).into_iter()),
            Some(4)
        );
    }

    #[test]
    fn a_restarted_member_learns_the_agreed_format_from_others() {
        let mut agreement = FormatAgreement::new(4, None);
        assert!(agreement.note(MemberId(2), formats(4, 4)));
        assert_eq!(update(&mut agreement), Some(4), "it is stored");
        assert_eq!(agreement.mine().agreed, 4);
        assert!(
            !agreement.note(MemberId(3), formats(3, 3)),
            "it was downgraded, and cannot read the log"
        );
    }
}
