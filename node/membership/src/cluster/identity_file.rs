//! The file `identity` in the data directory: the node and the cluster that the directory belongs to.
//!
//! Its form is that of [`TextFile`].

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use node_model::ids::{GroupId, MemberId, NodeId};
use node_model::stream::LOG_FORMAT;
use node_policy::config::GROUPS_DEFAULT;
use serde::{Deserialize, Serialize};
use storage::disk::Disk;

use super::{
    MembershipSettings,
    layout::Layout,
    rejection::Rejection,
    release::TooOld,
    stored::identity_version,
    text_file::{LENGTH_MAX, TextFile, Unreadable, write_new},
};
use crate::identity::{BootstrapRecord, Hello, LogFormats, Restore, RestorePlan, RestoredCluster, UniqueId};

/// The name of the file. Every data directory that was ever used has it.
pub const NAME: &str = "identity";
pub(super) const FILE: TextFile = TextFile {
    name: NAME,
    new_name: "identity.new",
    magic: "holdfast identity ",
    version: identity_version(LOG_FORMAT),
};
/// The name of the file in a directory that must not be started again. Older programs, which do not know this name,
/// report it missing.
pub(super) const STOPPED: &str = "identity.stopped";
/// The file that says why it must not.
pub(super) const STOP_REASON: &str = "stopped";
/// The folder of the journal. The identity exists before any file in it.
pub(super) const JOURNAL: &str = "journal";
/// The folder in which a recovery writes the journal that replaces a damaged one.
pub const NEW_JOURNAL: &str = "damaged/new-journal";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Identity {
    /// Its id as a member of the cluster.
    #[serde(rename = "node_id")]
    pub(super) member_id: MemberId,
    /// The id of this data directory.
    pub(super) data: UniqueId,
    /// Empty for a single node.
    pub(super) cluster_name: String,
    /// The number of groups, which never changes.
    pub(super) groups: u32,
    /// The cluster that this directory belongs to; absent until there is one.
    #[serde(rename = "founding")]
    pub(super) bootstrap: Option<BootstrapRecord>,
    /// Whether this node's part of the bootstrap is complete.
    #[serde(rename = "founded")]
    pub(super) bootstrapped: bool,
    /// The cluster that this node restores, or has restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<RestoredCluster>,
    /// Present if that is a clone, or a restore to an earlier time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restore_plan: Option<RestorePlan>,
    /// The newest log format that every member reads; absent until they have agreed on one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) log_format: Option<u8>,
    /// What becomes of damaged data; see `quarantine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) refill: Option<Refill>,
    /// The last restore or forced recovery of the cluster. Every member has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restore: Option<Restore>,
    /// A forced recovery that is not complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recovery: Option<PendingRecovery>,
    /// The layout with which the cluster was bootstrapped, unless every node had every group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) layout: Option<Layout>,
}

/// A step of the refill of a node whose data is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Refill {
    /// The data here is damaged, and is to be set aside at the next start.
    Ordered,
    /// This directory asks for the place of a damaged one, which had this id.
    Replaces(UniqueId),
}

/// A forced recovery that the next start completes; see `node_controlplane::recovery`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRecovery {
    /// The directories of the former members, and the numbers of their nodes.
    pub former: BTreeMap<UniqueId, NodeId>,
    /// The generation of the backups that have the history of this directory.
    pub backup_generation: u64,
    /// Present until the groups of other directories are copied: the groups whose replicas here are incomplete until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub importing: Option<BTreeSet<GroupId>>,
}

/// How a data directory differs from the configuration, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// It belongs to another node.
    #[error(
        "this data directory belongs to node {found}, but the configuration specifies node {configured}; \
         set `server.node_id = {found}`, or set `server.data_dir` to another directory"
    )]
    OtherNode {
        /// The node that it belongs to.
        found: NodeId,
        /// The node in the configuration.
        configured: NodeId,
    },
    /// It belongs to another cluster.
    #[error(
        "this data directory belongs to {}, but the configuration specifies {}; \
         start the node with its previous configuration (`--config`, `cluster.name`), or set `server.data_dir` to \
         another directory", named(.found), named(.configured)
    )]
    OtherCluster {
        /// The name of the cluster it belongs to; empty for a single node.
        found: String,
        /// The name in the configuration; empty for a single node.
        configured: String,
    },
    /// It has the history of a single node, and would join a cluster.
    #[error(
        "this data directory belongs to a single node, whose streams cannot be merged into cluster `{0}`; to join that \
         cluster, move the contents of the directory aside and start the node again"
    )]
    Standalone(String),
    /// The number of groups cannot change.
    #[error(
        "this data directory was created with {found} groups, but the configuration specifies {configured}; \
         the number is fixed at bootstrap, so set `cluster.groups = {found}` on every node"
    )]
    OtherGroups {
        /// The number of groups it has.
        found: u32,
        /// The number in the configuration.
        configured: u32,
    },
}

/// Why a data directory cannot be used, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// It does not match the configuration.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The responses of other nodes forbid its use.
    #[error(transparent)]
    Rejected(Rejection),
    /// A running member is of a release that this one cannot work beside.
    #[error(
        "{0}. The data of this node is unchanged, so the earlier binary can still start with it. If the node is new, \
         first cancel its addition: see `holdfast cluster operations`"
    )]
    TooOld(TooOld),
    /// The startup decided on a step that is impossible in its stage.
    #[error("internal error: unexpected startup step {0}")]
    UnexpectedStep(String),
    /// A later version of Holdfast wrote it.
    #[error(
        "this data directory was written by a newer version of Holdfast (identity format {found}; this version supports up to {known}); \
         run that version or a later one. If none has used it, run `holdfast recover`"
    )]
    Newer {
        /// The format's version in the file.
        found: u32,
        /// The newest this program reads.
        known: u32,
    },
    /// The file is damaged.
    #[error("the file `identity` in the data directory is corrupt ({0}). Run `holdfast recover`")]
    Damaged(String),
    /// So is the file `starts`.
    #[error("the file `starts` in the data directory is corrupt ({0}). Run `holdfast recover`")]
    DamagedStarts(String),
    /// The journal and the index may not belong together.
    #[error("`holdfast recover` was interrupted while it rebuilt the data directory; run it again")]
    Rebuilding,
    /// The file is missing in a directory that has been used.
    #[error("the data directory contains a journal but no file `identity`. Run `holdfast recover`")]
    Missing,
    /// The directory must not be started again.
    #[error(
        "this data directory must not be started: {0}. To override this check, rename the file `{STOPPED}` to `identity`"
    )]
    Stopped(String),
    /// The disk failed.
    #[error("failed to read or write the file `identity` in the data directory: {0}")]
    Io(#[from] io::Error),
}

impl IdentityError {
    /// Whether a small file is damaged or missing.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged(_) | Self::DamagedStarts(_) | Self::Missing)
    }
}

fn named(cluster: &str) -> String {
    if cluster.is_empty() {
        "a single node".into()
    } else {
        format!("cluster `{cluster}`")
    }
}

impl Identity {
    /// The identity of an unused directory.
    pub(super) fn new(settings: &MembershipSettings) -> Self {
        Self::unused(
            settings.node_id,
            settings.cluster_name.clone(),
            settings.groups.unwrap_or(GROUPS_DEFAULT),
        )
    }

    pub(super) fn unused(node_id: NodeId, cluster_name: String, groups: u32) -> Self {
        Self {
            member_id: node_id.initial_member(),
            data: UniqueId::generate(),
            cluster_name,
            groups,
            bootstrap: None,
            bootstrapped: false,
            restored: None,
            log_format: None,
            refill: None,
            restore: None,
            recovery: None,
            restore_plan: None,
            layout: None,
        }
    }

    /// Whether its cluster has other members.
    pub(super) fn has_peers(&self) -> bool {
        self.bootstrap.as_ref().is_some_and(|record| record.members.len() > 1)
    }

    /// The layout of the bootstrap, unless this directory was added or recovered later.
    pub(super) fn first_layout(&self) -> Option<&Layout> {
        self.layout.as_ref().filter(|_| self.member_id.epoch() == 0)
    }

    /// The quarantined directory whose place this one asks for.
    pub(super) fn replaces(&self) -> Option<UniqueId> {
        match self.refill? {
            Refill::Replaces(quarantined) => Some(quarantined),
            Refill::Ordered => None,
        }
    }

    /// What its node says in a handshake, without the log formats.
    pub(super) fn hello(&self, settings: &MembershipSettings) -> Hello {
        Hello {
            member_id: self.member_id,
            data: self.data,
            advertise: settings.advertise.clone(),
            cluster_name: self.cluster_name.clone(),
            groups: self.groups,
            bootstrap_node_id: settings.bootstrap_node_id,
            bootstrap: self.bootstrap.clone(),
            formats: LogFormats::default(),
        }
    }

    /// The identity under a configuration: a single node that becomes the bootstrap node of a cluster takes its name.
    /// A directory that still waits for its first cluster has no votes or data, so its settings can be corrected.
    pub(super) fn configured_as(&self, settings: &MembershipSettings) -> Result<Self, Mismatch> {
        let mut identity = self.clone();
        let is_unused = self.bootstrap.is_none() && self.restored.is_none() && self.refill.is_none();
        // Not to those of a single node: after a forgotten `--config`, the directory could never join its cluster.
        if is_unused && !settings.cluster_name.is_empty() {
            identity.member_id = settings.node_id.initial_member();
            identity.cluster_name.clone_from(&settings.cluster_name);
            identity.groups = settings.groups.unwrap_or(GROUPS_DEFAULT);
        }
        if identity.cluster_name.is_empty() && settings.bootstrap_node_id == settings.node_id {
            identity.cluster_name.clone_from(&settings.cluster_name);
        }
        identity.check(settings.node_id, &settings.cluster_name, settings.groups)?;
        Ok(identity)
    }

    /// Reads the file; `None` if the directory is new.
    pub(super) async fn read(disk: &dyn Disk) -> Result<Option<Identity>, IdentityError> {
        if let Some(read) = FILE.read(disk).await? {
            return Ok(Some(read?));
        }
        if let Some(why) = stop_reason(disk).await? {
            return Err(IdentityError::Stopped(why));
        }
        match disk.list(JOURNAL).await?.is_empty() {
            true => Ok(None),
            false => Err(IdentityError::Missing),
        }
    }

    /// Reads the file of a directory that must not be started again.
    pub(super) async fn read_stopped(disk: &dyn Disk) -> Result<Option<Identity>, IdentityError> {
        let file = TextFile { name: STOPPED, ..FILE };
        Ok(file.read(disk).await?.transpose()?)
    }

    /// Replaces the file, durably.
    pub(super) async fn write(self, disk: Arc<dyn Disk>) -> io::Result<()> {
        let file = self.file();
        file.write(&*disk, &self).await
    }

    /// The file in the version that its log format requires.
    fn file(&self) -> TextFile {
        TextFile {
            version: self.log_format.map_or(1, identity_version),
            ..FILE
        }
    }

    /// Writes and syncs a copy of the file.
    pub(super) async fn copy_to(&self, disk: &dyn Disk, name: &str) -> io::Result<()> {
        let text = self.file().render(self)?;
        write_new(disk, name, text).await
    }

    /// Checks that the configuration matches.
    fn check(&self, node_id: NodeId, cluster_name: &str, groups: Option<u32>) -> Result<(), Mismatch> {
        // The cluster comes first: advice to change the node id would not help with the wrong cluster.
        if self.cluster_name.is_empty() && !cluster_name.is_empty() {
            return Err(Mismatch::Standalone(cluster_name.into()));
        }
        if self.cluster_name != cluster_name {
            let (found, configured) = (self.cluster_name.clone(), cluster_name.into());
            return Err(Mismatch::OtherCluster { found, configured });
        }
        let found = self.member_id.node();
        if found != node_id {
            return Err(Mismatch::OtherNode {
                found,
                configured: node_id,
            });
        }
        if let Some(configured) = groups.filter(|groups| *groups != self.groups) {
            let found = self.groups;
            return Err(Mismatch::OtherGroups { found, configured });
        }
        Ok(())
    }
}

impl From<Unreadable> for IdentityError {
    fn from(unreadable: Unreadable) -> Self {
        match unreadable {
            Unreadable::Newer(found) => Self::Newer {
                found,
                known: FILE.version,
            },
            Unreadable::Damaged(how) => Self::Damaged(how),
        }
    }
}

/// Whether a recovery was interrupted before its new journal was in place.
pub(super) async fn is_rebuilding(disk: &dyn Disk, identity: Option<&Identity>) -> io::Result<bool> {
    let is_recovering = identity.is_some_and(|identity| identity.recovery.is_some());
    Ok(is_recovering && !disk.list(NEW_JOURNAL).await?.is_empty())
}

/// Why a directory must not be started again, if so.
async fn stop_reason(disk: &dyn Disk) -> io::Result<Option<String>> {
    if read_text(disk, STOPPED).await?.is_none() {
        return Ok(None);
    }
    let why = read_text(disk, STOP_REASON).await?.filter(|why| !why.is_empty());
    Ok(Some(why.unwrap_or_else(|| "its node was stopped permanently".into())))
}

/// The text of a file; `None` if there is none.
async fn read_text(disk: &dyn Disk, name: &str) -> io::Result<Option<String>> {
    let file = match disk.open(name).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let length = usize::try_from(file.len().await?.min(LENGTH_MAX)).map_err(io::Error::other)?;
    let bytes = file.read_at(0, length).await?;
    Ok(Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{cluster::ClusterMembership, identity::Member};

    /// Golden: version 1 wrote it.
    const GOLDEN: &str = r#"holdfast identity 1
crc32c 628e713b
{
  "node_id": 1,
  "data": "000000000000000000000000000000a1",
  "cluster_name": "prod",
  "groups": 16,
  "founding": {
    "cluster": "0123456789abcdef0123456789abcdef",
    "members": {
      "1": {
        "address": "10.0.0.1:4437",
        "data": "000000000000000000000000000000a1"
      },
      "2": {
        "address": "10.0.0.2:4437",
        "data": "000000000000000000000000000000a2"
      }
    }
  },
  "founded": true
}
"#;

    fn parse(bytes: &[u8]) -> Result<Identity, IdentityError> {
        Ok(FILE.parse(bytes)?)
    }

    fn golden() -> Identity {
        let member = |last, data| Member {
            address: format!("10.0.0.{last}:4437"),
            data: UniqueId(data),
        };
        Identity {
            data: UniqueId(0xa1),
            bootstrap: Some(BootstrapRecord {
                cluster: UniqueId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
                members: [(MemberId(1), member(1, 0xa1)), (MemberId(2), member(2, 0xa2))].into(),
            }),
            bootstrapped: true,
            ..Identity::unused(NodeId(1), "prod".into(), 16)
        }
    }

    #[test]
    fn the_golden_file_is_read_and_written() {
        assert_eq!(parse(GOLDEN.as_bytes()).unwrap(), golden());
        assert_eq!(golden().file().render(&golden()).unwrap(), GOLDEN);
    }

    #[test]
    fn the_restored_cluster_is_written_as_by_the_first_release() {
        let restored = Some(RestoredCluster {
            cluster: UniqueId(0x0123),
            generation: 2,
        });
        let text = FILE.render(&Identity { restored, ..golden() }).unwrap();
        let written =
            "\"restored\": {\n    \"cluster\": \"00000000000000000000000000000123\",\n    \"generation\": 2\n  }";
        assert!(text.contains(written), "{text}");
        assert_eq!(parse(text.as_bytes()).unwrap().restored, restored);
    }

    #[test]
    fn the_agreed_log_format_is_stored_so_that_programs_that_cannot_read_it_refuse_the_directory() {
        // Release 0.4.0 reads only version 1.
        let earlier = TextFile { version: 1, ..FILE };
        for (format, is_accepted) in [(4, true), (11, true), (12, false)] {
            let log_format = Some(format);
            let identity = Identity { log_format, ..golden() };
            let text = identity.file().render(&identity).unwrap();
            assert!(text.contains(&format!("\"log_format\": {format}")), "{text}");
            assert_eq!(parse(text.as_bytes()).unwrap(), identity);
            let expected = if is_accepted {
                Ok(identity)
            } else {
                Err(Unreadable::Newer(2))
            };
            assert_eq!(earlier.parse::<Identity>(text.as_bytes()), expected);
        }
    }

    #[test]
    fn a_newer_version_is_reported_whatever_follows() {
        let error = parse(b"holdfast identity 4\n\xff".split_at(20).0).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("identity format 4; this version supports up to 3"),
            "{error}"
        );
    }

    #[test]
    fn a_configuration_that_does_not_match_is_refused_with_advice() {
        let check = |node, cluster, groups| golden().check(NodeId(node), cluster, groups);
        assert_eq!(check(1, "prod", Some(16)), Ok(()));
        assert_eq!(check(1, "prod", None), Ok(()));
        let table = [
            (2, "prod", 16, "set `server.node_id = 1`"),
            (
                1,
                "test",
                16,
                "belongs to cluster `prod`, but the configuration specifies cluster `test`",
            ),
            (1, "", 16, "the configuration specifies a single node"),
            (1, "prod", 8, "set `cluster.groups = 16`"),
        ];
        for (node, cluster, groups, expected) in table {
            let error = check(node, cluster, Some(groups)).expect_err(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn a_stopped_directory_is_refused_with_its_reason_until_its_identity_is_renamed() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(storage::memory::MemoryDisk::new());
            golden().write(disk.clone()).await.unwrap();
            ClusterMembership::stop_for_good(disk.clone(), "two histories".into())
                .await
                .unwrap();
            let refused = Identity::read(&*disk).await.unwrap_err().to_string();
            assert!(refused.contains("must not be started: two histories."), "{refused}");
            disk.rename(STOPPED, NAME).await.unwrap();
            assert_eq!(Identity::read(&*disk).await.unwrap(), Some(golden()));
        });
    }

    proptest! {
        #[test]
        fn any_flipped_bit_is_detected(at in 0..GOLDEN.len(), bit in 0..8u8) {
            let mut bytes = GOLDEN.as_bytes().to_vec();
            bytes[at] ^= 1 << bit;
            // The version, and the case of a digit of the checksum, may change into something valid; the content may
            // not.
            match parse(&bytes) {
                Ok(read) => prop_assert_eq!(read, golden()),
                Err(IdentityError::Damaged(_) | IdentityError::Newer { .. }) => {}
                Err(other) => prop_assert!(false, "{}", other),
            }
        }

        #[test]
        fn a_truncated_file_is_damaged(length in 0..GOLDEN.len()) {
            prop_assert!(matches!(parse(&GOLDEN.as_bytes()[..length]), Err(IdentityError::Damaged(_))));
        }

        #[test]
        fn random_bytes_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            prop_assert!(parse(&bytes).is_err());
        }
    }
}
