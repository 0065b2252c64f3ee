//! The connections of a command as the transport of the bulk commands.

use std::{rc::Rc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use http::{Response, request::Builder};
use node_transfer::{Console, Failure, Remote, Transport, client::remote::Body};

use super::client::{Server, chunks};

impl Server {
    pub(super) fn remote(self, console: Rc<dyn Console>) -> Remote {
        Remote::new(Box::new(Connections(self)), console)
    }
}

struct Connections(Server);

#[async_trait(?Send)]
impl Transport for Connections {
    fn url(&self) -> &str {
        &self.0.url
    }

    async fn send(&self, request: Builder, body: Bytes, timeout: Duration) -> Result<Response<Bytes>, Failure> {
        self.0.call_within(timeout, request, body).await
    }

    async fn open(&self, request: Builder) -> Result<Response<Body>, Failure> {
        let (head, body) = self.0.open(request, "").await?.into_parts();
        Ok(Response::from_parts(head, chunks(body).boxed_local()))
    }

    fn has_access_token(&self) -> bool {
        self.0.access_token.is_some()
    }

    fn attribute(&self, failure: Failure) -> Failure {
        self.0.attribute(failure)
    }
}
