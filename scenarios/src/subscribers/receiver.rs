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

use super::signatures::Signatures;

/// Serves until the simulation ends.
pub(super) async fn listen(cluster: Cluster, addr: SocketAddr, subscribers: Subscribers, signatures: Signatures) {
    let listener = TcpListener::bind(&addr.to_string()).await;
    let listener = listener.expect("the port is free on its host");
    while let Ok((stream, _)) = listener.accept().await {
        let connection = serve(stream, subscribers.clone(), signatures.since_last_rollback(&cluster));
        drop(rt::spawn("webhook connection", connection));
    }
}

async fn serve(stream: TcpStream, subscribers: Subscribers, signatures: Signatures) {
    let service = service_fn(move |request| receive(request, subscribers.clone(), signatures.clone()));
    // A broken connection is a failed delivery, which the node retries.
    drop(serve_connection(stream, Protocol::Http1, service, &Limits::default(), &Shutdown::new()).await);
}

async fn receive(
    request: Request<Incoming>,
    subscribers: Subscribers,
    signatures: Signatures,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    signatures.record(&head.headers, &body);
    Ok(subscribers.receive(&body).await.map(Full::new))
}
