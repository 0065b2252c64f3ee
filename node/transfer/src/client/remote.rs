//! A server as the bulk commands use it: concurrent requests that are safe to repeat.

use std::{rc::Rc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use http::{Request, Response, Uri, request::Builder};
use node_dataplane::copy_api::Capabilities;
use node_model::stream::StreamName;
use serde_json::Value;
use tokio::sync::OnceCell;

use super::{response, retry::Attempts, target};
use crate::{Console, Failure, Notice};

/// The server's default may be `local`, and a stale replica would omit data.
pub const LINEARIZABLE: (&str, &str) = ("consistency", "linearizable");

/// How long a node may be silent before the next one is tried.
const NODE_TIMEOUT: Duration = Duration::from_secs(25);

/// The chunks of a response.
pub type Body = LocalBoxStream<'static, Result<Bytes, Failure>>;

/// An extension of a request: a transport need not buffer a response of more bytes.
#[derive(Debug, Clone, Copy)]
pub struct ResponseLimit(pub usize);

impl ResponseLimit {
    /// The code of the failure for such a response.
    pub const EXCEEDED: &str = "response_too_large";
}

/// Sends single requests to the nodes of one cluster.
#[async_trait(?Send)]
pub trait Transport {
    /// The base of all URLs.
    fn url(&self) -> &str;

    /// Makes one attempt, and gives up on a node that is silent for `timeout`.
    ///
    /// # Errors
    /// [`Failure::response`] for a status other than 2xx, or else [`Failure::no_response`] or [`Failure::timeout`].
    async fn send(&self, request: Builder, body: Bytes, timeout: Duration) -> Result<Response<Bytes>, Failure>;

    /// The same for a response of any length, which only other servers of the protocol send.
    async fn open(&self, request: Builder) -> Result<Response<Body>, Failure> {
        let response = self.send(request, Bytes::new(), NODE_TIMEOUT).await?;
        Ok(response.map(|body| stream::iter([Ok(body)]).boxed_local()))
    }

    /// Whether the user has given an access token for this server.
    fn has_access_token(&self) -> bool {
        false
    }

    /// Makes a failure name the options of this server.
    fn attribute(&self, failure: Failure) -> Failure {
        failure
    }
}

/// A transport with retries.
pub struct Remote {
    pub(crate) server: Box<dyn Transport>,
    pub(crate) console: Rc<dyn Console>,
    capabilities: OnceCell<Option<Capabilities>>,
}

impl Remote {
    /// `console` is told of retries.
    pub fn new(server: Box<dyn Transport>, console: Rc<dyn Console>) -> Self {
        Self {
            server,
            console,
            capabilities: OnceCell::new(),
        }
    }

    /// The base of all URLs.
    pub fn url(&self) -> &str {
        self.server.url()
    }

    /// The server in messages, without any credentials of its URL.
    pub(crate) fn origin(&self) -> String {
        target::parse_url(self.url()).map_or_else(String::new, |url| target::origin(&url))
    }

    /// Sends an idempotent request, and repeats it after transient failures.
    pub async fn send(&self, request: impl Fn() -> Builder, body: Bytes) -> Result<Response<Bytes>, Failure> {
        self.repeat(&request, body).await
    }

    /// Not generic, so that it is compiled once.
    async fn repeat(&self, request: &dyn Fn() -> Builder, body: Bytes) -> Result<Response<Bytes>, Failure> {
        let mut attempts = Attempts::default();
        let timeout = NODE_TIMEOUT + Duration::from_secs(body.len() as u64 >> 20);
        loop {
            match self.server.send(request(), body.clone(), timeout).await {
                Ok(response) => return Ok(response),
                Err(failure) => self.pause(&mut attempts, failure).await?,
            }
        }
    }

    /// Waits for the next attempt, or returns a failure that is final.
    pub(crate) async fn pause(&self, attempts: &mut Attempts, failure: Failure) -> Result<(), Failure> {
        let announce = |failure: &Failure| self.console.notice(Notice::Retrying(failure));
        attempts.after(self.server.attribute(failure), announce).await
    }

    /// [`Self::send`] without a body.
    pub async fn call(&self, request: impl Fn() -> Builder) -> Result<Response<Bytes>, Failure> {
        self.send(request, Bytes::new()).await
    }

    /// `None` for a server without the copy routes: another server of the protocol, or a proxy that hides them.
    pub(crate) async fn capabilities(&self) -> Result<Option<&Capabilities>, Failure> {
        let ask = || async {
            let url = target::stream(self.url(), "/v1/copy")?;
            match self.call(|| Request::get(&url)).await {
                Ok(response) => Ok(serde_json::from_slice(response.body())
                    .ok()
                    .filter(|it: &Capabilities| it.is_upgraded)),
                // Servers reject an unknown path in many ways. Wrong credentials also fail the next request.
                Err(failure) if failure.status().is_some() && !failure.is_transient() => Ok(None),
                Err(failure) => Err::<Option<Capabilities>, Failure>(failure),
            }
        };
        Ok(self.capabilities.get_or_try_init(ask).await?.as_ref())
    }

    /// The URL of a stream.
    pub fn stream_url(&self, name: &StreamName) -> Result<Uri, Failure> {
        target::named_stream(self.url(), &name.path())
    }
}

/// The permissions of the access token, if the server reports them.
pub(crate) async fn own_permissions(remote: &Remote) -> Result<Option<Vec<String>>, Failure> {
    let url = target::stream(remote.url(), "/cluster/permissions")?;
    let Some(response) = found(remote.call(|| Request::get(&url)).await)? else {
        return Ok(None);
    };
    let own: Value = response::parse(response.body())?;
    let permissions = own["permissions"].as_array().into_iter().flatten();
    Ok(Some(permissions.filter_map(Value::as_str).map(str::to_owned).collect()))
}

/// Turns the error for something that does not exist into `None`.
pub fn found<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if matches!(failure.status(), Some(404 | 410)) => Ok(None),
        result => result.map(Some),
    }
}
