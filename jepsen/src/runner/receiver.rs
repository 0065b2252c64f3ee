//! Webhook receiver of the subscription workload, on a real socket.
//!
//! A node sends plain HTTP only to its loopback interface. In a namespace, a relay process listens there and connects to the receiver.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jepsen::subscriptions::Subscribers;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use super::network::Network;

/// See the [module](self).
pub(super) struct Receiver {
    listener: TcpListener,
    /// The webhook URL, which is the same for all nodes.
    pub(super) url: String,
    _relays: Vec<Child>,
}

impl Receiver {
    /// Listens on a free port, and starts a relay for each node that has a namespace.
    ///
    /// # Errors
    /// If no port is free, or a relay can't be started.
    pub(super) async fn bind(network: &Network, nodes: usize) -> io::Result<Self> {
        let listener = TcpListener::bind((network.client_address(), 0)).await?;
        let address = listener.local_addr()?;
        let mut relays = Vec::new();
        for node in 0..nodes {
            if let [program, arguments @ ..] = &network.wrapper(node)[..] {
                let mut relay = Command::new(program);
                relay.args(arguments).arg(std::env::current_exe()?);
                relay.arg("relay").arg(address.to_string());
                relays.push(relay.stdin(Stdio::null()).kill_on_drop(true).spawn()?);
            }
        }
        Ok(Self {
            listener,
            url: format!("http://{}:{}/webhook", Ipv4Addr::LOCALHOST, address.port()),
            _relays: relays,
        })
    }

    /// Passes every request to the workload.
    ///
    /// # Errors
    /// If no connection can be accepted.
    pub(super) async fn serve(&self, subscribers: &Subscribers) -> io::Result<Infallible> {
        loop {
            let (socket, _) = self.listener.accept().await?;
            let subscribers = subscribers.clone();
            let service = service_fn(move |request| respond(subscribers.clone(), request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    }
}

async fn respond(subscribers: Subscribers, request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await?.to_bytes();
    Ok(subscribers.receive(&body).await.map(Full::new))
}

/// Forwards connections from the loopback interface to the receiver, which has the same port.
///
/// # Errors
/// If the port is in use, or no connection can be accepted.
pub(super) async fn relay(receiver: SocketAddr) -> io::Result<Infallible> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, receiver.port())).await?;
    loop {
        let (mut node, _) = listener.accept().await?;
        tokio::spawn(async move {
            let mut receiver = TcpStream::connect(receiver).await?;
            tokio::io::copy_bidirectional(&mut node, &mut receiver).await
        });
    }
}
