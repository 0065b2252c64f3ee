//! HTTP client of the commands: hyper-util's connection pool, with rustls for `https://`.

use std::{error::Error, io, sync::PoisonError, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, Uri, header, request::Builder, uri::Scheme};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use net::rt::{self, Mutex};
use rustls::ClientConfig;

use super::{ServerArgs, Variables, failure::Failure, tls::Certificates};

/// The server if neither `--url` nor `HOLDFAST_URL` names one.
const DEFAULT_URL: &str = "http://127.0.0.1:4437";

/// How long a response may take to begin: longer than servers hold a long-poll.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a body may stand still: longer than servers wait between heartbeats.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an idle connection is kept: shorter than servers keep theirs.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest response that is buffered whole.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// How much of an error body is read, and how long that may take.
const ERROR_BYTES_MAX: usize = 1 << 16;
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

type HttpClient = legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// A server and the connections to it.
pub(super) struct Server {
    pub(super) url: String,
    /// `--json`.
    pub(super) json: bool,
    /// The header with the token of `HOLDFAST_TOKEN`.
    authorization: Option<HeaderValue>,
    certificates: Certificates,
    /// Made by the first request: only `https://` needs the certificates of the system.
    client: Mutex<Option<HttpClient>>,
}

impl Server {
    pub(super) fn new(args: &ServerArgs, variables: Variables) -> Result<Self, Failure> {
        let authorization = variables.token.map(|token| {
            let value = HeaderValue::try_from(format!("Bearer {token}"));
            let mut value = value.map_err(|_| Failure::misused("HOLDFAST_TOKEN holds characters that no token has"))?;
            value.set_sensitive(true);
            Ok(value)
        });
        let url = args.url.clone().or(variables.url);
        Ok(Self {
            url: url.unwrap_or_else(|| DEFAULT_URL.to_owned()),
            json: args.json,
            authorization: authorization.transpose()?,
            certificates: Certificates::read(args)?,
            client: Mutex::default(),
        })
    }

    /// Accepts any certificate.
    pub(super) fn trust_all(&mut self) {
        self.certificates.trusts_all = true;
    }

    fn client(&self, target: &Uri) -> Result<HttpClient, Failure> {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = &*client {
            return Ok(client.clone());
        }
        let made = http_client(self.certificates.config(target.scheme() == Some(&Scheme::HTTPS))?);
        Ok(client.insert(made).clone())
    }

    /// Sends a request and reads a successful response whole.
    pub(super) async fn call(&self, request: Builder, body: impl Into<Bytes>) -> Result<Response<Bytes>, Failure> {
        let is_safe = request.method_ref().is_some_and(Method::is_safe);
        let (head, body) = self.open(request, body).await?.into_parts();
        let body = rt::timeout(RESPONSE_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        let body = body.map_err(|_| no_response(is_safe, "the answer did not end in time"))?;
        let body = body.map_err(|error| no_response(is_safe, root_cause(&*error)))?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    /// Sends a request and returns a successful response with its body still to be read.
    pub(super) async fn open(&self, request: Builder, body: impl Into<Bytes>) -> Result<Response<Incoming>, Failure> {
        let request = match &self.authorization {
            Some(authorization) => request.header(header::AUTHORIZATION, authorization),
            None => request,
        };
        let request = request
            .body(Full::new(body.into()))
            .map_err(|error| Failure::misused(format!("{error}: a header holds a character that is not allowed")))?;
        let (client, is_safe) = (self.client(request.uri())?, request.method().is_safe());
        let response = rt::timeout(RESPONSE_TIMEOUT, client.request(request)).await;
        let response = response.map_err(|_| no_response(is_safe, "no answer in time"))?;
        let response = response.map_err(|error| failed_exchange(&error, is_safe))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = rt::timeout(ERROR_TIMEOUT, Limited::new(body, ERROR_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok).unwrap_or_default().to_bytes();
        Err(Failure::response(head.status.as_u16(), &head.headers, &body))
    }
}

fn failed_exchange(error: &legacy::Error, is_safe: bool) -> Failure {
    let cause = root_cause(error);
    if is_not_trusted(cause) {
        Failure::refused(
            "not_trusted",
            format!("no secure connection: {cause}. To trust a certificate of your own, name it with --ca"),
        )
    } else if error.is_connect() {
        Failure::unreachable(format!("no connection: {cause}"))
    } else {
        // hyper cancels only what it has not begun to write.
        let source = error.source().and_then(|source| source.downcast_ref::<hyper::Error>());
        let was_sent = !source.is_some_and(hyper::Error::is_canceled);
        no_response(is_safe || !was_sent, format!("the connection was lost: {cause}"))
    }
}

/// A request without a complete response: its outcome is known only if it `had_no_effect`.
fn no_response(had_no_effect: bool, reason: impl ToString) -> Failure {
    if had_no_effect {
        Failure::unreachable(reason.to_string())
    } else {
        Failure::unknown(reason.to_string())
    }
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    std::iter::successors(Some(error), |&error| error.source())
        .last()
        .unwrap_or(error)
}

/// Whether the server's certificate was rejected, or it doesn't speak TLS: a retry can't succeed.
fn is_not_trusted(cause: &(dyn Error + 'static)) -> bool {
    let mut cause = cause.downcast_ref::<io::Error>();
    while let Some(error) = cause {
        if error.kind() == io::ErrorKind::InvalidData {
            return true;
        }
        cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    }
    false
}

/// The next piece of a body; `None` at its end.
pub(super) async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>, Failure> {
    let lost = |reason: &dyn std::fmt::Display| Failure::unreachable(format!("the answer broke off: {reason}"));
    loop {
        match rt::timeout(STALL_TIMEOUT, body.frame()).await {
            Err(_) => return Err(lost(&"nothing came in time")),
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err(lost(root_cause(&error))),
            Ok(Some(Ok(frame))) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}

fn http_client(tls: ClientConfig) -> HttpClient {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(connector);
    legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .build(connector)
}

/// A header's value, if it is text.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Whether a header says `true`.
pub(super) fn is_true(headers: &HeaderMap, name: &str) -> bool {
    header(headers, name) == Some("true")
}

pub(super) fn is_json(headers: &HeaderMap) -> bool {
    header(headers, "content-type").is_some_and(node::stream::is_json)
}

/// Where the stream goes on after this response.
pub(super) fn next_offset(headers: &HeaderMap) -> Result<String, Failure> {
    let offset = header(headers, "stream-next-offset").map(str::to_owned);
    offset.ok_or_else(|| Failure::invalid_response("the server answered without Stream-Next-Offset"))
}
