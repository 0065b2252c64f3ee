//! The transport of a command. It can present the simulated cluster as another cluster or server.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Response, request::Builder};
use node_transfer::client::remote::{LINEARIZABLE, ResponseLimit};
use node_transfer::client::target::with_query;
use node_transfer::{Failure, Remote};
use serde_json::{Value, json};

use super::client::Client;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Server {
    Current,
    /// A cluster behind a proxy that hides the copy routes.
    Proxied,
    /// Another server of the protocol: it has only streams, and their offsets are opaque.
    Foreign,
}

pub(super) struct Connection {
    pub(super) client: Rc<Client>,
    pub(super) url: &'static str,
    pub(super) token: &'static str,
    pub(super) server: Server,
    /// Makes it a cluster that has one bucket and one subscription: their name in commands, and their real name.
    /// Both are equally long, so that a body keeps its length.
    pub(super) alias: Option<[String; 2]>,
}

impl Connection {
    pub(super) fn remote(self) -> Remote {
        let console = self.client.clone();
        Remote::new(Box::new(self), console)
    }
}

fn replace(body: &Bytes, old: &str, new: &str) -> Bytes {
    str::from_utf8(body).map_or_else(|_| body.clone(), |text| text.replace(old, new).into())
}

#[async_trait::async_trait(?Send)]
impl node_transfer::Transport for Connection {
    fn url(&self) -> &str {
        self.url
    }

    async fn send(&self, request: Builder, body: Bytes, _: Duration) -> Result<Response<Bytes>, Failure> {
        let request = request.header("authorization", format!("Bearer {}", self.token));
        let mut request = request.body(body).expect("a valid request");
        let (path, limit) = (request.uri().path().to_owned(), request.extensions_mut().remove());
        let lacks_route = match self.server {
            Server::Current => false,
            Server::Proxied => path.starts_with("/v1/copy"),
            Server::Foreign => !path.starts_with("/v1/stream/") || path.contains("/__ds/"),
        };
        let is_other = self.alias.as_ref().is_some_and(|[shown, real]| shown != real);
        if lacks_route {
            return Err(Failure::response(404, &HeaderMap::new(), b"no such page"));
        }
        if self.server == Server::Foreign && request.method() == Method::GET {
            let query = [LINEARIZABLE, ("max_bytes", self.client.one_of(&["13", "65", "999"]))];
            *request.uri_mut() = with_query(request.uri(), &query)?;
        }
        if let Some([shown, real]) = &self.alias {
            let url = request.uri().to_string().replace(shown, real);
            let mut uri = url.parse().expect("a valid URL");
            if matches!(&*path, "/cluster/buckets" | "/cluster/subscriptions") {
                uri = with_query(&uri, &[("prefix", real)])?;
            }
            (*request.uri_mut(), *request.body_mut()) = (uri, replace(request.body(), shown, real));
        }
        let response = self.client.attempt(request).await;
        let mut response = response.map_err(|error| Failure::no_response(!error.sent, error))?;
        if let status @ 300.. = response.status().as_u16() {
            return Err(Failure::response(status, response.headers(), response.body()));
        }
        if limit.is_some_and(|ResponseLimit(bytes)| response.body().len() > bytes) {
            return Err(Failure::refused(ResponseLimit::EXCEEDED, "the response is too large"));
        }
        if self.server == Server::Foreign {
            response.headers_mut().remove("stream-incarnation");
        }
        if let Some([shown, real]) = self.alias.as_ref().filter(|_| is_other) {
            *response.body_mut() = replace(response.body(), real, shown);
            if let ("/v1/copy", Ok(mut capabilities)) = (&*path, serde_json::from_slice::<Value>(response.body())) {
                (capabilities["cluster"], capabilities["revoked_tokens"]) = (1.into(), json!({}));
                *response.body_mut() = capabilities.to_string().into();
            }
        }
        Ok(response)
    }
}
