//! HTTP servers in the process of the benchmark.

use std::convert::Infallible;
use std::future::Future;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use net::rt;
use net::serve::{Limits, Protocol, Shutdown, serve_connection};

/// Starts a server that runs until the end of the benchmark, and returns its address.
pub(crate) async fn serve_with<F>(answer: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static) -> String
where
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let listener = rt::TcpListener::bind("127.0.0.1:0").await.expect("a listener");
    let authority = listener.local_addr().expect("an address").to_string();
    drop(rt::spawn("server", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let answer = answer.clone();
            drop(rt::spawn("connection", async move {
                let service = service_fn(|request| {
                    let response = answer(request);
                    async { Ok::<_, Infallible>(response.await) }
                });
                let limits = Limits::default();
                drop(serve_connection(stream, Protocol::Http1, service, &limits, &Shutdown::default()).await);
            }));
        }
    }));
    authority
}

pub(crate) fn response(status: u16, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = StatusCode::from_u16(status).expect("a status");
    response
}
