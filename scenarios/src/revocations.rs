//! `revocation-enforced`: two operators revoke random static tokens at random nodes, while their holders keep using
//! them at all nodes. The rule files never change.
//!
//! After the response to a revocation, no request with that token succeeds on a node that has confirmed it. If only one
//! node has not, a linearizable read also fails there from its next start on. In the end all nodes reject the token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{try_join_all, try_join3};
use http::{Request, Response, StatusCode};
use jepsen::transport::Transport;
use jepsen::workload::RunState;
use node::access::{Digest, NewToken, Right};
use node::admin_api::TokenRevoked;
use node::config::Config;
use rand::RngExt;
use serde_json::json;
use sim::cluster::{Cluster, access};

use crate::ledger::Failure;
use crate::transport::SimTransport;

/// How many tokens can be revoked.
const TOKENS: usize = 48;

const DEADLINE: Duration = Duration::from_secs(4);

/// How often a final check is tried: a connection may have died during the faults.
const ATTEMPTS: usize = 3;

/// The name of a token, and also its text.
fn token(number: usize) -> String {
    format!("revocable-{number}")
}

/// Applies the rules that this client expects.
pub(crate) fn configure(config: &mut Config) {
    let entry = |name: String| {
        NewToken {
            name: &name,
            token: &name,
            rights: &[Right::Read],
            on: &[],
            expires_ms: None,
        }
        .to_toml()
    };
    config.access.rules = Some(access::rules() + &(0..TOKENS).map(token).map(entry).collect::<String>());
}

/// Whether nodes have these rules.
pub(crate) fn are_configured(config: &Config) -> bool {
    config
        .access
        .rules
        .as_ref()
        .is_some_and(|rules| rules.contains(&token(0)))
}

fn violation(node: usize, reason: &str) -> Failure {
    ("revocation-enforced", format!("n{}: {reason}", node + 1))
}

/// A node that has not confirmed a revocation.
struct Pending {
    node: usize,
    /// Its process at that time, if one was running.
    incarnation: Option<u64>,
}

/// What the operators have done, by the number of each token.
#[derive(Default)]
struct Progress {
    /// Whatever the outcome was.
    requested: BTreeSet<usize>,
    acknowledged: BTreeMap<usize, Vec<Pending>>,
    /// The last one that was acknowledged.
    latest: usize,
}

/// See the [module](self).
pub(crate) struct Revocations {
    cluster: Cluster,
    transport: Arc<SimTransport>,
    state: RunState,
    progress: Mutex<Progress>,
}

impl Revocations {
    pub(crate) fn new(cluster: Cluster, transport: Arc<SimTransport>, state: RunState) -> Self {
        Self {
            cluster,
            transport,
            state,
            progress: Mutex::default(),
        }
    }

    pub(crate) async fn run(self) -> Result<(), Failure> {
        let holders = (0..self.nodes()).map(|node| self.use_tokens(node));
        try_join3(self.revoke_tokens(0), self.revoke_tokens(1), try_join_all(holders)).await?;
        let revoked: Vec<usize> = self.progress().acknowledged.keys().copied().collect();
        if revoked.is_empty() {
            return Err(violation(0, "no revocation was acknowledged"));
        }
        for node in (0..self.nodes()).filter(|node| self.cluster.node(*node).is_some()) {
            for &number in &revoked {
                self.expect_rejection(node, number).await?;
            }
        }
        Ok(())
    }

    async fn revoke_tokens(&self, operator: usize) -> Result<(), Failure> {
        let mut rng = self.cluster.random_stream(&format!("revocations of {operator}"));
        while !self.state.is_stopped() {
            let (node, is_admin) = (rng.random_range(0..self.nodes()), rng.random_bool(0.1));
            let number = rng.random_range(0..TOKENS);
            let name = match (is_admin, rng.random()) {
                (true, true) => "operator".to_owned(),
                (true, false) => Digest::of(access::OPERATOR).to_string(),
                (false, true) => token(number),
                (false, false) => Digest::of(&token(number)).to_string(),
            };
            if !is_admin {
                self.progress().requested.insert(number);
            }
            let body = json!({ "name": name }).to_string();
            if let Some(response) = self
                .call(node, access::OPERATOR, Request::post("/cluster/revoke-token"), body)
                .await
            {
                match (response.status().as_u16(), is_admin) {
                    (200, false) => self.record(number, response.body()),
                    (409, true) => {}
                    (status, _) => return Err(violation(node, &format!("the revocation of {name} got {status}"))),
                }
            }
            self.cluster
                .sleep(Duration::from_millis(rng.random_range(0..4000)))
                .await;
        }
        Ok(())
    }

    fn record(&self, number: usize, body: &[u8]) {
        let revoked: TokenRevoked = serde_json::from_slice(body).expect("a revocation");
        let nodes = revoked.pending.iter().map(|id| id.0 as usize - 1);
        let pending = nodes
            .map(|node| Pending {
                node,
                incarnation: self.incarnation(node),
            })
            .collect();
        let mut progress = self.progress();
        progress.acknowledged.insert(number, pending);
        progress.latest = number;
    }

    async fn use_tokens(&self, node: usize) -> Result<(), Failure> {
        let mut rng = self.cluster.random_stream(&format!("revoked tokens at {node}"));
        while !self.state.is_stopped() {
            let number = match rng.random_bool(0.7) {
                true => self.progress().latest,
                false => rng.random_range(0..TOKENS),
            };
            let local = rng.random_bool(0.5);
            let must_reject = self.must_reject(node, number, local);
            match self.is_rejected(node, number, local).await {
                Some(false) if must_reject => {
                    return Err(violation(
                        node,
                        &format!("{} is revoked, but was accepted (local: {local})", token(number)),
                    ));
                }
                Some(true) if !self.progress().requested.contains(&number) => {
                    return Err(violation(
                        node,
                        &format!("{} is valid, but was rejected", token(number)),
                    ));
                }
                _ => {
                    self.cluster
                        .sleep(Duration::from_millis(rng.random_range(10..100)))
                        .await
                }
            }
        }
        Ok(())
    }

    fn must_reject(&self, node: usize, number: usize, local: bool) -> bool {
        let now = self.incarnation(node);
        match self.progress().acknowledged.get(&number).map(Vec::as_slice) {
            None => false,
            Some([only]) if only.node == node => !local && (only.incarnation.is_none() || only.incarnation != now),
            Some(pending) => pending.iter().all(|pending| pending.node != node),
        }
    }

    async fn expect_rejection(&self, node: usize, number: usize) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS {
            match self.is_rejected(node, number, true).await {
                Some(true) => return Ok(()),
                Some(false) => break,
                None => {}
            }
        }
        Err(violation(
            node,
            &format!("{} is not rejected after the recovery", token(number)),
        ))
    }

    /// Whether a read with a token gets 401. `None` if it fails.
    async fn is_rejected(&self, node: usize, number: usize, local: bool) -> Option<bool> {
        let query = if local { "?consistency=local" } else { "" };
        let read = Request::get(format!("/v1/stream/confidential{query}"));
        let response = self.call(node, &token(number), read, String::new()).await?;
        Some(response.status() == StatusCode::UNAUTHORIZED)
    }

    /// `None` after a timeout or a 5xx response.
    async fn call(
        &self,
        node: usize,
        token: &str,
        request: http::request::Builder,
        body: String,
    ) -> Option<Response<Bytes>> {
        let request = request
            .header("authorization", format!("Bearer {token}"))
            .body(body.into());
        let response = self
            .transport
            .call(node, request.expect("a valid request"), DEADLINE)
            .await
            .ok()?;
        let status = response.status();
        (!status.is_server_error() && status != StatusCode::REQUEST_TIMEOUT).then_some(response)
    }

    fn incarnation(&self, node: usize) -> Option<u64> {
        self.cluster
            .node(node)
            .map(|_| self.cluster.incarnation(node as u32 + 1))
    }

    fn nodes(&self) -> usize {
        self.cluster.shape().nodes as usize
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("a panic ends the run")
    }
}
