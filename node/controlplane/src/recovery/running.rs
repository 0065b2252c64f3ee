//! The search for members that still run. It listens as the node would, because they may have addresses that its directory lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use net::encryption::{Encryption, Remote, is_encrypted};
use net::rng::RngSource;
use net::rt::{self, TcpListener, TcpStream};
use net::serve::{Sniffed, sniff};
use node_membership::cluster::ClusterMembership;
use node_membership::peer::{PeerOptions, Peers};
use node_model::ids::NodeId;
use node_policy::config::Config;

use super::error::RecoveryError;

/// Connections that are examined at once. Clients keep connecting, too.
const CONNECTIONS_MAX: usize = 256;

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The running members of the cluster, by node number. `addresses` are asked besides those that the node knows.
///
/// # Errors
/// If the node's addresses are unavailable. A dry run then relies on its questions alone.
pub(super) async fn running_members(
    config: &Config,
    membership: &ClusterMembership,
    addresses: BTreeSet<String>,
    (encryption, rng): (Option<Arc<dyn Encryption>>, &RngSource),
    is_dry_run: bool,
) -> Result<BTreeMap<NodeId, String>, RecoveryError> {
    let own = [Some(&config.server.listen), config.server.second_listen.as_ref()];
    let mut listeners = Vec::new();
    // A single node has no peers.
    for address in own.into_iter().flatten().filter(|_| config.cluster.is_some()) {
        match TcpListener::bind(address).await {
            Ok(listener) => listeners.push(listener),
            Err(_) if is_dry_run => {}
            Err(error) => {
                let address = address.clone();
                return Err(RecoveryError::Listen { address, error });
            }
        }
    }
    let options = PeerOptions {
        encryption: encryption.clone(),
        ..PeerOptions::default()
    };
    let peers = membership.start_peers(options, rng);
    let timeout = config.http.header_timeout;
    let spawn = |listener| rt::spawn("listener", listen(listener, peers.clone(), encryption.clone(), timeout));
    let listening: Vec<_> = listeners.into_iter().map(spawn).collect();
    let running = membership.running_members(addresses).await;
    for task in listening {
        task.abort();
        let _aborted = task.await;
    }
    Ok(running)
}

/// Takes the hello of every peer that connects. The handshake records it, and rejects the peer, since this node has not started.
async fn listen(listener: TcpListener, peers: Peers, encryption: Option<Arc<dyn Encryption>>, timeout: Duration) {
    let connections = stream::unfold(listener, |listener| async move {
        loop {
            match listener.accept().await {
                Ok((io, _)) => return Some((io, listener)),
                Err(_) => rt::sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    let examine = |io| {
        let (peers, encryption) = (peers.clone(), encryption.clone());
        async move {
            let _ended = rt::timeout(timeout, greet(io, &peers, encryption.as_deref(), timeout)).await;
        }
    };
    connections.for_each_concurrent(CONNECTIONS_MAX, examine).await;
}

async fn greet(io: TcpStream, peers: &Peers, encryption: Option<&dyn Encryption>, timeout: Duration) -> io::Result<()> {
    let mut is_trusted = encryption.is_none_or(Encryption::allows_plain_nodes);
    let sniffed = match (sniff(io, timeout).await?, encryption) {
        (Sniffed::Http1(io), Some(encryption)) if is_encrypted(io.first()) => {
            let (io, remote) = encryption.accept(io).await?;
            is_trusted |= remote == Remote::Node;
            sniff(io, timeout).await?
        }
        (sniffed, _) => sniffed,
    };
    if is_trusted && let Sniffed::Peer(io) = sniffed {
        peers.answer_hello(io).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, ready};
    use net::conn::Replayed;
    use node_membership::cluster::MembershipSettings;
    use storage::memory::MemoryDisk;
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Its handshakes fail.
    #[derive(Debug)]
    struct Failing;

    impl Encryption for Failing {
        fn allows_plain_clients(&self) -> bool {
            false
        }

        fn allows_plain_nodes(&self) -> bool {
            false
        }

        fn expires_ms(&self) -> Option<u64> {
            None
        }

        fn accept(&self, _: Replayed<TcpStream>) -> BoxFuture<'_, io::Result<(TcpStream, Remote)>> {
            Box::pin(ready(Err(io::Error::other("handshake"))))
        }

        fn connect<'a>(&'a self, _: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
            Box::pin(ready(Ok(io)))
        }
    }

    #[test]
    fn only_an_encrypted_connection_gets_a_tls_handshake() {
        net_testkit::run(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let settings = MembershipSettings::alone(NodeId(1), address.clone());
            let membership = ClusterMembership::open(Arc::new(MemoryDisk::new()), settings)
                .await
                .unwrap();
            let peers = membership.start_peers(PeerOptions::default(), &RngSource::from_seed(1));
            let table: [(&[u8], _); 3] = [
                (b"\x16\x03 and the rest of a client hello", Some("handshake")),
                (b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", None),
                (node_membership::peer::MAGIC, None),
            ];
            for (first, expected) in table {
                let mut client = TcpStream::connect(&address).await.unwrap();
                client.write_all(first).await.unwrap();
                let (io, _) = listener.accept().await.unwrap();
                let greeted = greet(io, &peers, Some(&Failing), Duration::from_secs(20)).await;
                assert_eq!(greeted.err().map(|error| error.to_string()).as_deref(), expected);
            }
        });
    }
}
