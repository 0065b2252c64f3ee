//! A running node, as the program and the simulator use it.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use net::rt::Instant;
use node_api::listener::Listener;
use node_controlplane::admin::{ProcessFigures, ProcessSource, unready_reasons};
use node_controlplane::admin_api::{Accepted, AdminRequest};
use node_controlplane::operations::{
    AdminRequestRefused, ClusterHealth, OpenOperation, Operations, RestartCheck, RosterError,
};
use node_dataplane::service::{NodeStatus, Query, ReadError, Service, WriteError, buckets::Missing, read::Reading};
use node_model::ids::MemberId;
use node_model::stream::{Command, Outcome, StreamName, StreamRow};
use node_policy::access::Access;
use node_raftstore::replication::Groups;
use node_subscriptions::Subscriptions;

use super::{
    error::Ending,
    lifecycle::Lifecycle,
    shutdown::{fatal, shutdown},
};

/// A running node. Clones are the same node.
#[derive(Clone)]
pub struct Node {
    pub(super) service: Arc<Service>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) listener: Arc<Listener>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) process: Arc<ProcessSource>,
    pub(super) operations: Arc<Operations>,
}

impl Node {
    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// Changes a stream, and waits until that is durable on a majority.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub fn write(&self, command: Command, deadline: Instant) -> BoxFuture<'_, Result<Outcome, WriteError>> {
        Box::pin(self.service.write(command, Missing::Made, deadline))
    }

    /// Begins to read a stream.
    ///
    /// # Errors
    /// When there is nothing to read; see [`ReadError`].
    pub fn read(&self, query: Query) -> BoxFuture<'_, Result<Reading, ReadError>> {
        Box::pin(self.service.reader.read(query))
    }

    /// Looks up a stream without reading it.
    ///
    /// # Errors
    /// When there is none, or that cannot be confirmed; see [`ReadError`].
    pub fn current_row<'a>(
        &'a self,
        stream: &'a StreamName,
        local: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Arc<StreamRow>, ReadError>> {
        Box::pin(self.service.reader.current_row(stream, local, deadline))
    }

    /// The node as it is now.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.service.status()
    }

    /// Why `/readyz/serving` fails; empty if it succeeds.
    #[must_use]
    pub fn unready_reasons(&self) -> Vec<String> {
        unready_reasons(&self.service, self.operations.followed().as_deref())
    }

    /// The health of the cluster, from fresh reports of all members: the verdict of `holdfast cluster status`. Takes a few seconds at
    /// most.
    pub fn cluster_health(&self) -> BoxFuture<'_, ClusterHealth> {
        Box::pin(self.operations.health())
    }

    /// Starts an operation, which continues in the background.
    ///
    /// # Errors
    /// When it is rejected; nothing has changed then.
    pub fn order(&self, order: AdminRequest) -> BoxFuture<'_, Result<Accepted, AdminRequestRefused>> {
        self.operations.order(order)
    }

    /// Cancels the operation that is not finished.
    ///
    /// # Errors
    /// When there is none, or the roster cannot be read or written now.
    pub fn cancel_operation(&self) -> BoxFuture<'_, Result<(), AdminRequestRefused>> {
        Box::pin(self.operations.cancel_open())
    }

    /// Whether a majority confirms that a member is active, and that no operation is open that could take that back.
    ///
    /// # Errors
    /// When the roster cannot be read now.
    pub fn is_settled(&self, member: MemberId) -> BoxFuture<'_, Result<bool, RosterError>> {
        Box::pin(self.operations.is_settled(member))
    }

    /// The operation that is not finished, as far as this node knows.
    #[must_use]
    pub fn open_operation(&self) -> Option<OpenOperation> {
        self.operations.open_operation()
    }

    /// The id of this node as a member of its groups.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.service.membership.member_id()
    }

    /// Its access control, whose rules and keys can be replaced while it runs.
    #[must_use]
    pub fn access(&self) -> &Access {
        &self.service.access
    }

    /// The groups of this node: for the simulator's invariants.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.service.groups
    }

    /// Its service layer: for tests of the layers that use it.
    #[must_use]
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Its subscriptions: for their tests.
    #[must_use]
    pub fn subscriptions(&self) -> &Arc<Subscriptions> {
        &self.subscriptions
    }

    /// What requests hold: each kind, and how much of it is taken. All of it is free while none is under way; for the simulator.
    #[must_use]
    pub fn reservations(&self) -> Vec<(&'static str, u64)> {
        let mut all = self.listener.reservations();
        all.extend(self.service.reservations());
        all
    }

    /// Supplies the figures of the process for `/metrics`, where they are asked for with each request.
    pub fn report_process(&self, figures: impl Fn() -> Option<ProcessFigures> + Send + Sync + 'static) {
        self.process.set(Arc::new(figures));
    }

    /// Replaces the warnings of the binary in `/cluster/status`.
    pub fn report_warnings(&self, warnings: Vec<String>) {
        self.process.set_warnings(warnings);
    }

    /// Sets what the node runs before it stops for a rolling restart.
    pub fn check_before_restart(&self, check: Arc<dyn RestartCheck>) {
        self.operations.set_restart_check(check);
    }

    /// Shuts the node down: accepts no more connections, transfers leadership and finishes the requests under way, both for at
    /// most `drain`, and then makes everything durable.
    pub fn shutdown(&self, drain: Duration) -> BoxFuture<'_, ()> {
        Box::pin(shutdown(&self.service, &self.listener, &self.lifecycle, drain))
    }

    /// Waits until the node can't go on, and returns why: the disk failed, or the cluster evicted it. It must be shut down then, or, if
    /// it has joined a cluster, be started again.
    pub fn fatal(&self) -> BoxFuture<'_, Ending> {
        Box::pin(fatal(&self.service, &self.operations, &self.lifecycle))
    }
}
