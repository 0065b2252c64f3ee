//! HTTP client of the commands: the choice of a node, credentials, redirects, and what a failure means.

use std::{
    error::Error,
    io,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream, stream::BoxStream};
use holdfast_hot_path::decode::{self, Event};
use http::{HeaderMap, Request, Response, StatusCode, Uri, header, request::Builder};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body as _;
use net::rt::{self, Mutex};
use node_transfer::client::remote::ResponseLimit;
pub(super) use node_transfer::client::response::{header, is_json, is_true, next_offset, parse};
use percent_encoding::percent_decode_str;
use reqwest::Body;

use super::{
    ServerArgs, Variables, access_token::AccessToken, address::ImpliedScheme, failure::Failure, hints, nodes::Nodes,
    tls::Certificates,
};
use crate::http_client::{self, origin, parse_url, redirect, root_cause, tls_error};

/// The server if neither `--url` nor `HOLDFAST_URL` names one.
const DEFAULT_URL: &str = "http://127.0.0.1:4437";

/// How long a response may take to begin: longer than servers hold a long-poll by default.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a body may stall: longer than servers wait between heartbeats.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an idle connection is kept: shorter than servers keep theirs.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest response that is buffered whole.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// How much of an error body is read, and how long that may take.
const ERROR_BYTES_MAX: usize = 1 << 16;
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

/// The code of a failed TLS handshake.
const NOT_TRUSTED: &str = "not_trusted";

/// An extension of a request: see [`Server::get_from_member`].
#[derive(Clone, Copy)]
struct ListedMember;

/// A server and the connections to it.
pub(super) struct Server {
    /// The base of all URLs: that of the first node.
    pub(super) url: String,
    nodes: Nodes,
    pub(super) scheme: ImpliedScheme,
    /// `--json`.
    pub(super) json: bool,
    pub(super) access_token: Option<AccessToken>,
    /// Whether `--from` names it.
    is_source: bool,
    certificates: Certificates,
    /// For `http://` and `https://`, each created on first use: only the second needs the system's trust store.
    clients: Mutex<[Option<reqwest::Client>; 2]>,
    /// Whether a request has reached the server. Until then, a connection failure is not retried.
    was_reached: AtomicBool,
}

impl Server {
    pub(super) fn new(args: &ServerArgs, variables: Variables) -> Result<Self, Failure> {
        let access_token = AccessToken::new(args.token_file.as_deref(), variables.token.as_deref())?;
        let urls = (!args.url.is_empty())
            .then(|| args.url.join(","))
            .or(variables.url.clone());
        let scheme = ImpliedScheme {
            has_certificates: args.ca.is_some() || args.cert.is_some() || variables.ca.is_some(),
            has_token: access_token.is_some(),
        };
        let nodes = Nodes::parse(urls.as_deref().unwrap_or(DEFAULT_URL), scheme)?;
        Ok(Self {
            url: nodes.url(0).to_owned(),
            nodes,
            scheme,
            json: args.json,
            access_token,
            is_source: false,
            certificates: Certificates::read(args, variables.ca.as_deref())?,
            clients: Mutex::default(),
            was_reached: AtomicBool::new(false),
        })
    }

    /// The source of a copy, which shares no credentials with the destination.
    pub(super) fn of_source(args: &ServerArgs, token: Option<String>) -> Result<Self, Failure> {
        let variables = Variables {
            token,
            ..Variables::default()
        };
        let server = Self::new(args, variables).map_err(Failure::of_source)?;
        Ok(Self {
            is_source: true,
            ..server
        })
    }

    pub(super) fn urls(&self) -> impl Iterator<Item = &str> {
        (0..self.nodes.count()).map(|node| self.nodes.url(node))
    }

    /// Whether a URL leads to one of the configured nodes. A stream can be named by the URL of any server.
    fn is_configured(&self, url: &Uri) -> bool {
        let mut nodes = self.urls().filter_map(parse_url);
        nodes.any(|node| redirect::keeps_credentials(&node, url))
    }

    /// Reads from a member that a configured node has listed, as the commands for a whole cluster must.
    pub(super) async fn get_from_member(&self, url: &Uri) -> Result<Response<Bytes>, Failure> {
        self.call(Request::get(url).extension(ListedMember), "").await
    }

    /// Makes a failure name the options of this server.
    pub(super) fn attribute(&self, failure: Failure) -> Failure {
        if self.is_source { failure.of_source() } else { failure }
    }

    /// The URL of the node that gets the next request.
    pub(super) fn current_url(&self) -> &str {
        self.nodes.url(self.nodes.current())
    }

    /// [`Server::call`] for a request that may be repeated. A node that is silent for so long is left, if there is another.
    pub(super) async fn call_within(
        &self,
        timeout: Duration,
        request: Builder,
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, Failure> {
        let node = self.nodes.current();
        let timeout = if self.nodes.count() > 1 {
            timeout
        } else {
            RESPONSE_TIMEOUT + STALL_TIMEOUT
        };
        rt::timeout(timeout, self.call(request, body))
            .await
            .unwrap_or_else(|rt::Elapsed| {
                self.nodes.leave(node);
                Err(Failure::timeout(
                    true,
                    format!("timed out waiting for a response from {}", self.nodes.url(node)),
                ))
            })
    }

    /// Accepts any certificate.
    pub(super) fn trust_all(&mut self) {
        self.certificates.trusts_all = true;
    }

    fn client(&self, target: &Uri) -> Result<reqwest::Client, Failure> {
        let is_https = redirect::is_https(target);
        let mut clients = self.clients.acquire();
        match &mut clients[usize::from(is_https)] {
            Some(client) => Ok(client.clone()),
            none => {
                let builder = http_client::builder(self.certificates.config(is_https)?);
                let built = builder.no_decompression().pool_idle_timeout(IDLE_TIMEOUT).build();
                Ok(none
                    .insert(built.map_err(|error| Failure::local(io::Error::other(error)))?)
                    .clone())
            }
        }
    }

    /// Sends a request and reads a successful response whole.
    pub(super) async fn call(&self, request: Builder, body: impl Into<Bytes>) -> Result<Response<Bytes>, Failure> {
        let is_safe = request.method_ref().is_some_and(http::Method::is_safe);
        let limit = request.extensions_ref().and_then(|all| all.get::<ResponseLimit>());
        let limit = limit.map_or(RESPONSE_BYTES_MAX, |limit| limit.0);
        let too_large = || Failure::refused(ResponseLimit::EXCEEDED, "the response does not fit in memory");
        let (head, mut body) = self.open(request, body).await?.into_parts();
        let (mut whole, announced) = (Vec::new(), body.size_hint().lower());
        // A buffer that grows by doubling needs up to three times its content.
        if announced > limit as u64 || whole.try_reserve_exact(announced as usize).is_err() {
            return Err(too_large());
        }
        loop {
            match next_chunk(&mut body).await {
                Ok(Some(chunk)) if whole.len() + chunk.len() <= limit => whole.extend_from_slice(&chunk),
                Ok(Some(_)) => return Err(too_large()),
                Ok(None) => return Ok(Response::from_parts(head, whole.into())),
                Err(failure) if is_safe => return Err(failure),
                Err(failure) => return Err(Failure::no_response(false, failure)),
            }
        }
    }

    /// Sends a request, follows redirects, and returns a successful response with its body still to be read.
    pub(super) async fn open(&self, request: Builder, body: impl Into<Bytes>) -> Result<Response<Body>, Failure> {
        let mut request = request
            // Offsets count uncompressed bytes, and a resumed read relies on that.
            .header(header::ACCEPT_ENCODING, "identity")
            .body(body.into())
            .map_err(|_| Failure::misused("an argument contains characters that HTTP headers do not allow"))?;
        // A request with a wake token keeps it.
        let is_trusted = self.is_configured(request.uri()) || request.extensions().get::<ListedMember>().is_some();
        if let Some(access_token) = self.access_token.as_ref().filter(|_| is_trusted) {
            request
                .headers_mut()
                .entry(header::AUTHORIZATION)
                .or_insert_with(|| access_token.header());
        }
        let url = request.uri().clone();
        let mut untried = self.nodes.count();
        let mut failures = Vec::new();
        loop {
            let node = self.nodes.current();
            let Some(at_node) = (self.nodes.count() > 1).then(|| self.nodes.at(node, &url)).flatten() else {
                return self.follow(request).await;
            };
            *request.uri_mut() = at_node;
            let failure = match self.follow(request.clone()).await {
                Err(failure) if failure.is_transient() || failure.is_never_reached() => failure,
                result => return result,
            };
            self.nodes.leave(node);
            untried -= 1;
            // The caller decides on the retry of a request that may have been executed.
            let had_no_effect = failure.is_unreachable() || failure.is_never_reached() || failure.status() == Some(503);
            if !had_no_effect {
                return Err(failure);
            }
            failures.push(failure);
            if untried == 0 {
                let most_relevant = failures.into_iter().max_by_key(relevance);
                return Err(most_relevant.expect("a node was tried"));
            }
        }
    }

    /// Sends a request to the server of its URL, and follows redirects.
    async fn follow(&self, mut request: Request<Bytes>) -> Result<Response<Body>, Failure> {
        for _ in 0..=redirect::REDIRECTS_MAX {
            let response = self.send(request.clone()).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let body = rt::timeout(ERROR_TIMEOUT, Limited::new(body, ERROR_BYTES_MAX).collect()).await;
            let body = body.ok().and_then(Result::ok).unwrap_or_default().to_bytes();
            let failure = Failure::response(head.status.as_u16(), &head.headers, &body);
            let Some(next) = redirect::target(request.uri(), request.method(), head.status, &head.headers) else {
                return Err(self.explain(failure, head.status, &head.headers, &request));
            };
            if !redirect::keeps_credentials(request.uri(), &next) && !self.is_configured(&next) {
                request.headers_mut().remove(header::AUTHORIZATION);
            }
            *request.uri_mut() = next;
        }
        let message = format!(
            "more than {} redirects, the last to {}",
            redirect::REDIRECTS_MAX,
            origin(request.uri())
        );
        // Nodes refer to each other while leadership changes.
        Err(Failure::no_response(true, message))
    }

    /// Adds what only the client knows about an error response.
    fn explain<B>(&self, failure: Failure, status: StatusCode, headers: &HeaderMap, request: &Request<B>) -> Failure {
        let is_unauthorized = status == StatusCode::UNAUTHORIZED;
        match header(headers, "location").and_then(|location| redirect::resolve(request.uri(), location)) {
            Some(to) if status.is_redirection() => {
                failure.with_message(format!("the server redirects to {}: use that in --url", origin(&to)))
            }
            _ if failure.code() == "TOKEN_INVALID" => failure,
            // A node sends a challenge with every 401 that a token can resolve.
            _ if failure.code() == "unauthorized" && !headers.contains_key(header::WWW_AUTHENTICATE) => {
                failure.with_hint("pass a client certificate with --cert and --key")
            }
            _ if is_unauthorized && self.access_token.is_none() => failure.with_message(hints::NO_TOKEN),
            _ if is_unauthorized && !request.headers().contains_key(header::AUTHORIZATION) => {
                failure.with_message(format!(
                    "the token is sent only to the nodes of --url or HOLDFAST_URL: if you trust {}, name it there",
                    origin(request.uri())
                ))
            }
            _ => failure,
        }
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Body>, Failure> {
        let client = self.client(request.uri())?;
        let url = request.uri().clone();
        let is_safe = request.method().is_safe();
        let result = match rt::timeout(RESPONSE_TIMEOUT, client.execute(with_same_path(request)?)).await {
            Ok(result) => result
                .map(Response::from)
                .map_err(|error| failed_exchange(&error, &url, is_safe)),
            Err(rt::Elapsed) => Err(Failure::timeout(
                is_safe,
                format!("timed out waiting for a response from {}", origin(&url)),
            )),
        };
        match result {
            Err(failure) if failure.is_unreachable() && !self.was_reached.load(Ordering::Relaxed) => {
                Err(failure.never_reached())
            }
            Err(failure) if failure.is_never_reached() => Err(failure),
            result => {
                self.was_reached.store(true, Ordering::Relaxed);
                result
            }
        }
    }
}

/// Orders the failures of several nodes. The reason that a running node gives says most. A node that may return keeps
/// the command retrying, although the certificate of another is invalid.
fn relevance(failure: &Failure) -> (bool, bool, bool) {
    (
        failure.status().is_some(),
        failure.is_transient(),
        failure.code() == NOT_TRUSTED,
    )
}

/// The library resolves `.`, `..` and backslashes as a browser does, so the request would reach another stream.
fn with_same_path(request: Request<Bytes>) -> Result<reqwest::Request, Failure> {
    let path = request.uri().path().to_owned();
    let converted = reqwest::Request::try_from(request).map_err(|error| Failure::misused(cause(&error)))?;
    if percent_decode_str(converted.url().path()).ne(percent_decode_str(&path)) {
        let message = format!("invalid path {path}: no segment may be . or .., and a backslash must be written %5C");
        return Err(Failure::refused("bad_path", message));
    }
    Ok(converted)
}

fn failed_exchange(error: &reqwest::Error, url: &Uri, is_safe: bool) -> Failure {
    let server = origin(url);
    let cause = cause(error);
    // With TLS 1.3, the alert that rejects a client certificate arrives after the handshake.
    let rejection = tls_error(error).filter(|tls| error.is_connect() || matches!(tls, rustls::Error::AlertReceived(_)));
    if let Some(tls) = rejection {
        let message = format!("TLS handshake with {server} failed: {}", hints::of_tls(tls));
        let failure = Failure::refused(NOT_TRUSTED, message.clone());
        // Another node may get the request only if this one cannot have executed it.
        match error.is_connect() || is_safe {
            true => failure.never_reached().with_message(message),
            false => failure,
        }
    } else if error.is_connect() {
        Failure::no_response(true, format!("cannot connect to {server}: {cause}"))
    } else {
        // hyper cancels only what it has not begun to write.
        let mut sources = std::iter::successors(error.source(), |&error| error.source());
        let source = sources.find_map(|source| source.downcast_ref::<hyper::Error>());
        let was_sent = !source.is_some_and(hyper::Error::is_canceled);
        Failure::no_response(is_safe || !was_sent, format!("connection to {server} lost: {cause}"))
    }
}

/// Why a connection failed.
fn cause(error: &(dyn Error + 'static)) -> String {
    let cause = root_cause(error);
    match cause.downcast_ref::<io::Error>() {
        _ if tls_error(error).is_some() => "the TLS session failed".to_owned(),
        // The TLS library adds a link to its manual.
        Some(error) if error.kind() == io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
        _ => cause.to_string(),
    }
}

/// The next chunk of a body; `None` at its end.
pub(super) async fn next_chunk(body: &mut Body) -> Result<Option<Bytes>, Failure> {
    loop {
        match rt::timeout(STALL_TIMEOUT, body.frame()).await {
            Err(rt::Elapsed) => return Err(Failure::timeout(true, "the response stalled")),
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => {
                let message = format!("the response was truncated: {}", cause(&error));
                return Err(Failure::no_response(true, message));
            }
            Ok(Some(Ok(frame))) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}

/// The chunks of a body.
pub(super) fn chunks(body: Body) -> impl Stream<Item = Result<Bytes, Failure>> {
    stream::try_unfold(body, async |mut body| {
        Ok(next_chunk(&mut body).await?.map(|chunk| (chunk, body)))
    })
}

/// The server-sent events of a body that have data.
pub(super) fn events(body: Body) -> BoxStream<'static, Result<Event, Failure>> {
    decode::events(chunks(body).boxed())
}
