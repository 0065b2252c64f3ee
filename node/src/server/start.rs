//! Start of a node: listens, opens its groups, and spawns its background tasks.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use node_api::http::Http;
use node_api::listener::Listener;
use node_coldstorage::backup::restore::backup_states;
use node_controlplane::admin::{ProcessSource, connections::ConnectionCounts, warnings};
use node_controlplane::operations::Operations;
use node_dataplane::service::{Resources, Service, revocations, waiters::Waiters};
use node_membership::cluster::{
    ClusterMembership, IdentityError,
    protection::ProtectionError,
    quarantine::{self, Denied},
};
use node_membership::identity::BootstrapRecord;
use node_policy::config::{ColdBackend, Config};
use node_raftstore::objects::{self, Store};
use node_raftstore::replication::{self, Groups, OpenedGroups, RebuildError, WithoutCopy};
use node_subscriptions::Subscriptions;

use super::{
    corrupt_index,
    environment::Environment,
    error::StartError,
    lifecycle::Lifecycle,
    node::Node,
    peer_requests::{PeerRequests, StagedHandler},
    preflight::{Preflight, preflight},
    relocation, tasks,
};

impl Node {
    /// Starts a node. When this returns, it listens; it may still have to find its cluster.
    ///
    /// # Errors
    /// When it cannot start. The message says what to do.
    pub fn start(config: Config, environment: Environment) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed: an `async` function is compiled in the crate that awaits it, and each test would compile the whole node again.
        Box::pin(async move {
            let (disk, encryption) = (environment.disk.clone(), environment.encryption.clone());
            let checked = preflight(&config, disk, encryption, &environment.rng).await?;
            checked.start(environment).await
        })
    }
}

impl Preflight {
    /// The rest of [`Node::start`]. `environment` has the disk, encryption and random numbers that were given to [`preflight`].
    ///
    /// # Errors
    /// When the node cannot start. The message says what to do.
    pub fn start(self, environment: Environment) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(start(self, environment))
    }
}

async fn start(checked: Preflight, world: Environment) -> Result<Node, StartError> {
    let connections = Arc::new(ConnectionCounts::new(&checked.config.http));
    let (peers, encryption) = (checked.peers.clone(), world.encryption.clone());
    let listener = Listener::open(&checked.config, peers, encryption, connections.clone()).await;
    let listener = Arc::new(listener.map_err(StartError::listen)?);
    let started = start_behind(listener.clone(), connections, checked, world).await;
    if started.is_err() {
        listener.abort().await;
    }
    started
}

/// Starts a node whose listener responds to probes already.
async fn start_behind(
    listener: Arc<Listener>,
    connections: Arc<ConnectionCounts>,
    checked: Preflight,
    world: Environment,
) -> Result<Node, StartError> {
    if checked.membership.is_new() {
        // The journal is bound to the identity.
        checked.membership.persist().await?;
    }
    let max_waiters = usize::try_from(checked.config.http.max_waiters).unwrap_or(usize::MAX);
    let waiters = Arc::new(Waiters::new(max_waiters));
    let handler = Arc::new(StagedHandler::default());
    let (settings, dependencies) = group_setup(&checked, &world, waiters.clone());
    let cold = dependencies.cold.clone();
    let bucket = cold.clone().filter(|_| checked.config.cold.backend == ColdBackend::S3);
    if let Some(bucket) = &bucket {
        let is_latest = relocation::check_latest(&checked.membership, bucket).await;
        is_latest.inspect_err(|_| checked.peers.shutdown())?;
    }
    let starting = GroupStart {
        checked: &checked,
        listener: &listener,
        handler: &handler,
        settings,
        dependencies,
    };
    let (groups, rebuild_pause) = starting.run().await.inspect_err(|_| checked.peers.shutdown())?;

    let lifecycle = Arc::new(Lifecycle::new(rebuild_pause));
    let service = Arc::new(Service::new(Resources {
        config: checked.config,
        access: world.access,
        encryption: world.encryption,
        membership: checked.membership,
        groups,
        peers: checked.peers,
        waiters,
        cold,
        names: objects::Names::new(world.rng.stream("names")),
        shutdown: lifecycle.begun.clone(),
        clock: world.clock.clone(),
        entropy: world.entropy.clone(),
        queries: node_subscriptions::QUERIES,
    }));
    let subscriptions = Subscriptions::new(&service, world.clock.clone(), world.entropy.clone(), world.webhooks);
    let subscriptions = Arc::new(subscriptions);
    service.revocations.load().await;
    let process = Arc::new(ProcessSource::new(connections));
    let operations = Arc::new(Operations::new(service.clone(), world.clock.clone()));
    let http = Http::new(
        service.clone(),
        subscriptions.clone(),
        operations.clone(),
        world.clock,
        &world.rng,
        process.clone(),
        world.traces,
    );
    // The last steps that can fail, so that a failed start leaves the identity as it was.
    let persisting = async {
        check_replicated_protection(&service).await?;
        relocation::renew_if_copied(&service, bucket.as_ref()).await?;
        service.membership.record_access().await?;
        service.membership.record_location().await.map_err(IdentityError::Io)?;
        Ok::<(), StartError>(service.membership.persist().await?)
    };
    if let Err(error) = persisting.await {
        service.peers.shutdown();
        service.groups.shutdown().await;
        return Err(error);
    }

    handler.set_started(PeerRequests {
        service: service.clone(),
        operations: operations.clone(),
        lifecycle: lifecycle.clone(),
    });
    listener.serve_peers(handler);
    listener.serve_clients(http);
    for warning in warnings(&service) {
        tracing::warn!(event = "warning", "{warning}");
    }
    tasks::spawn_all(
        &service,
        &subscriptions,
        &operations,
        &lifecycle,
        &world.rng,
        world.entropy,
    );
    Ok(Node {
        service,
        subscriptions,
        listener,
        lifecycle,
        process,
        operations,
    })
}

/// Covers a directory that has lost the small files which record its protection.
async fn check_replicated_protection(service: &Service) -> Result<(), ProtectionError> {
    let view = service.groups.view(revocations::group(service.groups.count()));
    // A corrupt row must not keep the node from its repair.
    let was_protected = revocations::was_protected(&view).unwrap_or(false);
    if was_protected && !service.membership.may_serve_protected_state().await {
        return Err(ProtectionError::RulesMissing);
    }
    Ok(())
}

/// The settings and the resources of the groups.
fn group_setup(
    checked: &Preflight,
    world: &Environment,
    waiters: Arc<Waiters>,
) -> (replication::Settings, replication::Dependencies) {
    let (config, membership) = (&checked.config, &checked.membership);
    let settings = replication::Settings {
        member_id: membership.member_id(),
        groups: membership.groups(),
        identity: membership.status().data.0.to_be_bytes(),
        raft: config.raft.clone(),
        journal: config.journal.clone(),
        index: config.index.clone(),
        cache: config.cache.clone(),
        hot_max: config.cold.hot_max,
        // Bodies sent to this node, and as much again: forwarded ones, and those of clients that hung up.
        bodies_max: config.http.max_inflight.saturating_mul(2),
        was_member: membership.bootstrap_record().is_some(),
    };
    let store = open_store(config, membership, world);
    let (cold, former_cold) = match config.cold.backend {
        ColdBackend::None => (None, store),
        ColdBackend::Local | ColdBackend::S3 => (store, None),
    };
    let dependencies = replication::Dependencies {
        disk: world.disk.clone(),
        index: world.index.clone(),
        cold,
        former_cold,
        clock: world.clock.clone(),
        transport: Arc::new(checked.peers.clone()),
        observer: waiters,
        cluster: Arc::new(membership.clone()),
    };
    (settings, dependencies)
}

/// The client of the object store, if the environment has one.
fn open_store(config: &Config, membership: &ClusterMembership, world: &Environment) -> Option<Arc<Store>> {
    let mut store = Store::new(world.cold.clone()?, objects::Options::of(&config.cold));
    let status = membership.status();
    if config.cold.backend == ColdBackend::S3 {
        let restore = membership.last_restore();
        let owner = objects::Owner {
            data: restore.map_or(status.data, |restore| restore.origin).0,
            cluster_name: status.cluster_name,
            groups: membership.groups(),
            at_ms: world.clock.now_ms(),
        };
        store = store.owned_by(restore.map_or(0, |restore| restore.count), owner);
        store = store.protecting(config.access.has_rules());
    } else {
        store = store.local();
    }
    let store = store.caching_on(world.disk.clone(), config.cold.disk_cache);
    if let Some(cluster) = status.cluster {
        store.set_cluster(cluster.0);
    }
    Some(Arc::new(store))
}

/// The start of the groups, and the repairs that precede it.
struct GroupStart<'a> {
    checked: &'a Preflight,
    listener: &'a Listener,
    handler: &'a Arc<StagedHandler>,
    settings: replication::Settings,
    dependencies: replication::Dependencies,
}

impl GroupStart<'_> {
    /// Starts the groups, unless the index needs a repair first. Also returns how long no further rebuild is attempted.
    async fn run(self) -> Result<(Groups, Duration), StartError> {
        let disk = &self.dependencies.disk;
        let is_marked = quarantine::is_index_marked(disk.clone()).await;
        let failure = match is_marked.map_err(replication::StartError::Index)? {
            true => Some(self.repair_index().await?),
            false => None,
        };
        let pause = failure
            .as_ref()
            .map_or(Duration::ZERO, |(reason, _)| corrupt_index::pause_after(reason));
        match (self.start_groups().await, failure) {
            (Err(StartError::Data(cause)), None) if cause.is_index_damage() => {
                tracing::error!(event = "data_damaged", error = %cause, "the index is corrupt; check the disk");
                corrupt_index::mark(disk.clone(), true).await?;
                Err(StartError::IndexCorrupt(cause))
            }
            (Err(StartError::Data(cause)), Some((reason, denied))) if cause.is_index_damage() => {
                Err(StartError::IndexUnusable {
                    cause: Box::new(cause),
                    reason: Box::new(reason),
                    denied,
                })
            }
            (started, _) => started.map(|groups| (groups, pause)),
        }
    }

    /// Rebuilds the index or orders a quarantine, and fails with the error that restarts the node. If neither is possible, returns why.
    async fn repair_index(&self) -> Result<(RebuildError, Denied), StartError> {
        tracing::warn!(event = "index_rebuild_started", "rebuilding the corrupt index");
        self.connect().await?;
        let (settings, dependencies) = (self.settings.clone(), self.dependencies.clone());
        let backup = backup_states(dependencies.cold.clone());
        let serve = |repairs| self.handler.set_repairs(Some(repairs));
        // Boxed to keep the future small.
        let rebuilt = Box::pin(replication::rebuild_index(settings, dependencies, backup, &serve)).await;
        self.handler.set_repairs(None);
        let Err(reason) = rebuilt else {
            corrupt_index::mark(self.dependencies.disk.clone(), false).await?;
            tracing::warn!(
                event = "index_rebuilt",
                kept_in = quarantine::REPLACED_INDEX,
                "replaced the corrupt index; delete the old one once the cluster is healthy"
            );
            return Err(StartError::IndexRebuilt);
        };
        tracing::error!(event = "repair_delayed", %reason, "the corrupt index cannot be rebuilt now");
        Ok((reason, corrupt_index::quarantine_if_confirmed(self.checked).await?))
    }

    /// Replays the journal, repairs it from the peers if it is corrupt, and starts the groups.
    async fn start_groups(&self) -> Result<Groups, StartError> {
        let opened = OpenedGroups::open(self.settings.clone(), self.dependencies.clone()).await?;
        self.handler.set_repairs(Some(opened.repair_source()));
        let without_copy = match self.checked.membership.last_restore() {
            Some(_) => WithoutCopy::Start,
            None => WithoutCopy::Fail,
        };
        opened.start(without_copy, self.connect()).await
    }

    /// Connects to the other members, and serves their repairs.
    async fn connect(&self) -> Result<(), StartError> {
        let (membership, peers) = (&self.checked.membership, &self.checked.peers);
        if membership.status().members.len() > 1 {
            membership.persist().await?;
            self.listener.serve_peers(self.handler.clone());
            let record = membership.bootstrap_record();
            for (member, address) in record.iter().flat_map(BootstrapRecord::addresses) {
                peers.set_address(member, &address);
            }
        }
        Ok(())
    }
}
