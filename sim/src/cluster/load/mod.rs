//! Clients that faults start in order to exhaust a node. They are in no history.

pub(crate) mod greedy;
pub(crate) mod overload;

use net::rt::JoinHandle;

use crate::actor::Actor;
use crate::cluster::Cluster;
use crate::engine::HostId;
use crate::thread_bound::ThreadBound;

/// The tasks of these clients.
#[derive(Default)]
pub(crate) struct Load(ThreadBound<Vec<JoinHandle<()>>>);

impl Load {
    fn start(&self, cluster: &Cluster, name: &'static str, client: impl Actor + 'static) {
        let task = cluster.spawn_actor(cluster.clients()[0], name, client);
        self.0.borrow_mut().push(task);
    }

    /// Their connections are closed.
    pub(crate) fn end(&self) {
        let tasks = std::mem::take(&mut *self.0.borrow_mut());
        tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Whether the link from these clients to a host has a limited bandwidth.
fn is_narrow(cluster: &Cluster, to: HostId) -> bool {
    cluster.links().link(cluster.clients()[0], to).bandwidth.is_some()
}
