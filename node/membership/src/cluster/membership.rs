//! This node's membership in its cluster: its identity, on disk and in memory.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use net::{
    rng::RngSource,
    rt::{self, Instant, Mutex, MutexGuard},
};
use node_model::ids::{MemberId, NodeId};
use node_model::stream::LOG_FORMAT_MIN;
use node_policy::config::{ACCESS_REQUIRED, Config, VOTERS_DEFAULT};
use node_policy::decision_row::DecisionRow;
use serde::Serialize;
use storage::disk::Disk;
use tokio::sync::{Notify, OnceCell};

use super::{
    MembershipSettings,
    extension::Start,
    identity_file::{Identity, IdentityError, is_rebuilding},
    join_requests::Admission,
    location::Location,
    log_format::FormatAgreement,
    object_stores::StoreName,
    promises::Promises,
    release::ReportedReleases,
    shared_settings::SharedSettings,
    starts::Starts,
    startup::{Data, Directory, Peer, Responses, Step, decide, row_of},
    witnesses::Witnesses,
};
use crate::identity::{BootstrapRecord, Exclusion, Profile, Restore, RestorePlan, RestoredCluster, UniqueId};
use crate::peer::{PeerOptions, Peers};

/// The membership of a node, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MembershipStatus {
    /// The node's id.
    pub node_id: NodeId,
    /// The id of its data directory.
    pub data: UniqueId,
    /// The cluster's name; empty for a single node.
    pub cluster_name: String,
    /// The cluster's id, once there is one.
    pub cluster: Option<UniqueId>,
    /// The members' node ids, once there are any.
    pub members: Vec<NodeId>,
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
    started_with: (MemberId, u32),
    pub(super) disk: Arc<dyn Disk>,
    /// The identity file as this start found it; `None` in a new directory.
    stored: Option<Identity>,
    /// The content of the identity file, once this start is persisted.
    identity: Mutex<Identity>,
    /// Its field `restore`, which every response reads. It changes at most once while the node runs.
    restore: OnceCell<Restore>,
    /// Held while the file is replaced.
    replacing: Arc<tokio::sync::Mutex<()>>,
    observed: Mutex<Observed>,
    agreement: Mutex<FormatAgreement>,
    pub(super) releases: ReportedReleases,
    promises: Mutex<Promises>,
    /// The promise that earlier starts may still be bound by.
    earlier_promise: Duration,
    pub(super) starts: tokio::sync::Mutex<Starts>,
    pub(super) location: Arc<tokio::sync::Mutex<Location>>,
    /// This start.
    start: Start,
    /// Whether this start is on the disk. Until then no peer may learn of it.
    is_persisted: AtomicBool,
    /// See [`ClusterMembership::lacks_access_rules`]. Every request reads it.
    pub(super) lacks_access_rules: AtomicBool,
    /// How this node connects to others.
    options: Mutex<PeerOptions>,
    /// Signalled when the identity has changed, or the node is excluded.
    pub(super) changed: Notify,
}

/// What is kept in memory only, most of it about other nodes.
#[derive(Default)]
pub(super) struct Observed {
    /// Why this node cannot be a member, if so.
    pub(super) exclusion: Option<Exclusion>,
    /// What the bootstrap waits for.
    pub(super) waiting_for: Vec<String>,
    /// Why the S3 bucket keeps this node from bootstrapping the cluster.
    pub(super) backup_obstacle: Option<String>,
    /// The origin of a later restore that a peer has reported, and that only the object store can confirm.
    pub(super) reported_restore: Option<UniqueId>,
    /// This node's object store.
    pub(super) store: Option<StoreName>,
    /// Whether this start has put its mark there.
    pub(super) is_marked: bool,
    /// This node's zone and role.
    pub(super) profile: Profile,
    /// Its `cluster.voters`.
    pub(super) voters: usize,
    /// The settings of the other members that have connected since this node started.
    pub(super) settings: BTreeMap<MemberId, SharedSettings>,
    /// The zones of other members.
    pub(super) zones: BTreeMap<MemberId, String>,
    pub(super) admission: Admission,
    /// The latest warning about each node.
    pub(super) warnings: BTreeMap<NodeId, String>,
    /// The nodes that have shown that the cluster exists.
    pub(super) witnesses: Witnesses,
    /// The address of each member's last accepted start, by directory.
    pub(super) addresses: BTreeMap<UniqueId, String>,
    /// The object stores of other members, as they have named them since this node started.
    pub(super) stores: BTreeMap<MemberId, StoreName>,
}

impl ClusterMembership {
    /// Reads the identity of a data directory, or makes one in memory. Writes nothing: see [`ClusterMembership::persist`].
    ///
    /// # Errors
    /// When the directory belongs to another node, cluster or version, or is damaged, or the disk fails.
    pub async fn open(disk: Arc<dyn Disk>, settings: MembershipSettings) -> Result<Self, IdentityError> {
        let files = disk.clone();
        let reading = rt::offload(async move {
            let stored = Identity::read(&*files).await?;
            if is_rebuilding(&*files, stored.as_ref()).await? {
                return Err(IdentityError::Rebuilding);
            }
            let starts = Starts::read(&*files, stored.as_ref()).await?;
            let starts = starts.map_err(IdentityError::DamagedStarts)?.next();
            let location = Location::read(&*files, stored.as_ref().is_some_and(|it| it.bootstrapped)).await?;
            Ok::<_, IdentityError>((stored, starts, location))
        });
        let (stored, starts, location) = reading.await.map_err(io::Error::other)??;
        let membership = Self::with_files(disk, settings, stored, starts)?;
        *membership.0.location.lock().await = location;
        Ok(membership)
    }

    /// The membership of a directory whose files have this content.
    pub(super) fn with_files(
        disk: Arc<dyn Disk>,
        settings: MembershipSettings,
        stored: Option<Identity>,
        mut starts: Starts,
    ) -> Result<Self, IdentityError> {
        let earlier_promise = starts.promise();
        starts.set_promise(earlier_promise.max(settings.shared.promise()));
        let identity = match &stored {
            Some(stored) => stored
                .configured_as(&settings)
                .inspect_err(|_| DecisionRow::StartupMismatch.record())?,
            None => Identity::new(&settings),
        };
        let observed = Observed {
            voters: VOTERS_DEFAULT,
            ..Observed::default()
        };
        Ok(Self(Arc::new(Inner {
            disk,
            agreement: Mutex::new(FormatAgreement::new(settings.log_format, identity.log_format)),
            releases: ReportedReleases::default(),
            promises: Mutex::default(),
            earlier_promise,
            settings,
            started_with: (identity.member_id, identity.groups),
            stored,
            restore: OnceCell::new_with(identity.restore),
            identity: Mutex::new(identity),
            replacing: Arc::default(),
            start: starts.own,
            starts: tokio::sync::Mutex::new(starts),
            location: Arc::default(),
            is_persisted: AtomicBool::new(false),
            lacks_access_rules: AtomicBool::new(false),
            options: Mutex::default(),
            observed: Mutex::new(observed),
            changed: Notify::new(),
        })))
    }

    /// Whether the directory had no identity. It must be persisted before a journal is created.
    pub fn is_new(&self) -> bool {
        self.0.stored.is_none()
    }

    /// Stores the identity and this start, unless that is done. Handshakes are rejected until then.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn persist(&self) -> Result<(), IdentityError> {
        let starts = self.0.starts.lock().await;
        if self.persisted_start().is_some() {
            return Ok(());
        }
        let (disk, counted) = (self.0.disk.clone(), starts.clone());
        let changed = Some(self.identity().clone()).filter(|identity| self.0.stored.as_ref() != Some(identity));
        let writing = rt::offload(async move {
            counted.store(disk.clone()).await?;
            // Last, so that the former configuration works until everything else has succeeded.
            match changed {
                Some(identity) => identity.write(disk).await,
                None => Ok(()),
            }
        });
        writing.await.map_err(io::Error::other)??;
        self.0.is_persisted.store(true, Ordering::Release);
        Ok(())
    }

    /// This start.
    pub(super) fn start(&self) -> Start {
        self.0.start
    }

    /// This start, once it is on the disk.
    pub(super) fn persisted_start(&self) -> Option<Start> {
        self.0.is_persisted.load(Ordering::Acquire).then_some(self.0.start)
    }

    /// The connections of this node, so far to no peer.
    pub fn start_peers(&self, options: PeerOptions, rng: &RngSource) -> Peers {
        self.options().clone_from(&options);
        Peers::start(Arc::new(self.clone()), options, rng)
    }

    /// The next step of the startup.
    pub(super) fn next_step(&self, data: Data, responses: &Responses) -> Step {
        let stored = self.0.stored.clone().filter(|_| data == Data::Unopened);
        let identity = stored.unwrap_or_else(|| self.identity().clone());
        let directory = Directory { identity, data };
        let step = decide(&directory, &self.0.settings, responses);
        row_of(&step, &directory, responses).inspect(|row| row.record());
        step
    }

    #[track_caller]
    pub(super) fn identity(&self) -> MutexGuard<'_, Identity> {
        let identity = self.0.identity.lock();
        identity.expect("nothing panics while it holds the identity")
    }

    #[track_caller]
    pub(super) fn options(&self) -> MutexGuard<'_, PeerOptions> {
        let options = self.0.options.lock();
        options.expect("nothing panics while it holds the options")
    }

    #[track_caller]
    pub(super) fn observed(&self) -> MutexGuard<'_, Observed> {
        let observed = self.0.observed.lock();
        observed.expect("nothing panics while it holds what was observed")
    }

    #[track_caller]
    pub(super) fn agreement(&self) -> MutexGuard<'_, FormatAgreement> {
        let agreement = self.0.agreement.lock();
        agreement.expect("nothing panics while it holds the agreed format")
    }

    #[track_caller]
    pub(super) fn promises(&self) -> MutexGuard<'_, Promises> {
        let promises = self.0.promises.lock();
        promises.expect("nothing panics while it holds the promises")
    }

    /// For how long an earlier start of this node may have promised its vote to a leader.
    pub fn earlier_promise(&self) -> Duration {
        self.0.earlier_promise
    }

    /// This node's settings that are compared with those of others.
    pub fn shared_settings(&self) -> SharedSettings {
        let mut shared = self.0.settings.shared.clone();
        if self.is_member() {
            // Its configuration may omit the number.
            shared.0.insert("cluster.groups".into(), self.groups().to_string());
        }
        if self.lacks_access_rules() {
            // It passes protected data on to other members, which must learn that too.
            shared.0.insert(ACCESS_REQUIRED.into(), "true".into());
        }
        shared
    }

    /// Sets what peers are told of this node's settings.
    pub fn declare(&self, config: &Config) {
        let mut observed = self.observed();
        observed.store = Some(StoreName::of(config));
        observed.profile = Profile {
            role: config.server.role,
            zone: config.server.zone.clone(),
        };
        observed.voters = config.voters();
    }

    /// The latest warning about each other node.
    #[cfg(test)]
    pub(super) fn warnings(&self) -> BTreeMap<NodeId, String> {
        self.observed().warnings.clone()
    }

    /// The last restore or forced recovery of the cluster.
    pub fn last_restore(&self) -> Option<Restore> {
        self.0.restore.get().copied()
    }

    /// The restore counter: 0 if the cluster was never restored or recovered.
    pub fn restore_count(&self) -> u64 {
        self.last_restore().map_or(0, |restore| restore.count)
    }

    /// Whether this node belongs to a cluster.
    pub fn is_member(&self) -> bool {
        self.identity().bootstrap.is_some()
    }

    /// That this node belongs to no cluster, followed by what it waits for.
    pub fn why_not_a_member(&self) -> Vec<String> {
        let mut reasons = vec!["this node has not joined a cluster yet".to_owned()];
        reasons.extend_from_slice(&self.observed().waiting_for);
        reasons
    }

    /// The cluster that this node restores, or has restored, as its bootstrap node.
    pub fn restored(&self) -> Option<RestoredCluster> {
        self.identity().restored
    }

    /// How it restores that cluster.
    pub fn restore_plan(&self) -> RestorePlan {
        self.identity().restore_plan.clone().unwrap_or_default()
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
            let mut members: Vec<NodeId> = record.members.keys().copied().map(MemberId::node).collect();
            members.sort_unstable();
            members
        });
        MembershipStatus {
            node_id: identity.member_id.node(),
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
    pub fn member_id(&self) -> MemberId {
        self.0.started_with.0
    }

    /// Whether the groups have to be started again: this node has joined a cluster, under another id or with another number of groups.
    pub(super) fn must_start_again(&self) -> bool {
        let identity = self.identity();
        self.0.started_with != (identity.member_id, identity.groups)
    }

    /// The newest format of commands that may go into the log: every member reads it, this node included.
    pub fn log_format(&self) -> u8 {
        let formats = self.agreement().mine();
        formats.agreed.min(formats.supported).max(LOG_FORMAT_MIN)
    }

    /// Agrees on a newer log format, if every member reads it by now.
    pub(super) fn update_log_format(&self) {
        let Some(record) = self.bootstrap_record() else { return };
        let members = record.members.into_keys();
        let me = self.identity().member_id;
        let newer = self.agreement().update(me, members);
        let Some(format) = newer else { return };
        tracing::info!(format, "log format upgraded; all members support it");
        let this = self.clone();
        let storing = async move {
            let log_format = Some(format);
            let stored = this.replace(|identity| Identity { log_format, ..identity }).await;
            // After a restart, the node learns the format from others, or agrees on it again.
            if let Err(error) = stored {
                tracing::warn!(%error, "failed to persist the log format");
            }
        };
        drop(rt::spawn("log format", storing));
    }

    /// Whether the owner of the S3 bucket with this id is this cluster, as far as this node knows.
    pub fn is_member_directory(&self, data: UniqueId) -> bool {
        // The survivor of a forced recovery keeps its directory, which its former peers know, so it claims the bucket under another id.
        if let Some(restore) = self.last_restore() {
            return restore.origin == data;
        }
        let record = self.bootstrap_record();
        record.is_none_or(|record| record.member_with(data).is_some() || self.observed().admission.has_left(data))
    }

    /// The number of groups of the cluster.
    #[must_use]
    pub fn groups(&self) -> u32 {
        self.identity().groups
    }

    /// Joins the cluster of a peer whose record has this node as a member.
    pub(super) async fn join(&self, peer: &Peer) -> io::Result<()> {
        let Some(record) = peer.hello.bootstrap.clone() else {
            return Ok(());
        };
        tracing::info!(cluster = %record.cluster, members = ?record.addresses(), "joining a cluster");
        self.replace(|identity| identity.as_member_beside(peer).unwrap_or(identity))
            .await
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
            if let Some(restore) = after.restore {
                // It fails if it is set already.
                let _ = this.0.restore.set(restore);
            }
            *this.identity() = after;
            this.0.changed.notify_one();
            Ok(())
        });
        replacing.await.map_err(io::Error::other)?
    }

    /// The longest lease that the other members' promises cover now.
    pub fn lease_limit(&self) -> Duration {
        self.promises().lease_limit(Instant::now())
    }

    /// Forgets a longer promise of an earlier start once it has expired, so that the next start need not wait for it.
    pub async fn expire_earlier_promise(self) {
        let own = self.0.settings.shared.promise();
        if self.earlier_promise() <= own {
            return;
        }
        let began = Instant::now();
        rt::sleep(self.earlier_promise()).await;
        let mut starts = self.0.starts.lock().await;
        // A lease lasts at most half of a promise. The other half allows for the drift of clocks and timers.
        debug_assert!(
            began.elapsed() > self.earlier_promise() / 2,
            "a promise is forgotten while a lease may rest on it"
        );
        starts.set_promise(own);
        let storing = rt::offload(starts.clone().store(self.0.disk.clone())).await;
        if let Err(error) = storing.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "failed to write the file `starts`");
        }
    }
}
