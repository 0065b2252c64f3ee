//! Starts of nodes: by them the peers of a node tell its data directory from an older copy of it, and from a second process with a copy.
//!
//! At each start a node draws a random token, and keeps that of the start before. Its peers remember the last start that they have met. What
//! follows is that start itself, the one after it, or a later one. Anything else has forgotten what the node has promised since: its votes
//! and acknowledgements must not count. Such a directory stops for good, and an operator replaces it.
//!
//! A copy that was taken from a running process looks like its successor. It is rejected while that process still responds
//! (`peer_policy`). Otherwise what it lacks is noticed when a node returns that has it (see `replication::divergence`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt;
use serde::{Deserialize, Serialize};
use storage::disk::Disk;

use super::{extension::Start, identity_file::Identity, text_file::TextFile};
use crate::identity::UniqueId;

/// The name of the file.
pub(super) const NAME: &str = "starts";
pub(super) const FILE: TextFile = TextFile {
    name: NAME,
    new_name: "starts.new",
    magic: "holdfast starts ",
    version: 1,
};

impl Start {
    /// Whether a node that showed `known` may show this one later.
    fn may_follow(&self, known: &Start) -> bool {
        match self.count {
            count if count == known.count => self.token == known.token,
            count if count == known.count + 1 => self.former == known.token,
            count => count > known.count,
        }
    }
}

/// How many earlier starts of a directory are remembered. Connections of a process that has ended may arrive late.
const EARLIER_MAX: usize = 8;

/// The starts of a directory that a node has met.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Met {
    #[serde(flatten)]
    last: Start,
    /// The tokens of those before.
    earlier: VecDeque<u64>,
}

/// What a node remembers of its own starts, and of those of others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Starts {
    pub(super) own: Start,
    /// By directory.
    met: BTreeMap<UniqueId, Met>,
    /// Tokens of starts that were refused. What comes after them is refused, too: a copy that is started again and again would otherwise
    /// count past the start that it is compared with.
    refused: BTreeSet<u64>,
    /// The longest promise that a start of this node may still be bound by, in milliseconds: see `promises`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    promise_ms: Option<u64>,
    /// Whether this node is expected to have access rules: see `protection`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) had_access_rules: bool,
    /// Whether it has started with `access.required = false` since it last had any.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_opened: bool,
    /// See [`Starts::substitute`]. The directory must not take part in Raft with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_substitute: bool,
}

/// What a node makes of a start that another one shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartCheck {
    /// It is known.
    Known,
    /// It is new, and must be remembered before the node is trusted.
    New,
    /// Another one has followed: this connection is late.
    Late,
    /// The directory is an older copy.
    Older,
}

impl Starts {
    /// Reads the file of a directory with this identity, or tells how it is damaged.
    ///
    /// # Errors
    /// If the disk fails.
    pub(super) async fn read(disk: &dyn Disk, identity: Option<&Identity>) -> io::Result<Result<Self, String>> {
        // Only peers need the file.
        let is_needed = identity.is_some_and(|it| it.has_peers() && super::stored::has_starts(it.log_format));
        Ok(match FILE.read::<Self>(disk).await? {
            None if is_needed => Err("it is missing".to_owned()),
            Some(Ok(starts)) if starts.is_substitute => Err("an earlier start has found it so".to_owned()),
            None => Ok(Self::default()),
            Some(read) => read.map_err(|how| how.to_string()),
        })
    }

    /// Counts a start in memory. The node connects to others only after [`Starts::store`].
    pub(super) fn next(mut self) -> Self {
        let Start { count, token, .. } = self.own;
        self.own = Start {
            count: count + 1,
            token: rt::random_u64(),
            former: token,
        };
        self
    }

    /// What stands in for a lost file while the node asks for a quarantine. Peers accept its start as a later one than any that they
    /// have met. It continues the substitute of an earlier attempt, if there is one.
    pub(super) fn substitute(earlier: Option<Self>) -> Self {
        let own = Start {
            count: 1 << 48,
            ..Start::default()
        };
        earlier.filter(|it| it.is_substitute).unwrap_or(Self {
            own,
            is_substitute: true,
            ..Self::default()
        })
    }

    /// Stores what was noted.
    pub(super) async fn store(self, disk: Arc<dyn Disk>) -> io::Result<()> {
        FILE.write(&*disk, &self).await
    }

    /// The promise that the next start must keep.
    pub(super) fn promise(&self) -> Duration {
        Duration::from_millis(self.promise_ms.unwrap_or_default())
    }

    pub(super) fn set_promise(&mut self, promise: Duration) {
        self.promise_ms = u64::try_from(promise.as_millis()).ok().filter(|ms| *ms > 0);
    }

    /// The last start of a directory that this node has met.
    pub(super) fn last(&self, data: UniqueId) -> Option<Start> {
        self.met.get(&data).map(|met| met.last)
    }

    pub(super) fn check(&self, data: UniqueId, shown: &Start) -> StartCheck {
        let is_refused = self.refused.contains(&shown.token) || self.refused.contains(&shown.former);
        match self.met.get(&data) {
            // First: late connections of starts that were never met may be refused, and those that follow are no copies.
            Some(known) if known.last == *shown => StartCheck::Known,
            Some(known) if known.earlier.contains(&shown.token) => StartCheck::Late,
            _ if is_refused => StartCheck::Older,
            Some(known) if !shown.may_follow(&known.last) => StartCheck::Older,
            _ => StartCheck::New,
        }
    }

    /// Notes a start, as it was found to be.
    pub(super) fn note(&mut self, data: UniqueId, shown: Start, found: StartCheck) {
        match found {
            StartCheck::Known | StartCheck::Late => {}
            StartCheck::New => {
                let met = self.met.entry(data).or_default();
                met.earlier.extend([met.last.token, shown.former]);
                while met.earlier.len() > EARLIER_MAX {
                    met.earlier.pop_front();
                }
                met.last = shown;
            }
            StartCheck::Older => drop(self.refused.insert(shown.token)),
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::memory::MemoryDisk;

    use super::*;

    const DATA: UniqueId = UniqueId(7);

    fn start(count: u64, token: u64, former: u64) -> Start {
        Start { count, token, former }
    }

    /// Golden.
    #[test]
    fn the_file_keeps_its_first_format() {
        let mut starts = Starts {
            own: start(2, 20, 10),
            ..Starts::default()
        };
        starts.note(DATA, start(1, 5, 0), StartCheck::New);
        starts.note(DATA, start(1, 6, 0), StartCheck::Older);
        let golden = r#"holdfast starts 1
crc32c 3c7eaa3f
{
  "own": {
    "count": 2,
    "token": 20,
    "former": 10
  },
  "met": {
    "00000000000000000000000000000007": {
      "count": 1,
      "token": 5,
      "former": 0,
      "earlier": [
        0,
        0
      ]
    }
  },
  "refused": [
    6
  ]
}
"#;
        let text = FILE.render(&starts).unwrap();
        assert_eq!(text, golden);
        assert_eq!(FILE.parse::<Starts>(text.as_bytes()).unwrap(), starts);
    }

    #[test]
    fn each_start_follows_the_one_before() {
        net_testkit::run(async {
            let disk = Arc::new(MemoryDisk::new());
            let starts = Starts::read(&*disk, None).await.unwrap().unwrap().next();
            let first = starts.own;
            starts.store(disk.clone()).await.unwrap();
            let second = Starts::read(&*disk, None).await.unwrap().unwrap().next().own;
            assert_eq!((first.count, second.count, second.former), (1, 2, first.token));
            assert!(second.may_follow(&first) && !first.may_follow(&second));
        });
    }

    #[test]
    fn late_connections_of_starts_that_were_never_met_do_not_matter_to_later_ones() {
        let mut starts = Starts::default();
        for (shown, expected) in [
            (start(2, 20, 10), StartCheck::New),
            (start(7, 70, 60), StartCheck::New),
            (start(5, 50, 40), StartCheck::Older),
            (start(6, 60, 50), StartCheck::Late),
            (start(7, 70, 60), StartCheck::Known),
            (start(8, 80, 70), StartCheck::New),
        ] {
            let found = starts.check(DATA, &shown);
            assert_eq!(found, expected, "{shown:?}");
            starts.note(DATA, shown, found);
        }
    }

    #[test]
    fn an_older_copy_is_refused_however_often_it_starts() {
        let mut starts = Starts::default();
        let mut check = |shown| {
            let found = starts.check(DATA, &shown);
            starts.note(DATA, shown, found);
            found
        };
        let table = [
            (start(1, 10, 0), StartCheck::New),
            (start(1, 10, 0), StartCheck::Known),
            (start(2, 20, 10), StartCheck::New),
            (start(1, 10, 0), StartCheck::Late),
            (start(2, 20, 10), StartCheck::Known),
            // Some were missed.
            (start(5, 50, 40), StartCheck::New),
            // A copy of the second life.
            (start(3, 31, 20), StartCheck::Older),
            (start(4, 41, 31), StartCheck::Older),
            (start(5, 51, 41), StartCheck::Older),
            (start(6, 61, 51), StartCheck::Older),
            // A second process with a copy.
            (start(5, 52, 40), StartCheck::Older),
            (start(6, 60, 50), StartCheck::New),
        ];
        for (shown, expected) in table {
            assert_eq!(check(shown), expected, "{shown:?}");
        }
    }
}
