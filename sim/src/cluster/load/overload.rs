//! Overload: more readers, request bodies and connections than a node has room for. What it refuses must leave nothing reserved.

use std::future::pending;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{join_all, join3};
use net::rt::{self, TcpStream};
use rand::RngExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{CONNECTIONS_MAX, is_narrow, request_head};
use crate::actor::{Actor, Violation};
use crate::cluster::Cluster;
use crate::cluster::access::USER;
use crate::cluster::machine::Machine;

/// In a bucket that no other client uses.
const STREAM: &str = "/v1/stream/overload/news";

/// How many more of each kind come than there is room for.
const EXCESS: u64 = 4;

/// The most bytes of bodies: limits above this are not reached.
const BODY_BYTES_MAX: u64 = 4 << 20;

/// The bytes at the end of a body that are sent one by one, and the pause before each. The last one never is.
const SLOW_BYTES: u64 = 200;
const SLOW_PAUSE: Duration = Duration::from_millis(400);

/// The longest delay of the readers and the bodies. Idle connections leave no capacity for them, so mostly come later.
const DELAY_MAX: Duration = Duration::from_millis(300);

/// Clients that take all that a node offers.
struct Overload {
    cluster: Cluster,
    id: u32,
    authority: String,
    delays: [Duration; 3],
}

/// Overloads a node until the network is healed.
pub(crate) fn overload(cluster: &Cluster, machine: &Machine) {
    let mut rng = cluster.random_stream(&format!("overload at {}", cluster.now_ns()));
    let clients = Overload {
        cluster: cluster.clone(),
        id: machine.id,
        authority: machine.authority(),
        delays: [1, 1, 2].map(|factor| rng.random_range(Duration::ZERO..DELAY_MAX * factor)),
    };
    cluster.load().start(cluster, "overload", clients);
}

#[async_trait(?Send)]
impl Actor for Overload {
    async fn run(&mut self) -> Result<(), Violation> {
        let (http, to, delays) = (self.cluster.config(self.id).http, &self.authority, self.delays);
        let is_narrow = || is_narrow(&self.cluster, self.cluster.machine(self.id).host);
        if let Ok(mut created) = send(to, "PUT", "", 0).await {
            // If it fails, readers and bodies are refused for another reason.
            let _answered = created.read(&mut [0; 512]).await;
        }
        let count = |limit: u64| 0..limit.min(CONNECTIONS_MAX) + EXCESS;
        let readers = count(http.max_waiters).map(|_| hold(send(to, "GET", "?offset=now&live=sse", 0)));
        let bodies = count(http.max_inflight.min(BODY_BYTES_MAX) / http.max_body);
        let bodies = bodies.map(|_| upload(to, http.max_body, &is_narrow));
        let idle = async {
            let left = http.max_connections.saturating_sub(http.max_waiters);
            // Only a connection that has sent a request counts against the limit.
            let admitted = join_all(count(left).map(|_| hold(send(to, "HEAD", "", 0))));
            let silent = join_all(count(left).map(|_| hold(TcpStream::connect(to))));
            futures_util::future::join(admitted, silent).await
        };
        join3(
            after(delays[0], join_all(readers)),
            after(delays[1], join_all(bodies)),
            after(delays[2], idle),
        )
        .await;
        Ok(())
    }
}

async fn after(delay: Duration, load: impl Future) {
    rt::sleep(delay).await;
    load.await;
}

/// Sends the head of a request.
async fn send(to: &str, method: &str, query: &str, body_bytes: u64) -> io::Result<TcpStream> {
    let head = request_head(&format!("{method} {STREAM}{query}"), to, USER, body_bytes);
    super::send(to, head.as_bytes()).await
}

async fn hold(connecting: impl Future<Output = io::Result<TcpStream>>) {
    let _connection = connecting.await;
    pending().await
}

/// Sends a body that never ends.
async fn upload(to: &str, bytes: u64, is_narrow: impl Fn() -> bool) -> io::Result<()> {
    let mut connection = send(to, "POST", "", bytes).await?;
    if is_narrow() {
        // The bytes would still arrive, and take room, long after the overload has ended.
        return pending().await;
    }
    let at_once = bytes.saturating_sub(SLOW_BYTES);
    connection.write_all(&vec![0; at_once as usize]).await?;
    for _ in at_once + 1..bytes {
        rt::sleep(SLOW_PAUSE).await;
        connection.write_all(&[0]).await?;
    }
    pending().await
}
