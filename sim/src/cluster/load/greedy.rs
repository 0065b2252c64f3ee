//! A greedy tenant, which exhausts one budget of a node and takes back whatever it loses; and a modest one, whose
//! responses are checked by [`fair_share()`].

use std::future::pending;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{FutureExt, join_all, try_join};
use net::rng::RngStream;
use net::rt::{self, TcpStream};
use node::config::Config;
use rand::RngExt;
use tokio::io::AsyncReadExt;

use super::{CONNECTIONS_MAX, is_narrow, request_head, send};
use crate::actor::{Actor, Violation};
use crate::cluster::Cluster;
use crate::cluster::access::{GREEDY, MODEST};
use crate::cluster::machine::Machine;
use crate::invariant::fair_share;

const EVENTS: &str = "GET /v1/stream/tenants/quiet?offset=now&live=sse";
const FOLLOW: &str = "GET /v1/follow?offset=now&stream=tenants/quiet";
const APPEND: &str = "POST /v1/stream/tenants/long";
const READ: &str = "GET /v1/stream/tenants/long";
const HEAD: &str = "HEAD /v1/stream/tenants/quiet";

/// The length of the stream that is read: more than the buffers of a connection.
const LONG_BYTES: u64 = 1 << 20;

/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(150);

struct Tenant<'a> {
    node: &'a str,
    token: &'static str,
}

/// Both tenants, at one node.
struct Tenants {
    config: Config,
    node: String,
    rng: RngStream,
}

/// Runs both tenants until the network is healed.
pub(crate) fn start_greedy_tenant(cluster: &Cluster, machine: &Machine) {
    // Its bytes would still arrive, and take capacity, long after the fault has ended.
    if is_narrow(cluster, machine.host) {
        return;
    }
    let rng = cluster.random_stream(&format!("greedy tenant at {}", cluster.now_ns()));
    let (config, node) = (cluster.config(machine.id), machine.authority());
    let tenants = Tenants { config, node, rng };
    cluster.load().start(cluster, "greedy tenant", tenants);
}

#[async_trait(?Send)]
impl Actor for Tenants {
    async fn run(&mut self) -> Result<(), Violation> {
        let Self { config, node, rng } = self;
        let ([greedy, modest], http) = ([GREEDY, MODEST].map(|token| Tenant { node, token }), &config.http);
        let plans = [
            (APPEND, http.max_body, http.max_inflight / http.max_body),
            (READ, 0, http.max_read_memory / (2 * config.cache.read_piece)),
            (EVENTS, 0, http.max_waiters),
            (FOLLOW, 0, http.max_waiters),
            (HEAD, 0, http.max_connections),
        ];
        let (line, bytes, count) = plans[rng.random_range(0..plans.len())];
        while greedy.create_streams(http.max_body).await.is_err() {
            rt::sleep(PAUSE).await;
        }
        let holds = (0..count.min(CONNECTIONS_MAX) + 2).map(|_| greedy.hold(line, bytes));
        try_join(join_all(holds).map(Ok), modest.check(config, rng)).await?;
        Ok(())
    }
}

impl Tenant<'_> {
    /// Sends a request on a new connection, with `sent` bytes of its body.
    async fn send(&self, line: &str, bytes: u64, sent: u64) -> io::Result<TcpStream> {
        let head = request_head(line, self.node, self.token, bytes);
        let request = [head.into_bytes(), vec![0; sent as usize]].concat();
        send(self.node, &request).await
    }

    async fn call(&self, line: &str, bytes: u64) -> io::Result<String> {
        response(&mut self.send(line, bytes, bytes).await?).await
    }

    async fn create_streams(&self, max_body: u64) -> io::Result<()> {
        self.call("PUT /v1/stream/tenants/quiet", 0).await?;
        let created = self.call("PUT /v1/stream/tenants/long", 0).await?;
        if created.starts_with("HTTP/1.1 201") {
            for _ in 0..LONG_BYTES.div_ceil(max_body) {
                self.call(APPEND, max_body.min(LONG_BYTES)).await?;
            }
        }
        Ok(())
    }

    /// Keeps a request open, and repeats it when it ends. An upload lacks its last byte, and a read is not consumed.
    async fn hold(&self, line: &str, bytes: u64) {
        loop {
            if let Ok(mut connection) = self.send(line, bytes, bytes.saturating_sub(1)).await {
                if line == READ {
                    return pending().await;
                }
                let head = response(&mut connection).await;
                if head.is_ok_and(|text| text.starts_with("HTTP/1.1 2")) {
                    let _ended = read_until(&mut connection, |text| text.ends_with("0\r\n\r\n")).await;
                }
            }
            rt::sleep(PAUSE).await;
        }
    }

    /// Sends one small request at a time.
    async fn check(&self, config: &Config, rng: &mut RngStream) -> Result<(), Violation> {
        // Only their tokens distinguish the tenants.
        while config.access.rules.is_some() {
            rt::sleep(PAUSE).await;
            let (line, bytes) = [(APPEND, 1024), (READ, 0), (EVENTS, 0), (FOLLOW, 0)][rng.random_range(0..4)];
            if let Ok(response) = self.call(line, bytes).await {
                fair_share(self.node, line, &response)?;
            }
        }
        Ok(())
    }
}

/// The beginning of a successful response or a redirect, or all of an error.
async fn response(connection: &mut TcpStream) -> io::Result<String> {
    read_until(connection, |text| {
        text.starts_with("HTTP/1.1 2") || text.starts_with("HTTP/1.1 307") || text.trim_end().ends_with('}')
    })
    .await
}

async fn read_until(connection: &mut TcpStream, is_complete: fn(&str) -> bool) -> io::Result<String> {
    let mut received = Vec::with_capacity(1024);
    while connection.read_buf(&mut received).await? > 0 && !is_complete(&String::from_utf8_lossy(&received)) {}
    Ok(String::from_utf8_lossy(&received).into_owned())
}
