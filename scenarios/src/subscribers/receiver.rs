//! The webhook receiver: an HTTP server on a client host. The workload decides how it responds.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use jepsen::subscriptions::Subscribers;
use net::rt::{self, TcpListener, TcpStream};
use net::serve::{Limits, Protocol, Shutdown, serve_connection};
use sim::cluster::Cluster;
use tokio::sync::{mpsc, oneshot};

use super::signatures::Signatures;
use super::single_client::Webhook;

/// The part of a URL that selects the single client.
pub(super) const MODEL_PATH: &str = "/model";

/// Where the webhooks go.
#[derive(Clone)]
pub(super) struct Receiver {
    pub(super) subscribers: Subscribers,
    pub(super) signatures: Signatures,
    pub(super) model_webhooks: mpsc::UnboundedSender<Webhook>,
}

impl Receiver {
    /// Serves until the simulation ends.
    pub(super) async fn listen(mut self, cluster: Cluster, addr: SocketAddr) {
        let listener = TcpListener::bind(&addr.to_string()).await;
        let listener = listener.expect("the port is free on its host");
        while let Ok((stream, _)) = listener.accept().await {
            self.signatures = self.signatures.since_last_rollback(&cluster);
            drop(rt::spawn("webhook connection", self.clone().serve(stream)));
        }
    }

    async fn serve(self, stream: TcpStream) {
        let service = service_fn(move |request| self.clone().receive(request));
        // A broken connection is a failed delivery, which the node retries.
        drop(serve_connection(stream, Protocol::Http1, service, &Limits::default(), &Shutdown::new()).await);
    }

    async fn receive(self, request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.signatures.record(&head.headers, &body);
        if !head.uri.path().contains(MODEL_PATH) {
            return Ok(self.subscribers.receive(&body).await.map(Full::new));
        }
        let (sender, response) = oneshot::channel();
        let webhook = serde_json::from_slice(&body).unwrap_or_default();
        drop(self.model_webhooks.send((webhook, sender)));
        // The client has abandoned this subscription, which is idle once its data is acknowledged.
        let done = || Response::new(Bytes::from_static(br#"{"done":true}"#));
        Ok(response.await.unwrap_or_else(|_| done()).map(Full::new))
    }
}
