//! Requests that arrive before the node has started: probes get a response at once, and others wait briefly.

use std::time::Duration;

use http::{Response, request::Parts};
use net::{
    rt::{self, Either, Instant},
    serve::Shutdown,
};
use node_policy::config::Config;
use tokio::sync::SetOnce;

use crate::http::{Http, ResponseBody, StartingResponses};

/// For so long after the port opens, requests wait for the node. That hides an ordinary start from a client that has seen `/healthz`
/// respond; during a long recovery, clients should try another node instead.
const WAIT_FOR_START: Duration = Duration::from_secs(5);

/// The HTTP API of a node, once it has started.
pub(super) struct StartingHttp {
    pub(super) started: SetOnce<Http>,
    wait_until: Instant,
    responses: StartingResponses,
}

impl StartingHttp {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            started: SetOnce::new(),
            wait_until: Instant::now() + WAIT_FOR_START,
            responses: StartingResponses::new(config),
        }
    }

    /// Waits until the node can serve a request. `is_admitted`: the client may send requests of its class.
    ///
    /// # Errors
    /// The response, if the node has not started in time, or the request is a probe.
    pub(super) async fn wait(
        &self,
        head: &Parts,
        is_admitted: bool,
        shutdown: &Shutdown,
    ) -> Result<&Http, Box<Response<ResponseBody>>> {
        if let Some(response) = self.responses.probe(head).filter(|_| is_admitted) {
            return Err(Box::new(response));
        }
        match rt::timeout_at(self.wait_until, rt::race(self.started.wait(), shutdown.begun())).await {
            Ok(Either::Left(http)) => Ok(http),
            Ok(Either::Right(())) | Err(rt::Elapsed) => Err(Box::new(self.responses.rejection(head))),
        }
    }
}
