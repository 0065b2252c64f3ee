//! Clients that faults start in order to exhaust a node. They are in no history.

pub(crate) mod greedy;
pub(crate) mod overload;

use net::rt::{JoinHandle, TcpStream};
use tokio::io::AsyncWriteExt;

use crate::actor::Actor;
use crate::cluster::Cluster;
use crate::engine::HostId;
use crate::thread_bound::ThreadBound;

/// The most readers and connections of each client: limits above this are not reached.
const CONNECTIONS_MAX: u64 = 200;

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

/// `line` is the method and the target.
fn request_head(line: &str, to: &str, token: &str, body_bytes: u64) -> String {
    format!(
        "{line} HTTP/1.1\r\nHost: {to}\r\nAuthorization: Bearer {token}\r\n\
        Content-Type: application/octet-stream\r\nContent-Length: {body_bytes}\r\n\r\n"
    )
}

/// Sends bytes on a new connection.
async fn send(to: &str, bytes: &[u8]) -> std::io::Result<TcpStream> {
    let mut connection = TcpStream::connect(to).await?;
    connection.write_all(bytes).await?;
    Ok(connection)
}

/// Whether the link from these clients to a host has a limited bandwidth.
fn is_narrow(cluster: &Cluster, to: HostId) -> bool {
    cluster.links().link(cluster.clients()[0], to).bandwidth.is_some()
}
