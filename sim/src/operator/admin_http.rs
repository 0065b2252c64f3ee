//! The admin API over HTTP, as `holdfast cluster` uses it.

use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, request};
use net::serve::Client;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::PAUSE;
use crate::cluster::Cluster;
use crate::cluster::access::OPERATOR;
use crate::engine::HostId;

/// Longer than a node works on any admin request.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The status and the body of a response; `None` if there was none.
pub(in crate::cluster) type Reply = Option<(u16, String)>;

impl Cluster {
    /// The head of a request to a node. `line` is the method and the path below `/cluster/`.
    pub(in crate::cluster) fn admin_request(&self, id: u32, line: &str) -> request::Builder {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let uri = format!("http://{}/cluster/{path}", self.machine(id).authority());
        let request = Request::builder().method(method).uri(uri);
        match self.0.shape.config.access.has_rules() {
            true => request.header(AUTHORIZATION, format!("Bearer {OPERATOR}")),
            false => request,
        }
    }

    pub(in crate::cluster) async fn send_from(&self, host: HostId, head: request::Builder, body: &str) -> Reply {
        let request = head.body(Bytes::from(body.to_owned()).into()).expect("a valid request");
        let call = async move {
            let client: Client = Client::default();
            client.call(request, TIMEOUT).await
        };
        let response = self.engine().spawn_on(host, "admin", call).await.ok()?.ok()?;
        let body = String::from_utf8_lossy(response.body()).trim_end().to_owned();
        Some((response.status().as_u16(), body))
    }

    /// Sends an admin request to a node from its own machine.
    pub(in crate::cluster) async fn admin(&self, id: u32, line: &str, body: &str) -> Reply {
        let host = self.machine(id).node().map(|_| self.machine(id).host)?;
        self.send_from(host, self.admin_request(id, line), body).await
    }

    /// Pauses the open operation, or else the next one.
    pub(crate) fn pause_operation(&self) {
        self.state().lifecycle.pauses_next_operation = true;
        if let Some(open) = self.known_operation() {
            self.pause_if_planned(open.number);
        }
    }

    /// Pauses an operation for a while, if [`Cluster::pause_operation`] asks for that.
    pub(super) fn pause_if_planned(&self, number: u64) {
        if !std::mem::take(&mut self.state().lifecycle.pauses_next_operation) {
            return;
        }
        let cluster = self.clone();
        let [delay, lasts] = [0..400, 100..3000].map(|ms| Duration::from_millis(self.rng().random_range(ms)));
        self.state().restarts += 1;
        self.spawn_operator(async move {
            cluster.sleep(delay).await;
            cluster.control_operation(number, "pause").await;
            cluster.sleep(lasts).await;
            // Also after a failure: the pause may have taken effect.
            while !cluster.control_operation(number, "resume").await {
                cluster.sleep(PAUSE).await;
            }
            cluster.state().restarts -= 1;
        });
    }

    /// Pauses or resumes an operation through a random node. Returns whether that succeeded, or the operation has ended or was lost in a restore.
    async fn control_operation(&self, number: u64, action: &str) -> bool {
        let deployed = self.deployed();
        let id = deployed.choose(&mut *self.rng()).copied().unwrap_or(1);
        let reply = self.admin(id, &format!("POST operations/{number}/{action}"), "").await;
        let line = format_args!("{action} of operation {number}: {reply:?}");
        self.engine().tell(HostId::WORLD, 0x0bdd, line);
        reply.is_some_and(|(status, _)| matches!(status, 200 | 409) || status == 404 && !self.rollbacks().is_empty())
    }
}
