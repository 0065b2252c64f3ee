//! This node's membership in its cluster: its identity, on disk and in memory, and its side of handshakes.

use std::{collections::BTreeMap, io, sync::Arc};

use futures_util::future::BoxFuture;
use net::rt::{self, Mutex, MutexGuard};
use serde::Serialize;
use storage::disk::Disk;
use tokio::sync::Notify;

use super::{
    BootstrapError, MembershipSettings,
    admission::{Admission, older_copy},
    handshake_result::{HandshakeResult, evaluate},
    identity_file::{Identity, IdentityError, Refill},
    log_format::FormatAgreement,
    shared_settings::SharedSettings,
    starts::{Start, StartCheck, Starts},
};
use crate::config::GROUPS_DEFAULT;
use crate::identity::{BootstrapRecord, Exclusion, Hello, RestoredCluster, UniqueId, node_number};
use crate::peer::{HandshakePolicy, HandshakeRefusal};

/// Most other nodes to remember something about. A peer may claim any node id.
const NODES_MAX: usize = 1000;

/// The membership of a node, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MembershipStatus {
    /// The node's id.
    pub node_id: u64,
    /// The id of its data directory.
    pub data: UniqueId,
    /// The cluster's name; empty for a single node.
    pub cluster_name: String,
    /// The cluster's id, once there is one.
    pub cluster: Option<UniqueId>,
    /// The members' node ids, once there are any.
    pub members: Vec<u64>,
    /// Whether the node's part of the bootstrap is complete.
    #[serde(rename = "founded")]
    pub bootstrapped: bool,
    /// What the bootstrap waits for.
    pub waiting_for: Vec<String>,
    /// The newest format of commands that every member is known to read: what is written to the log.
    pub log_format: u8,
}

/// This node's membership in its cluster. Clones share it.
#[derive(Clone)]
pub struct ClusterMembership(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) settings: MembershipSettings,
    /// Its id and the number of groups as the groups were started with them. A node that joins a cluster gets others.
    started_with: (u64, u32),
    pub(super) disk: Arc<dyn Disk>,
    /// The content of the identity file.
    identity: Mutex<Identity>,
    /// Held while the file is replaced.
    replacing: Arc<tokio::sync::Mutex<()>>,
    observed: Mutex<Observed>,
    agreement: Mutex<FormatAgreement>,
    starts: tokio::sync::Mutex<Starts>,
    /// This start.
    start: Start,
    /// Signalled when the identity has changed, or the node is evicted.
    pub(super) changed: Notify,
}

/// What is kept in memory only, most of it about other nodes.
#[derive(Default)]
pub(super) struct Observed {
    /// Why this node cannot be a member, if so.
    pub(super) evicted: Option<Exclusion>,
    /// What the bootstrap waits for.
    pub(super) waiting_for: Vec<String>,
    /// What this node tells of its settings.
    shared_settings: SharedSettings,
    pub(super) admission: Admission,
    /// The latest warning about each node.
    warnings: BTreeMap<u64, String>,
}

impl ClusterMembership {
    /// Reads the identity of a data directory, or creates one.
    ///
    /// # Errors
    /// When the directory belongs to another node, cluster or version, or is damaged, or the disk fails.
    pub async fn open(disk: Arc<dyn Disk>, settings: MembershipSettings) -> Result<Self, IdentityError> {
        let MembershipSettings {
            node_id,
            cluster_name,
            groups,
            log_format,
            bootstrap_node_id,
            ..
        } = settings.clone();
        let directory = disk.clone();
        let opening = rt::offload(async move {
            if let Some(mut identity) = Identity::read(&*directory).await? {
                let becomes_first = identity.cluster_name.is_empty() && bootstrap_node_id == node_id;
                if becomes_first {
                    identity.cluster_name.clone_from(&cluster_name);
                }
                identity.check(node_id, &cluster_name, groups)?;
                if becomes_first && !cluster_name.is_empty() {
                    identity.clone().write(directory).await?;
                }
                return Ok(identity);
            }
            let identity = Identity {
                node_id,
                data: UniqueId::generate(),
                cluster_name,
                groups: groups.unwrap_or(GROUPS_DEFAULT),
                bootstrap: None,
                bootstrapped: false,
                restored: None,
                log_format: None,
                refill: None,
            };
            // Stored before any other node learns the id: a directory must never get a second one.
            identity.clone().write(directory).await?;
            Ok::<_, IdentityError>(identity)
        });
        let identity = opening.await.map_err(io::Error::other)??;
        let directory = disk.clone();
        let counting = rt::offload(async move { Starts::begin(&*directory).await });
        let starts = counting.await.map_err(io::Error::other)??;
        Ok(Self(Arc::new(Inner {
            settings,
            disk,
            agreement: Mutex::new(FormatAgreement::new(log_format, identity.log_format)),
            started_with: (identity.node_id, identity.groups),
            identity: Mutex::new(identity),
            replacing: Arc::default(),
            start: starts.own,
            starts: tokio::sync::Mutex::new(starts),
            observed: Mutex::default(),
            changed: Notify::new(),
        })))
    }

    pub(super) fn identity(&self) -> MutexGuard<'_, Identity> {
        let identity = self.0.identity.lock();
        identity.expect("nothing panics while it holds the identity")
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, Observed> {
        let observed = self.0.observed.lock();
        observed.expect("nothing panics while it holds what was observed")
    }

    fn agreement(&self) -> MutexGuard<'_, FormatAgreement> {
        let agreement = self.0.agreement.lock();
        agreement.expect("nothing panics while it holds the agreed format")
    }

    /// Sets what peers are told of this node's settings.
    pub fn declare(&self, values: BTreeMap<String, String>) {
        self.observed().shared_settings = SharedSettings {
            values,
            start: Some(self.0.start),
            replaces: match self.identity().refill {
                Some(Refill::Replaces(damaged)) => Some(damaged),
                _ => None,
            },
            exclusion: None,
        };
    }

    /// The latest warning about each other node.
    #[cfg(test)]
    pub(super) fn warnings(&self) -> BTreeMap<u64, String> {
        self.observed().warnings.clone()
    }

    /// Notes a warning about a node. `false`: it is the same as the latest one, and need not be logged again.
    fn is_new_warning(&self, node: u64, warning: &str) -> bool {
        let warnings = &mut self.observed().warnings;
        if warnings.get(&node).is_some_and(|latest| latest == warning) {
            return false;
        }
        if warnings.len() >= NODES_MAX {
            warnings.clear();
        }
        warnings.insert(node, warning.to_owned());
        true
    }

    /// Checks that this data directory may be used to restore a cluster.
    ///
    /// # Errors
    /// When it belongs to a cluster already.
    pub fn may_restore(&self) -> Result<(), BootstrapError> {
        match self.bootstrap_record() {
            None => Ok(()),
            Some(record) => Err(BootstrapError::Rejected(format!(
                "this data directory belongs to cluster {}: name an empty one in `server.data_dir`, and keep this one until you \
                 know that nothing in it is missed",
                record.cluster
            ))),
        }
    }

    /// Stores in an unused data directory that its node restores a cluster.
    ///
    /// # Errors
    /// When the directory belongs to a cluster already, or the disk fails.
    pub async fn restore(&self, restored: RestoredCluster) -> Result<(), BootstrapError> {
        self.may_restore()?;
        let restored = Some(restored);
        self.replace(|identity| Identity { restored, ..identity }).await?;
        Ok(())
    }

    /// The cluster that this node restores, or has restored, as its bootstrap node.
    pub fn restored(&self) -> Option<RestoredCluster> {
        self.identity().restored
    }

    /// The cluster that this node belongs to, once there is one.
    pub fn bootstrap_record(&self) -> Option<BootstrapRecord> {
        self.identity().bootstrap.clone()
    }

    /// The status for operators.
    pub fn status(&self) -> MembershipStatus {
        let waiting_for = self.observed().waiting_for.clone();
        let identity = self.identity();
        let record = identity.bootstrap.as_ref();
        let members = record.map(|record| {
            let mut members: Vec<u64> = record.members.keys().copied().map(node_number).collect();
            members.sort_unstable();
            members
        });
        MembershipStatus {
            node_id: node_number(identity.node_id),
            data: identity.data,
            cluster_name: identity.cluster_name.clone(),
            cluster: record.map(|record| record.cluster),
            members: members.unwrap_or_default(),
            bootstrapped: identity.bootstrapped,
            waiting_for,
            log_format: self.log_format(),
        }
    }

    /// The id of this node as a member of its groups.
    pub(crate) fn member_id(&self) -> u64 {
        self.0.started_with.0
    }

    /// Whether the groups have to be started again: this node has joined a cluster, under another id or with another number of groups.
    pub(super) fn must_start_again(&self) -> bool {
        let identity = self.identity();
        self.0.started_with != (identity.node_id, identity.groups)
    }

    /// The newest format of commands that may go into the log: every member reads it, this node included.
    pub(crate) fn log_format(&self) -> u8 {
        let formats = self.agreement().mine();
        formats.agreed.min(formats.supported)
    }

    /// The numbers of the nodes that are not known to read a log format.
    pub(crate) fn nodes_below(&self, format: u8) -> Vec<u64> {
        let members = self
            .bootstrap_record()
            .into_iter()
            .flat_map(|record| record.members.into_keys());
        let me = self.member_id();
        let below = members.filter(|member| *member != me && !self.agreement().is_supported(format, *member));
        below.map(node_number).collect()
    }

    /// Agrees on a newer log format, if every member reads it by now.
    pub(super) fn update_log_format(&self) {
        let Some(record) = self.bootstrap_record() else { return };
        let members = record.members.into_keys();
        let me = self.identity().node_id;
        let newer = self.agreement().update(me, members);
        let Some(format) = newer else { return };
        tracing::info!(format, "every member reads this log format: it is written from now on");
        let this = self.clone();
        let storing = async move {
            let log_format = Some(format);
            let stored = this.replace(|identity| Identity { log_format, ..identity }).await;
            // After a restart, the node learns the format from others, or agrees on it again.
            if let Err(error) = stored {
                tracing::warn!(%error, "the agreed log format could not be stored");
            }
        };
        drop(rt::spawn("log format", storing));
    }

    /// Whether a data directory belongs or belonged to a member of this cluster, as far as this node knows.
    pub(crate) fn is_member_directory(&self, data: UniqueId) -> bool {
        let record = self.bootstrap_record();
        record.is_none_or(|record| record.member_with(data).is_some() || self.observed().admission.has_left(data))
    }

    /// The number of groups of the cluster.
    #[must_use]
    pub fn groups(&self) -> u32 {
        self.identity().groups
    }

    /// Stores the record of a cluster that has this node as a member, and so many groups.
    pub(super) async fn join(&self, record: BootstrapRecord, groups: u32) -> io::Result<()> {
        tracing::info!(cluster = %record.cluster, members = ?record.addresses(), "joining a cluster");
        self.replace(
            |identity| match (&identity.bootstrap, record.member_with(identity.data)) {
                (None, Some(node_id)) => Identity {
                    node_id,
                    groups,
                    bootstrap: Some(record),
                    bootstrapped: true,
                    refill: None,
                    ..identity
                },
                _ => identity,
            },
        )
        .await
    }

    /// Refuses a member whose data directory is older than one that this node has met.
    async fn check_start(&self, theirs: &Hello, start: Option<Start>) -> Result<(), HandshakeRefusal> {
        let Some(start) = start else {
            // A program of an earlier version.
            return Ok(());
        };
        let mut starts = self.0.starts.lock().await;
        let found = starts.check(theirs.data, &start);
        if matches!(found, StartCheck::New | StartCheck::Older) {
            let mut noted = starts.clone();
            noted.note(theirs.data, start, found);
            // Stored first: after a restart this node must find the same.
            let storing = rt::offload(noted.clone().store(self.0.disk.clone())).await;
            let stored = storing.map_err(io::Error::other).flatten();
            stored.map_err(|error| format!("the file `starts` cannot be written: {error}"))?;
            *starts = noted;
        }
        match found {
            StartCheck::Older => Err(HandshakeRefusal {
                reason: older_copy(node_number(theirs.node_id)),
                exclusion: Some(Exclusion::IsOlderCopy),
            }),
            StartCheck::Late => Err("that process has ended".to_owned().into()),
            StartCheck::Known | StartCheck::New => Ok(()),
        }
    }

    /// Changes the identity, on disk and then in memory. Completes even if the caller is dropped.
    pub(super) async fn replace(&self, change: impl FnOnce(Identity) -> Identity) -> io::Result<()> {
        let turn = self.0.replacing.clone().lock_owned().await;
        let before = self.identity().clone();
        let after = change(before.clone());
        if after == before {
            return Ok(());
        }
        let this = self.clone();
        let replacing = rt::spawn("identity", async move {
            let _turn = turn;
            rt::offload(after.clone().write(this.0.disk.clone()))
                .await
                .map_err(io::Error::other)??;
            *this.identity() = after;
            this.0.changed.notify_one();
            Ok(())
        });
        replacing.await.map_err(io::Error::other)?
    }
}

impl HandshakePolicy for ClusterMembership {
    fn hello(&self) -> Hello {
        let settings = &self.0.settings;
        let identity = self.identity();
        Hello {
            node_id: identity.node_id,
            data: identity.data,
            advertise: settings.advertise.clone(),
            cluster_name: identity.cluster_name.clone(),
            groups: identity.groups,
            bootstrap_node_id: settings.bootstrap_node_id,
            bootstrap: identity.bootstrap.clone(),
            formats: self.agreement().mine(),
        }
    }

    fn admit<'a>(&'a self, theirs: &'a Hello, settings: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>> {
        Box::pin(async move {
            if self.observed().admission.has_left(theirs.data) {
                return Err(self.former_directory(theirs.data).into());
            }
            if let HandshakeResult::Join(record) = evaluate(&self.hello(), theirs) {
                self.join(record, theirs.groups)
                    .await
                    .map_err(|error| format!("its identity cannot be written: {error}"))?;
            }
            match evaluate(&self.hello(), theirs) {
                _ if self.must_start_again() => Err("this node is starting again as a member of its cluster"
                    .to_owned()
                    .into()),
                HandshakeResult::Accepted => {
                    self.check_start(theirs, SharedSettings::from_bytes(settings).start)
                        .await?;
                    if !self.agreement().note(theirs.node_id, theirs.formats) {
                        let (node, format) = (theirs.node_id, theirs.formats.supported);
                        tracing::warn!(
                            node,
                            format,
                            "a member reads the log only up to this format, and newer ones are written: start it with the newer \
                             program, or with a higher `raft.log_format`"
                        );
                    }
                    self.update_log_format();
                    Ok(())
                }
                HandshakeResult::Join(_) | HandshakeResult::NotBootstrapped => {
                    Err("no cluster has been created yet".to_owned().into())
                }
                HandshakeResult::Rejected(why) | HandshakeResult::NotAdmitted(why) => Err(why.into()),
            }
        })
    }

    fn exclusion(&self, theirs: &Hello) -> Option<Exclusion> {
        let has_left = self.observed().admission.has_left(theirs.data);
        has_left.then_some(Exclusion::HasLeft)
    }

    fn shared_settings(&self, exclusion: Option<Exclusion>) -> Vec<u8> {
        let settings = self.observed().shared_settings.clone();
        SharedSettings { exclusion, ..settings }.to_bytes()
    }

    fn compare_settings(&self, theirs: &Hello, settings: &[u8]) {
        let (node, address) = (node_number(theirs.node_id), &theirs.advertise);
        let shared = SharedSettings::from_bytes(settings);
        self.note_applicant(theirs, shared.replaces);
        if let Some(exclusion) = shared.exclusion {
            self.heed_exclusion(theirs, exclusion);
        }
        if !matches!(evaluate(&self.hello(), theirs), HandshakeResult::Accepted) {
            return;
        }
        let differences = self.observed().shared_settings.differences(&shared).join(", ");
        if !differences.is_empty() && self.is_new_warning(node, &differences) {
            tracing::warn!(
                event = "settings_differ",
                node,
                address,
                differences,
                "a member has other settings than this node: use the same on every node, and restart the nodes one by one"
            );
        }
    }
}
