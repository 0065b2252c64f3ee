//! Fault targets: nodes by id, or by their role at the moment of injection.

use std::fmt;
use std::str::FromStr;

use super::ParseFaultError;

/// The nodes that a fault hits. Roles are resolved when it is injected.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// These nodes, by id (ids start at 1).
    Nodes(Vec<u32>),
    /// The leader of this group; without one, its last leader, or else a random node.
    LeaderOf(u32),
    /// One node that doesn't lead this group; if groups are spread, one of its voters.
    FollowerOf(u32),
    /// A random node.
    Anyone,
    /// Random nodes, fewer than half of all (in a cluster of one: that one).
    AMinority,
    /// Every node.
    Everyone,
}

impl Target {
    /// One node by its id.
    #[must_use]
    pub fn node(id: u32) -> Self {
        Self::Nodes(vec![id])
    }

    /// The ids of a resolved target; none for a role.
    #[must_use]
    pub fn ids(&self) -> &[u32] {
        match self {
            Self::Nodes(ids) => ids,
            _ => &[],
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(ids) if ids.is_empty() => f.write_str("nobody"),
            Self::Nodes(ids) => {
                let ids: Vec<String> = ids.iter().map(|id| format!("n{id}")).collect();
                f.write_str(&ids.join(","))
            }
            Self::LeaderOf(group) => write!(f, "leader-of-{group}"),
            Self::FollowerOf(group) => write!(f, "follower-of-{group}"),
            Self::Anyone => f.write_str("anyone"),
            Self::AMinority => f.write_str("a-minority"),
            Self::Everyone => f.write_str("everyone"),
        }
    }
}

impl FromStr for Target {
    type Err = ParseFaultError;

    fn from_str(text: &str) -> Result<Self, ParseFaultError> {
        let group = |prefix| text.strip_prefix(prefix).and_then(|group| group.parse().ok());
        let ids = || -> Option<Vec<u32>> { text.split(',').map(|id| id.strip_prefix('n')?.parse().ok()).collect() };
        let target = match text {
            "anyone" => Some(Self::Anyone),
            "a-minority" => Some(Self::AMinority),
            "everyone" => Some(Self::Everyone),
            "nobody" => Some(Self::Nodes(Vec::new())),
            _ => (group("leader-of-").map(Self::LeaderOf))
                .or_else(|| group("follower-of-").map(Self::FollowerOf))
                .or_else(|| ids().map(Self::Nodes)),
        };
        target.ok_or_else(|| ParseFaultError {
            text: text.into(),
            why: "expected a target such as n1, n1,n3, leader-of-0, follower-of-0, anyone, a-minority or everyone"
                .into(),
        })
    }
}
