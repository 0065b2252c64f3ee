//! A TCP proxy in front of the S3 server of the tests, which can answer every request with an error instead.

use std::{
    io,
    sync::{Arc, Mutex},
};

use net::rt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional, sink},
    net::{TcpListener, TcpStream},
};

use super::cluster::Node;
use crate::moto::Moto;

#[derive(Default)]
struct State {
    /// HTTP status and S3 error code.
    error: Option<(u16, &'static str)>,
    /// How many more connections get the error.
    remaining: usize,
    connections: Vec<rt::JoinHandle<io::Result<()>>>,
}

/// The proxy. It stops with the runtime of the test.
pub(super) struct Gateway {
    endpoint: String,
    prefix: String,
    state: Arc<Mutex<State>>,
    _store: Arc<Moto>,
}

impl Gateway {
    /// A proxy for nodes that keep their objects below this prefix.
    pub(super) async fn start(prefix: &str) -> Self {
        let store = Moto::shared();
        let options = store.options(prefix);
        let upstream = options.endpoint.unwrap().trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway = Self {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            prefix: options.prefix,
            state: Arc::default(),
            _store: store,
        };
        let state = gateway.state.clone();
        drop(rt::spawn("gateway", async move {
            while let Ok((client, _)) = listener.accept().await {
                let mut state = state.lock().unwrap();
                let error = state.error.filter(|_| state.remaining > 0);
                state.remaining = state.remaining.saturating_sub(1);
                let connection = rt::spawn("connection", serve(client, upstream.clone(), error));
                state.connections.push(connection);
            }
        }));
        gateway
    }

    /// Configures a node to use the bucket through this proxy.
    pub(super) fn configure(&self, node: &mut Node) {
        node.set("cold.backend", "s3")
            .set("s3.bucket", "bucket")
            .set("s3.prefix", &*self.prefix)
            .set("s3.endpoint", &*self.endpoint)
            .set("s3.addressing", "path")
            .set("s3.access_key_id", "key")
            .set("s3.secret_access_key", "$KILL9_SECRET")
            .set("s3.attempts", 1);
    }

    /// Closes all connections, and answers all requests with an error.
    pub(super) fn fail(&self, status: u16, code: &'static str) {
        self.fail_next(usize::MAX, status, code);
    }

    /// The same for a number of requests.
    pub(super) fn fail_next(&self, requests: usize, status: u16, code: &'static str) {
        let mut state = self.state.lock().unwrap();
        state.error = Some((status, code));
        state.remaining = requests;
        state.connections.drain(..).for_each(|connection| connection.abort());
    }

    /// Forwards requests again.
    pub(super) fn heal(&self) {
        self.state.lock().unwrap().error = None;
    }
}

async fn serve(mut client: TcpStream, upstream: String, error: Option<(u16, &str)>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let Some((status, code)) = error else {
        let mut store = TcpStream::connect(upstream).await?;
        store.set_nodelay(true)?;
        return copy_bidirectional(&mut client, &mut store).await.map(drop);
    };
    client.read_u8().await?;
    let body = format!("<Error><Code>{code}</Code><Message>injected</Message></Error>");
    let head = format!(
        "HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {}",
        body.len()
    );
    client.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    // Closing with unread data would reset the connection before the client has the response.
    copy(&mut client, &mut sink()).await.map(drop)
}
