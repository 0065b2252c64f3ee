//! Static access tokens that are revoked in the whole cluster.
//!
//! The [`Register`] `__ds/revocations` orders revocations, and is backed up. Every node follows it, and keeps a copy in
//! a file. Nodes also exchange their copies, which needs no quorum. The set only grows, so copies are merged by union.
//!
//! A node with access rules creates the register, so its existence also [records](was_protected) that the data of the
//! cluster is protected.
//!
//! A node may have missed a revocation while it was down. So requests with a static token wait until it is
//! *synchronized*: it has read the register with a quorum, or else has exchanged copies with peers for [`GRACE`].

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_membership::cluster::ClusterMembership;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, NodeId};
use node_model::stream::{Outcome, StreamName, group_of};
use node_policy::access::{Access, Digest, Revoked};
use node_policy::config::WriteRouting;
use node_raftstore::replication::GroupView;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};

use super::{
    ReadError, WriteError,
    buckets::{Buckets, Missing},
    reader::Reader,
    register::{Register, Update},
    write::Writer,
};
use crate::expect_outcome;

/// The set is stored and sent whole, and its file is limited to 1 MiB.
const REVOKED_MAX: usize = 10_000;

/// How long a node that starts tries to read the register before it relies on copies.
const GRACE: Duration = Duration::from_secs(2);

/// The pause between two attempts to synchronize.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How often a synchronized node polls the register.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a poll, and of an exchange.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Why a token is not revoked, or not known to be.
#[derive(Debug, thiserror::Error)]
pub enum RevocationError {
    #[error("this is the last token with the permission operate: add another one to the rule files first")]
    LastAdmin,
    #[error("the limit of {REVOKED_MAX} revocations is reached: remove the token from the rule files instead")]
    Full,
    #[error("the stored revocations are corrupt: {0}")]
    Corrupt(#[from] serde_json::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// This node may lack revocations.
#[derive(Debug, thiserror::Error)]
#[error("this node has not reached its cluster since it started, and cannot tell whether the token is revoked")]
pub struct NotSynchronized;

/// What a request demands of a node.
#[derive(Debug, Clone, Copy)]
pub enum Demand {
    /// Its state, which operators also need while it has no cluster.
    Status,
    /// Data of its own replicas.
    LocalRead,
    /// Anything that needs a quorum.
    Quorum,
}

/// The value of the register.
#[derive(Default, Serialize, Deserialize)]
pub struct Stored {
    pub version: u64,
    pub sha256: Revoked,
}

/// The group of the register, of so many.
#[must_use]
pub fn group(groups: u32) -> GroupId {
    group_of(&StreamName::revocations(), groups)
}

/// Whether the cluster has ever had access rules, according to a replica of [that group](group).
///
/// # Errors
/// If the index fails.
pub fn was_protected(view: &GroupView) -> io::Result<bool> {
    Ok(view.row(&StreamName::revocations())?.is_some())
}

/// See the [module](self).
pub struct Revocations {
    access: Arc<Access>,
    membership: ClusterMembership,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    buckets: Arc<Buckets>,
    register: Register,
    started: Instant,
    is_synchronized: AtomicBool,
    synchronized: Notify,
    has_loaded_file: AtomicBool,
    /// How many tokens the file has, if it exists. Locked while it is written.
    persisted: Arc<Mutex<Option<usize>>>,
}

impl Revocations {
    pub(super) fn new(
        access: Arc<Access>,
        membership: ClusterMembership,
        reader: Arc<Reader>,
        writer: Arc<Writer>,
        buckets: Arc<Buckets>,
    ) -> Self {
        Self {
            access,
            membership,
            reader,
            writer,
            buckets,
            register: Register(StreamName::revocations()),
            started: Instant::now(),
            is_synchronized: AtomicBool::new(false),
            synchronized: Notify::new(),
            has_loaded_file: AtomicBool::new(false),
            persisted: Arc::default(),
        }
    }

    /// Applies this node's copy. It must precede the first request.
    pub async fn load(&self) {
        if self.access.is_open() {
            return;
        }
        let membership = self.membership.clone();
        let read = rt::offload(async move { membership.read_revocations().await }).await;
        match read.map_err(io::Error::other).flatten() {
            Ok(Some(revoked)) => {
                self.access.revoke(&revoked);
                self.has_loaded_file.store(true, Ordering::Relaxed);
                *self.persisted.lock().await = Some(revoked.len());
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot read the file `revocations`; rebuilding it from the cluster"),
        }
    }

    /// Whether this node knows the revocations from before its start.
    pub fn is_synchronized(&self) -> bool {
        self.is_synchronized.load(Ordering::Acquire)
    }

    /// Waits until this node is synchronized. An isolated node relies on its own copy for requests that need no quorum.
    ///
    /// # Errors
    /// If the request cannot rely on this node's copy, and the node reaches no peer.
    pub async fn wait(&self, demand: Demand) -> Result<(), NotSynchronized> {
        let leaders = &self.reader.leaders;
        let copy_suffices = match demand {
            Demand::Status => true,
            Demand::LocalRead => self.has_loaded_file.load(Ordering::Relaxed) || !self.may_postdate_revocations(),
            Demand::Quorum => false,
        };
        let deadline = if !copy_suffices && !leaders.is_out_of_reach(self.group()) {
            self.deadline()
        } else if leaders.reachable().len() > 1 {
            Instant::now() + GRACE
        } else {
            self.started + GRACE
        };
        let synchronized = self.synchronized.notified();
        if self.is_synchronized() || rt::timeout_at(deadline, synchronized).await.is_ok() || copy_suffices {
            return Ok(());
        }
        Err(NotSynchronized)
    }

    /// The revoked tokens. A node without access rules does not follow the register, but its data may have had some.
    ///
    /// # Errors
    /// If such a node cannot read the register.
    pub async fn all(&self, deadline: Instant) -> Result<Arc<Revoked>, RevocationError> {
        if self.access.is_open() {
            self.read(false, deadline).await?;
        }
        Ok(self.access.revoked())
    }

    /// Revokes a token, which may be repeated. Returns the nodes that have not confirmed it.
    ///
    /// # Errors
    /// See [`RevocationError`].
    pub async fn revoke(&self, token: Digest, deadline: Instant) -> Result<Vec<NodeId>, RevocationError> {
        self.store(Some(token), deadline).await?;
        debug_assert!(
            self.access.revoked().contains(&token),
            "a token counts as revoked, but this node accepts it"
        );
        let is_persisted = self.persist().await.is_ok();
        let own = (self.membership.member_id().node(), is_persisted);
        let nodes = self.exchange().await.into_iter().chain([own]);
        Ok(nodes
            .filter(|(_, has_confirmed)| !has_confirmed)
            .map(|(node, _)| node)
            .collect())
    }

    /// Responds to [`Message::Revocations`].
    ///
    /// # Errors
    /// If the request is malformed, or this node's copy is not reliable.
    pub async fn answer(&self, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
        let malformed = |error| NotExecuted(format!("malformed revocations: {error}"));
        let theirs: Revoked = serde_json::from_slice(payload).map_err(malformed)?;
        if !self.access.is_open() {
            self.access.revoke(&theirs);
            let has_file = self.persist().await.map_err(|error| NotExecuted(error.to_string()))?;
            debug_assert!(
                theirs.is_subset(&self.access.revoked()) && (has_file || theirs.is_empty()),
                "this node confirms revocations that it has not applied and stored"
            );
            if !has_file && self.may_postdate_revocations() {
                return Err(NotExecuted("this node has not read the revocations yet".into()));
            }
        }
        let lacking = &*self.access.revoked() - &theirs;
        Ok(vec![serde_json::to_vec(&lacking).map_err(malformed)?.into()])
    }

    /// Synchronizes this node, and then follows the register.
    pub(super) async fn run(self: Arc<Self>) {
        rt::race(self.read_with_quorum(), self.rely_on_peers()).await;
        self.is_synchronized.store(true, Ordering::Release);
        self.synchronized.notify_waiters();
        let mut seen = (0, 0);
        // Peers rely on the file, and the first poll may wait for a quorum. A failure is retried below.
        let _persisted = self.persist().await;
        loop {
            let followed = self.follow(&mut seen).await;
            if followed.is_err() || self.reader.leaders.is_stale(&self.register.0) {
                self.exchange().await;
            }
            if let Err(error) = self.persist().await {
                tracing::debug!(%error, "failed to write the file `revocations`");
            }
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_with_quorum(&self) {
        while self.read(false, self.deadline()).await.is_err() {
            rt::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Keeps an outage of the register's group from spreading to the other groups.
    async fn rely_on_peers(&self) {
        let mut first_response = None;
        loop {
            rt::sleep(RETRY_INTERVAL).await;
            if self.exchange().await.iter().any(|(_, has_responded)| *has_responded)
                && first_response.get_or_insert_with(Instant::now).elapsed() >= GRACE
            {
                return;
            }
            // During a restore, the local replica has only some revocations, and peers would rely on a file of them.
            if self.membership.restored().is_some() && !self.membership.status().bootstrapped {
                continue;
            }
            // The local replica may be ahead of the file. A failure of either step is retried.
            let _read = self.read(true, Instant::now() + RETRY_INTERVAL).await;
            let _persisted = self.persist().await;
        }
    }

    /// Reads the register if it or this node's copy has changed since they were `seen`.
    async fn follow(&self, seen: &mut (u64, usize)) -> Result<(), RevocationError> {
        let deadline = Instant::now() + TIMEOUT;
        let view = self.reader.views.of(self.group()).until(deadline);
        let row = view.row(&self.register.0).await.map_err(ReadError::from)?;
        drop(view);
        if row.is_none() {
            self.create(deadline).await?;
        }
        let state = (row.map_or(0, |row| row.tail.0), self.access.revoked().len());
        if state != *seen {
            // This also stores the revocations again that a forced recovery has lost.
            self.store(None, deadline).await?;
            *seen = state;
        }
        Ok(())
    }

    /// Reads the register, and applies it.
    async fn read(&self, local: bool, deadline: Instant) -> Result<Stored, RevocationError> {
        let stored: Stored = match self.reader.last_line(&self.register.0, local, deadline).await? {
            Some(line) => serde_json::from_slice(&line)?,
            None => Stored::default(),
        };
        self.access.revoke(&stored.sha256);
        Ok(stored)
    }

    /// Makes the register and this node's copy equal, with a further token in both.
    async fn store(&self, token: Option<Digest>, deadline: Instant) -> Result<(), RevocationError> {
        loop {
            let stored = self.read(false, deadline).await?;
            let mut sha256 = Revoked::clone(&self.access.revoked());
            if let Some(token) = token {
                let now_ms = self.reader.leaders.groups.wall_clock_ms();
                if self.access.rules().is_last_admin(token, &sha256, now_ms) {
                    return Err(RevocationError::LastAdmin);
                }
                if sha256.insert(token) && sha256.len() > REVOKED_MAX {
                    return Err(RevocationError::Full);
                }
            }
            if sha256 == stored.sha256 {
                return Ok(());
            }
            debug_assert!(
                sha256.is_superset(&stored.sha256),
                "the register would lose a revocation"
            );
            let next = Stored {
                version: stored.version + 1,
                sha256,
            };
            let line = Bytes::from(serde_json::to_string(&next)? + "\n");
            let append = self.register.append(next.version, line.clone());
            let outcome = self.writer.write(append, deadline).await?;
            match self.register.interpret(&outcome, &line) {
                Update::Stored(trim) => {
                    self.access.revoke(&next.sha256);
                    let _trimmed = self.writer.write(*trim, deadline).await;
                    return Ok(());
                }
                Update::Conflict => {}
                Update::NoStream => self.create(deadline).await?,
                Update::Unexpected => {
                    let because = format!("unexpected outcome: {outcome:?}");
                    return Err(WriteError::Unknown { because }.into());
                }
            }
        }
    }

    async fn create(&self, deadline: Instant) -> Result<(), RevocationError> {
        let create = self.register.create();
        let created = self
            .buckets
            .create(create, Missing::Made, WriteRouting::Forward, deadline);
        Ok(expect_outcome!(created.await?, Outcome::Created { .. } | Outcome::Exists { .. } => ())?)
    }

    /// Exchanges copies with all peers, and returns for each whether it has responded.
    async fn exchange(&self) -> Vec<(NodeId, bool)> {
        let peers = &self.reader.leaders.peers;
        let own = Bytes::from(serde_json::json!(*self.access.revoked()).to_string());
        let exchanges = peers.known().into_keys().map(|member| {
            let payload = vec![own.clone()];
            async move {
                let response = peers.request(member, Message::Revocations, GroupId(0), payload, TIMEOUT);
                let has_responded = match response.await {
                    Ok(lacking) => serde_json::from_slice(&lacking)
                        .map(|lacking: Revoked| self.access.revoke(&lacking))
                        .is_ok(),
                    Err(_) => false,
                };
                (member.node(), has_responded)
            }
        });
        join_all(exchanges).await
    }

    /// Brings the file up to date, and returns whether it exists.
    async fn persist(&self) -> io::Result<bool> {
        let mut persisted = self.persisted.clone().lock_owned().await;
        let (revoked, membership) = (self.access.revoked(), self.membership.clone());
        // Sizes identify versions only because the set never shrinks.
        debug_assert!(
            *persisted <= Some(revoked.len()),
            "this node has forgotten a revocation"
        );
        let is_needed = !revoked.is_empty() || self.is_synchronized() && self.may_postdate_revocations();
        if !is_needed || *persisted == Some(revoked.len()) {
            return Ok(persisted.is_some());
        }
        let writing = rt::offload(async move {
            membership.write_revocations(&revoked).await?;
            *persisted = Some(revoked.len());
            Ok(true)
        });
        writing.await.map_err(io::Error::other)?
    }

    /// Whether the data directory is younger than the cluster, so that a missing file says nothing about revocations.
    fn may_postdate_revocations(&self) -> bool {
        let membership = &self.membership;
        !membership.is_member() || membership.member_id().epoch() > 0 || membership.last_restore().is_some()
    }

    fn group(&self) -> GroupId {
        group(self.reader.leaders.groups.count())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.reader.leaders.config.http.request_deadline
    }
}
