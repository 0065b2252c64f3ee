//! Which acknowledged writes to one incarnation of a response contradict each other, in whichever order they ran. Pure.

/// A writer of a response. Rivals have the same rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) id: u32,
    pub(super) rank: u32,
}

impl Attempt {
    /// The bodies of its appends.
    pub(super) fn pieces(self) -> [String; 2] {
        ['a', 'b'].map(|piece| format!("{}{piece}", self.id))
    }
}

/// What a response has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// With the tail at which the claim was stored.
    Claimed(Attempt, u64),
    Appended(Attempt),
    Closed(Attempt),
    Stopped,
    Forked,
    Discarded,
}

impl Fact {
    /// Whether its incarnation is the last one.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Closed(_) | Self::Stopped | Self::Forked)
    }

    /// The rule that it breaks together with another fact.
    pub(super) fn contradiction(self, other: Self) -> Option<&'static str> {
        Some(match (self, other) {
            (Self::Claimed(one, _), Self::Claimed(other, _)) if one != other && one.rank == other.rank => {
                "a rank has two owners"
            }
            // An attempt that has begun may append until the discard, which deletes that data, too.
            (Self::Claimed(later, 0), Self::Appended(fenced)) if fenced.rank < later.rank => {
                "a fenced attempt has appended"
            }
            // If the close had come first, the claim would have failed.
            (Self::Claimed(later, _), Self::Closed(fenced)) if fenced.rank < later.rank => {
                "a fenced attempt has closed"
            }
            (Self::Appended(one), Self::Appended(other)) if one != other => "two attempts have appended",
            (Self::Discarded, other) if other.is_final() => "a closed or forked stream was discarded",
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::{Appended, Claimed, Closed, Discarded, Forked, Stopped};
    use super::*;

    #[test]
    fn only_facts_that_no_order_explains_contradict_each_other() {
        let [first, rival, second] = [(0, 1), (1, 1), (2, 2)].map(|(id, rank)| Attempt { id, rank });
        for (one, valid, invalid) in [
            (Claimed(first, 0), Claimed(second, 0), Claimed(rival, 0)),
            (Claimed(second, 0), Appended(second), Appended(first)),
            (Claimed(second, 2), Appended(first), Closed(first)),
            (Appended(first), Appended(first), Appended(second)),
            (Discarded, Appended(first), Stopped),
            (Discarded, Claimed(second, 2), Forked),
        ] {
            assert_eq!(one.contradiction(valid), None, "{one:?} {valid:?}");
            assert!(one.contradiction(invalid).is_some(), "{one:?} {invalid:?}");
        }
    }
}
