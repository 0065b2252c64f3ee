//! HTTP/1.1 client without TLS, with a connection pool and a timeout for each call.
//!
//! A failed call tells whether the server may have received the request: `sent` is false only if nothing was written. So a caller
//! can distinguish "not done" from "unknown". Redirects aren't followed.
//
// Not `hyper_util::client::legacy`: its errors don't tell whether a request was sent, its pool has no limit of hosts, and it drops
// idle connections in the order of a `HashMap`, which differs between two runs of a simulation.

mod pieces;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body::Body;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;

pub use pieces::Pieces;

use crate::conn::HyperIo;
use crate::rt::{self, Instant, JoinHandle, TcpStream};

/// Limits of a client.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The most idle connections of one authority.
    pub idle_max: usize,
    /// The most authorities with idle connections. Connections to others are closed after use.
    pub authorities_max: usize,
    /// How long an idle connection is kept. It should be shorter than the server's idle timeout, or calls fail on connections that
    /// the server is closing.
    pub idle_patience: Duration,
    /// Timeout for connecting to one address, within the timeout of the call.
    pub connect_patience: Duration,
    /// The most bytes of a response body. A longer one is an error.
    pub answer_bytes_max: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            idle_max: 8,
            authorities_max: 64,
            idle_patience: Duration::from_secs(15),
            connect_patience: Duration::from_secs(5),
            answer_bytes_max: 64 * 1024 * 1024,
        }
    }
}

/// A call without a response.
#[derive(Debug, thiserror::Error)]
#[error("{trouble}{}", if *sent { " (the request may have been sent)" } else { " (the request was not sent)" })]
pub struct CallError {
    /// False only if the server received nothing of the request.
    pub sent: bool,
    /// What went wrong.
    #[source]
    pub trouble: CallErrorKind,
}

impl CallError {
    fn sent(trouble: CallErrorKind) -> Self {
        Self { sent: true, trouble }
    }

    fn unsent(trouble: CallErrorKind) -> Self {
        Self { sent: false, trouble }
    }
}

/// What went wrong with a call.
#[derive(Debug, thiserror::Error)]
pub enum CallErrorKind {
    /// The request's target isn't `http://authority/path`.
    #[error("invalid request URL `{0}`")]
    Target(Uri),
    /// Connecting failed.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// The deadline passed.
    #[error("request timed out")]
    Deadline,
    /// The connection broke, or the response isn't HTTP.
    #[error("connection error: {0}")]
    Connection(#[source] hyper::Error),
    /// The response body is longer than [`ClientOptions::answer_bytes_max`].
    #[error("the response exceeds the limit of {0} bytes")]
    TooLong(usize),
}

/// A client with a pool of idle connections. `B` is the type of request bodies. Clones share the pool.
#[derive(Debug)]
pub struct Client<B = Full<Bytes>> {
    shared: Arc<Shared<B>>,
}

#[derive(Debug)]
struct Shared<B> {
    options: ClientOptions,
    /// The most recently used connection is reused first. Bounded by `idle_max` and `authorities_max`.
    idle: Mutex<BTreeMap<Server, Idle<B>>>,
}

/// Idle connections, with the time of their last use.
type Idle<B> = Vec<(Instant, Connection<B>)>;

/// The server of a request, as `host:port`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Server(String);

#[derive(Debug)]
struct Connection<B> {
    sender: http1::SendRequest<B>,
    driver: JoinHandle<()>,
}

impl<B> Drop for Connection<B> {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl<B> Clone for Client<B> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
        }
    }
}

impl<B> Default for Client<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    fn default() -> Self {
        Self::new(ClientOptions::default())
    }
}

impl<B> Client<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    /// A client without connections.
    pub fn new(options: ClientOptions) -> Self {
        Self {
            shared: Arc::new(Shared {
                options,
                idle: Mutex::default(),
            }),
        }
    }

    /// Sends a request and reads the whole response, within `timeout`.
    ///
    /// The target is `http://host:port/path`. If an idle connection turns out to be closed before anything was sent,
    /// the request is sent over another one.
    ///
    /// # Errors
    /// The response didn't arrive, or not whole.
    pub async fn call(&self, request: Request<B>, timeout: Duration) -> Result<Response<Bytes>, CallError> {
        let deadline = Instant::now() + timeout;
        let (server, request) = split_target(request)?;
        let (mut connection, response) = self.send(&server, request, deadline).await?;
        let (head, body) = response.into_parts();
        let body = rt::timeout_at(deadline, collect(body, self.shared.options.answer_bytes_max)).await;
        let body = body.unwrap_or(Err(CallErrorKind::Deadline)).map_err(CallError::sent)?;
        // Ready if both sides keep the connection open. This is known at once, because the body has been read.
        if let Ok(Ok(())) = rt::timeout_at(deadline, connection.sender.ready()).await {
            self.keep(server, connection);
        }
        Ok(Response::from_parts(head, body))
    }

    /// Sends a request and waits for the head of the response.
    async fn send(
        &self,
        server: &Server,
        mut request: Request<B>,
        deadline: Instant,
    ) -> Result<(Connection<B>, Response<Incoming>), CallError> {
        loop {
            let kept = self.take(server);
            let is_reused = kept.is_some();
            let mut connection = match kept {
                Some(connection) => connection,
                None => self.connect(server, deadline).await?,
            };
            let sent = rt::timeout_at(deadline, connection.sender.try_send_request(request)).await;
            let mut error = match sent {
                Ok(Ok(response)) => return Ok((connection, response)),
                Ok(Err(error)) => error,
                Err(_) => return Err(CallError::sent(CallErrorKind::Deadline)),
            };
            match error.take_message() {
                Some(unsent) if is_reused => request = unsent,
                unsent => {
                    let (sent, trouble) = (unsent.is_none(), CallErrorKind::Connection(error.into_error()));
                    return Err(CallError { sent, trouble });
                }
            }
        }
    }

    async fn connect(&self, server: &Server, deadline: Instant) -> Result<Connection<B>, CallError> {
        let stream = match rt::timeout_at(deadline, self.open_stream(server)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(CallError::unsent(CallErrorKind::Connect(error))),
            Err(_) => return Err(CallError::unsent(CallErrorKind::Deadline)),
        };
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(64 * 1024)
            .handshake(HyperIo::new(stream))
            .await
            .map_err(|error| CallError::unsent(CallErrorKind::Connection(error)))?;
        let driver = rt::spawn("http client connection", async move {
            // The call on this connection gets the error.
            drop(connection.await);
        });
        Ok(Connection { sender, driver })
    }

    async fn open_stream(&self, server: &Server) -> io::Result<TcpStream> {
        let limit = self.shared.options.connect_patience;
        let addresses = rt::resolve(&server.0).await?;
        let stream = TcpStream::connect_any(&addresses, limit).await?;
        // Without it calls are only slower.
        drop(stream.set_nodelay(true));
        Ok(stream)
    }

    /// Takes an idle connection that isn't known to be closed.
    fn take(&self, server: &Server) -> Option<Connection<B>> {
        let mut idle = self.shared.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = idle.get_mut(server)?;
        let oldest = Instant::now() - self.shared.options.idle_patience;
        kept.retain(|(since, connection)| *since >= oldest && connection.sender.is_ready());
        let newest = kept.pop();
        if kept.is_empty() {
            idle.remove(server);
        }
        newest.map(|(_, connection)| connection)
    }

    fn keep(&self, server: Server, connection: Connection<B>) {
        let options = &self.shared.options;
        let mut idle = self.shared.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() >= options.authorities_max && !idle.contains_key(&server) {
            return;
        }
        let kept = idle.entry(server).or_default();
        if kept.len() < options.idle_max {
            kept.push((Instant::now(), connection));
        }
    }
}

/// Returns the server of a request, and the request as it is sent: with a `Host` header, and a target without the authority.
fn split_target<B>(mut request: Request<B>) -> Result<(Server, Request<B>), CallError> {
    let uri = request.uri().clone();
    let invalid = || CallError::unsent(CallErrorKind::Target(uri.clone()));
    if uri.scheme_str() != Some("http") {
        return Err(invalid());
    }
    let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'));
    let authority = authority.ok_or_else(invalid)?;
    if !request.headers().contains_key(HOST) {
        let host = HeaderValue::from_str(authority.as_str()).map_err(|_| invalid())?;
        request.headers_mut().insert(HOST, host);
    }
    let path = uri.path_and_query().cloned();
    *request.uri_mut() = path.unwrap_or(PathAndQuery::from_static("/")).into();
    let server = Server(format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80)));
    Ok((server, request))
}

/// Reads a whole body of at most `bytes_max` bytes.
async fn collect(body: Incoming, bytes_max: usize) -> Result<Bytes, CallErrorKind> {
    // Rejected before anything of it is read.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(CallErrorKind::TooLong(bytes_max));
    }
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => Err(match error.downcast::<hyper::Error>() {
            Ok(error) => CallErrorKind::Connection(*error),
            Err(_) => CallErrorKind::TooLong(bytes_max),
        }),
    }
}
