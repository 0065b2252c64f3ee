//! Start of a node: listens, opens its groups, and spawns its background tasks.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::{
    corrupt_index::quarantine_if_marked,
    environment::Environment,
    error::StartError,
    lifecycle::Lifecycle,
    node::Node,
    peer_requests::{PeerRequests, StagedHandler},
    preflight::{Preflight, preflight},
    required_access::record_required_access,
    tasks,
};
use crate::{
    admin::{ProcessSource, connections::ConnectionCounts, warnings},
    cluster::ClusterMembership,
    config::{ColdBackend, Config},
    http::Http,
    identity::BootstrapRecord,
    listener::Listener,
    objects::{self, Store},
    operations::Operations,
    replication::{self, Groups, OpenedGroups, WithoutCopy},
    service::{Resources, Service, waiters::Waiters},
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
    quarantine_if_marked(&checked, world.disk.clone()).await?;
    let max_waiters = usize::try_from(checked.config.http.max_waiters).unwrap_or(usize::MAX);
    let waiters = Arc::new(Waiters::new(max_waiters));
    let (opened, cold) = open_groups(&checked, &world, waiters.clone()).await?;
    let handler = Arc::new(StagedHandler::new(opened.repair_source()));
    let groups = start_groups(opened, &checked, &listener, handler.clone()).await?;

    let lifecycle = Arc::new(Lifecycle::default());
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
        webhooks: world.webhooks,
    }));
    service.revocations.load().await;
    let process = Arc::new(ProcessSource::new(connections));
    let operations = Arc::new(Operations::new(service.clone(), world.clock.clone()));
    let http = Http::new(
        service.clone(),
        operations.clone(),
        world.clock,
        &world.rng,
        process.clone(),
        world.traces,
    );
    // The last steps that can fail, so that a failed start leaves the identity as it was.
    let persisting = async {
        record_required_access(&service.config.access, world.disk.clone()).await?;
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
    tasks::spawn_all(&service, &operations, &lifecycle, &world.rng, world.entropy);
    Ok(Node {
        service,
        listener,
        lifecycle,
        process,
        operations,
    })
}

/// Replays the journal. Also returns the object store, if the node tiers data to one.
async fn open_groups(
    checked: &Preflight,
    world: &Environment,
    waiters: Arc<Waiters>,
) -> Result<(OpenedGroups, Option<Arc<Store>>), StartError> {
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
        cold: cold.clone(),
        former_cold,
        clock: world.clock.clone(),
        transport: Arc::new(checked.peers.clone()),
        observer: waiters,
        cluster: Arc::new(membership.clone()),
    };
    Ok((OpenedGroups::open(settings, dependencies).await?, cold))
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
    }
    let store = store.caching_on(world.disk.clone(), config.cold.disk_cache);
    if let Some(cluster) = status.cluster {
        store.set_cluster(cluster.0);
    }
    Some(Arc::new(store))
}

/// Starts the groups, after repairing the journal from the peers if it is corrupt.
async fn start_groups(
    opened: OpenedGroups,
    checked: &Preflight,
    listener: &Listener,
    handler: Arc<StagedHandler>,
) -> Result<Groups, StartError> {
    let (membership, peers) = (&checked.membership, &checked.peers);
    let connect = async {
        if membership.status().members.len() > 1 {
            membership.persist().await?;
            listener.serve_peers(handler);
            let record = membership.bootstrap_record();
            for (member, address) in record.iter().flat_map(BootstrapRecord::addresses) {
                peers.set_address(member, &address);
            }
        }
        Ok::<(), StartError>(())
    };
    let without_copy = match membership.last_restore() {
        Some(_) => WithoutCopy::Start,
        None => WithoutCopy::Fail,
    };
    opened
        .start(without_copy, connect)
        .await
        .inspect_err(|_| peers.shutdown())
}
