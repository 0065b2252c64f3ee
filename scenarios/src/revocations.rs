//! `revocation-enforced`: two operators revoke random static tokens at random nodes, while their holders keep using
//! them at all nodes. The rule files keep these tokens.
//!
//! After the response to a revocation, no request with that token succeeds on a node that has confirmed it. If only one
//! node has not, a linearizable read also fails there from its next start on. In the end all nodes reject the token.
//! A rollback may lose only revocations that were not backed up. All nodes enforce the others from their start on.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{try_join_all, try_join3};
use http::{Response, StatusCode};
use jepsen::transport::Transport;
use node::access::{Digest, Right};
use node::admin_api::TokenRevoked;
use node::config::Config;
use rand::RngExt;
use serde_json::json;
use sim::actor::{Actor, Violation};
use sim::cluster::checks::backup_history::backed_up_revocations;
use sim::cluster::{Cluster, access};

use crate::actor::{request, running, token_rule};
use crate::execution::{Context, DEADLINE, Feature};
use crate::liveness::Needs;
use crate::nemesis::millis;
use crate::transport::SimTransport;

/// How many tokens can be revoked.
const TOKENS: usize = 24;

/// Nodes poll for revocations each second.
const POLLED_WITHIN: Duration = Duration::from_millis(1500);

/// How many requests a node gets in quick succession after a revocation, and after its start.
const BURST: u32 = 6;

pub(crate) static FEATURE: Feature = Feature::new("revocations", |context| Box::new(Revocations::new(context)));

/// The name of a token, and also its text.
fn token(number: usize) -> String {
    format!("revocable-{number}")
}

/// Adds the tokens of this client to the rules.
pub(crate) fn configure(config: &mut Config) {
    if !are_configured(config) {
        let rules = config.access.rules.get_or_insert_with(access::rules);
        let entry = |name: String| token_rule(&name, &name, &[Right::Read], &[], None);
        rules.extend((0..TOKENS).map(token).map(entry));
    }
}

/// Whether nodes have these rules.
pub(crate) fn are_configured(config: &Config) -> bool {
    config.access.rules.iter().any(|rules| rules.contains(&token(0)))
}

fn violation(node: usize, reason: &str) -> Violation {
    Violation::new("revocation-enforced", format!("n{}: {reason}", node + 1))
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
    /// Unless a rollback may have lost them.
    acknowledged: BTreeMap<usize, Vec<Pending>>,
    /// The number of rollbacks.
    era: usize,
    /// The last one that was acknowledged.
    latest: usize,
}

/// See the [module](self).
struct Revocations {
    cluster: Cluster,
    transport: Arc<SimTransport>,
    context: Context,
    progress: RefCell<Progress>,
}

#[async_trait(?Send)]
impl Actor for Revocations {
    async fn run(&mut self) -> Result<(), Violation> {
        let holders = (0..self.nodes()).map(|node| self.use_tokens(node));
        try_join3(self.revoke_tokens(0), self.revoke_tokens(1), try_join_all(holders)).await?;
        Ok(())
    }

    /// Every running node must reject every revoked token.
    async fn finish(&mut self) -> Result<(), Violation> {
        let running = Vec::from_iter(running(&self.cluster).map(|(at, _)| at));
        let mut attempts = self.context.attempts();
        let needs = Needs::SERVICE;
        for &node in running.iter().cycle() {
            if self.progress().acknowledged.is_empty() {
                self.revoke(node, Some(0), &token(0)).await?;
            }
            let is_done = !self.progress().acknowledged.is_empty();
            let failure = violation(node, "no revocation was acknowledged");
            if is_done || !attempts.retry(needs, failure).await? {
                break;
            }
        }
        let revoked: Vec<usize> = self.progress().acknowledged.keys().copied().collect();
        for number in revoked {
            try_join_all(running.iter().map(|node| self.expect_rejection(*node, number))).await?;
        }
        Ok(())
    }
}

impl Revocations {
    fn new(context: Context) -> Self {
        Self {
            transport: context.plain_transport(std::convert::identity),
            cluster: context.cluster.clone(),
            context,
            progress: RefCell::default(),
        }
    }

    async fn revoke_tokens(&self, operator: usize) -> Result<(), Violation> {
        let mut rng = self.cluster.random_stream(&format!("revocations of {operator}"));
        // An actor with rules of its own may add further tokens with `operate`.
        let mut own = Config::default();
        configure(&mut own);
        let has_one_admin = own.access.rules == self.cluster.shape().config.access.rules;
        while !self.context.state.is_stopped() {
            let is_admin = rng.random_bool(0.1) && has_one_admin;
            let node = rng.random_range(0..self.nodes());
            let number = rng.random_range(0..TOKENS);
            let name = match (is_admin, rng.random()) {
                (true, true) => "operator".to_owned(),
                (true, false) => Digest::of(access::OPERATOR).to_string(),
                (false, true) => token(number),
                (false, false) => Digest::of(&token(number)).to_string(),
            };
            self.revoke(node, (!is_admin).then_some(number), &name).await?;
            self.cluster.sleep(millis(rng.random_range(0..4000))).await;
        }
        Ok(())
    }

    /// Without a number, `name` is that of the last token with `operate`.
    async fn revoke(&self, node: usize, number: Option<usize>, name: &str) -> Result<(), Violation> {
        self.progress().requested.extend(number);
        let era = self.progress().era;
        let had_operation = self.cluster.operator().unfinished_operation().is_some();
        let (line, body) = ("POST /cluster/revoke-token", json!({ "name": name }).to_string());
        let Some(response) = self.call(node, access::OPERATOR, line, body).await else {
            return Ok(());
        };
        let is_current = self.progress().era == era;
        match (response.status().as_u16(), number) {
            (200, Some(number)) if is_current => self.record(number, response.body(), had_operation),
            (200, Some(_)) | (409, None) => {}
            (status, _) => return Err(violation(node, &format!("the revocation of {name} got {status}"))),
        }
        Ok(())
    }

    fn record(&self, number: usize, body: &[u8], had_operation: bool) {
        let revoked: TokenRevoked = serde_json::from_slice(body).expect("a revocation");
        let mut nodes: BTreeSet<usize> = revoked.pending.iter().map(|id| id.0 as usize - 1).collect();
        if had_operation || self.cluster.operator().unfinished_operation().is_some() {
            // The response names only members, which a node that is joining or leaving need not be.
            let digest = Digest::of(&token(number));
            let has_it = |at: usize| {
                self.cluster
                    .node(at)
                    .is_some_and(|it| it.access().revoked().contains(&digest))
            };
            let deployed = self.cluster.deployed().into_iter().map(|id| id as usize - 1);
            nodes.extend(deployed.filter(|at| !has_it(*at)));
        }
        let pending = |node| Pending {
            node,
            incarnation: self.incarnation(node),
        };
        let pending = nodes.into_iter().map(pending).collect();
        let mut progress = self.progress();
        progress.acknowledged.insert(number, pending);
        progress.latest = number;
    }

    async fn use_tokens(&self, node: usize) -> Result<(), Violation> {
        let mut rng = self.cluster.random_stream(&format!("revoked tokens at {node}"));
        let (mut seen, mut burst) = ((0, None), 0);
        while !self.context.state.is_stopped() {
            self.cluster.sleep(millis(rng.random_range(10..100))).await;
            let latest = self.progress().latest;
            let (era, process) = (self.progress().era, self.incarnation(node));
            burst = if seen == (latest, process) { burst + 1 } else { 0 };
            seen = (latest, process);
            // A request for a spare machine would go to another one.
            if process.is_none() || burst >= BURST && rng.random_bool(0.9) {
                continue;
            }
            let number = match rng.random_bool(0.7) {
                true => latest,
                false => rng.random_range(0..TOKENS),
            };
            let local = rng.random_bool(0.5);
            let must_reject = self.must_reject(node, number, local);
            let problem = match self.is_rejected(node, number, local).await {
                Some(false) if must_reject && self.progress().era == era => {
                    &format!("is revoked, but was accepted (local: {local})")
                }
                Some(true) if !self.progress().requested.contains(&number) => "is valid, but was rejected",
                _ => continue,
            };
            return Err(violation(node, &format!("{} {problem}", token(number))));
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

    async fn expect_rejection(&self, node: usize, number: usize) -> Result<(), Violation> {
        let mut attempts = self.context.attempts();
        while self.is_rejected(node, number, true).await != Some(true) {
            let failure = violation(node, &format!("{} is not rejected after the recovery", token(number)));
            if !attempts.retry(Needs::SERVICE, failure).await? {
                break;
            }
            self.cluster.sleep(POLLED_WITHIN).await;
        }
        Ok(())
    }

    /// Whether a read with a token gets 401. `None` if it fails.
    async fn is_rejected(&self, node: usize, number: usize, local: bool) -> Option<bool> {
        let query = if local { "?consistency=local" } else { "" };
        let read = format!("GET /v1/stream/confidential{query}");
        let response = self.call(node, &token(number), &read, String::new()).await?;
        Some(response.status() == StatusCode::UNAUTHORIZED)
    }

    /// `None` after a timeout or a 5xx response.
    async fn call(&self, node: usize, token: &str, line: &str, body: String) -> Option<Response<Bytes>> {
        let request = request(line, &[("authorization", &format!("Bearer {token}"))], body);
        let response = self.transport.call(node, request, DEADLINE).await.ok()?;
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

    fn progress(&self) -> RefMut<'_, Progress> {
        let mut progress = self.progress.borrow_mut();
        let era = self.cluster.rollbacks().len();
        if std::mem::replace(&mut progress.era, era) != era {
            let kept = backed_up_revocations(&self.cluster);
            let is_kept = |number: usize| kept.contains(&Digest::of(&token(number)));
            progress.acknowledged.retain(|number, _| is_kept(*number));
            progress.acknowledged.values_mut().for_each(Vec::clear);
        }
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_is_the_only_admin_of_these_rules() {
        let admins = |rules: &str| rules.matches(&format!("{:?}", Right::Operate.name())).count();
        let mut config = Config::default();
        configure(&mut config);
        let rules = config.access.rules.unwrap();
        assert_eq!(admins(&rules), 1);
    }
}
