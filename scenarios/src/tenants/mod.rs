//! Tenants: a client with restricted tokens and small quotas, which knows the response that each of its requests must get.
//!
//! | property | meaning |
//! |---|---|
//! | `permissions-enforced` | a request succeeds exactly if its token permits it, on every route: scopes, templates, forks, trims, closes and leases |
//! | `live-read-authorization` | after a token's authorization ends, its live read returns no new data, and its upload fails |
//! | `quota-accuracy` | every kind of quota accepts what fits, and when full rejects only what would increase its usage |
//! | `rate-limit-accuracy` | the limits on requests, bytes and live readers admit what they allow, and no more |

mod live_reads;
mod permission_model;
mod permissions;
mod quota_model;
mod quotas;
mod rate_limits;
mod routes;
mod rules;
mod subscriptions;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{Request, Response};
use jepsen::transport::{Transport, TransportError};
use net::rng::RngStream;
use node::access::Rules;
use rand::RngExt;
use rand::seq::SliceRandom;
use sim::actor::{Actor, Violation};
use sim::cluster::{Cluster, access::USER};

pub(crate) use rules::{are_configured, configure};

use crate::actor;
use crate::execution::{Context, DEADLINE, Feature};
use crate::liveness::Needs;
use crate::transport::SimTransport;

pub(crate) static FEATURE: Feature = Feature {
    // The final checks are a few hundred sequential requests, and over slow links most take up to half a second.
    finishes_within: Duration::from_secs(200),
    forks: true,
    ..Feature::new("tenants", |context| Box::new(Tenants::new(context)))
};

/// The shortest pause between two checks.
const PACE: Duration = Duration::from_millis(100);

/// Why a check did not pass.
enum CheckError {
    /// A fault prevented it. The transport judges whether a request was allowed to fail.
    Inconclusive(String),
    Violation(String),
}

type CheckResult<T = ()> = Result<T, CheckError>;

fn violated<T>(reason: impl Into<String>) -> CheckResult<T> {
    Err(CheckError::Violation(reason.into()))
}

fn inconclusive<T>(reason: impl Into<String>) -> CheckResult<T> {
    Err(CheckError::Inconclusive(reason.into()))
}

impl From<TransportError> for CheckError {
    fn from(error: TransportError) -> Self {
        Self::Inconclusive(error.why)
    }
}

/// A property, and one of its checks.
type Check = (&'static str, fn(&mut Tenants) -> LocalBoxFuture<'_, CheckResult>);

const CHECKS: [Check; 8] = [
    ("permissions-enforced", |it| Box::pin(it.check_random_permissions())),
    ("quota-accuracy", |it| Box::pin(it.check_random_quota())),
    ("permissions-enforced", |it| Box::pin(it.check_permissions())),
    ("live-read-authorization", |it| Box::pin(it.check_live_read())),
    ("quota-accuracy", |it| Box::pin(it.check_quotas())),
    ("rate-limit-accuracy", |it| Box::pin(it.check_rate_limits())),
    ("permissions-enforced", |it| Box::pin(it.check_revoked_worker())),
    ("quota-accuracy", |it| Box::pin(it.check_subscription_quota())),
];

/// See the [module](self).
struct Tenants {
    context: Context,
    /// Each check, and whether its last attempt has passed.
    checks: [(Check, bool); CHECKS.len()],
    cluster: Cluster,
    transport: Arc<SimTransport>,
    rng: RngStream,
    /// How many buckets and tokens were named.
    names: usize,
    /// The node of the current check.
    node: usize,
    /// The ids of the subscriptions that checks may have created, and have not deleted.
    subscriptions: Vec<String>,
}

/// A request with a token, or with [`rules::NO_TOKEN`]. `line` is the method and the target.
fn request(token: &str, line: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let bearer = format!("Bearer {token}");
    let authorization = if token == rules::NO_TOKEN { token } else { &bearer };
    let common = [("authorization", authorization), ("content-type", "text/plain")];
    actor::request(line, &[&common, headers].concat(), body.to_owned())
}

/// A body for a request with this method and target.
fn body_for(line: &str) -> &'static str {
    let has_body = line.starts_with("PUT") || line.starts_with("POST");
    if has_body { "y" } else { "" }
}

/// The status and body of a response, for a report.
fn describe(response: &Response<Bytes>) -> String {
    let body = String::from_utf8_lossy(response.body());
    format!("{} {}", response.status().as_u16(), body.trim_end())
}

fn conclusive(line: &str, response: Result<Response<Bytes>, TransportError>) -> CheckResult<Response<Bytes>> {
    match response {
        // The 503 of a readiness probe is its result.
        Ok(response) if !matches!(response.status().as_u16(), 408 | 500..600) || line.contains(" /readyz") => {
            Ok(response)
        }
        Ok(response) => inconclusive(format!("{line}: {}", describe(&response))),
        Err(error) => inconclusive(format!("{line}: {error}")),
    }
}

/// How long a rejection asks to wait, with a margin for the drift of the node's clock.
fn retry_after(response: &Response<Bytes>) -> CheckResult<Duration> {
    let seconds = actor::header(response.headers(), "retry-after").and_then(|value| value.parse().ok());
    let seconds = seconds.ok_or_else(|| CheckError::Violation(format!("no Retry-After in {}", describe(response))))?;
    Ok(Duration::from_secs(seconds).mul_f64(1.05))
}

#[async_trait(?Send)]
impl Actor for Tenants {
    /// Runs the checks in random order on random nodes until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let (state, mut checks) = (self.context.state.clone(), self.checks);
        while !state.is_stopped() {
            checks.shuffle(&mut self.rng);
            for (check, has_passed) in checks.iter_mut().take_while(|_| !state.is_stopped()) {
                self.choose_next_node();
                let checked = self.check(*check).await;
                *has_passed = checked.is_ok();
                if let Err(CheckError::Violation(reason)) = checked {
                    return Err(self.failure(*check, &reason));
                }
                self.cluster.sleep(self.rng.random_range(PACE..PACE * 8)).await;
            }
        }
        self.checks = checks;
        Ok(())
    }

    /// Each check whose last attempt was interrupted must be conclusive.
    async fn finish(&mut self) -> Result<(), Violation> {
        for (check, _) in self.checks.into_iter().filter(|(_, has_passed)| !has_passed) {
            self.check_conclusively(check).await?;
        }
        Ok(())
    }
}

/// The incarnation of a node, and the version of its rules. The version alone may recur after a restart.
type RuleVersion = (u64, u64);

impl Tenants {
    fn new(context: Context) -> Self {
        let mut rng = context.cluster.random_stream("tenants");
        Self {
            node: rng.random_range(0..context.cluster.shape().nodes as usize),
            // They count their requests and bytes, which the variations would change.
            transport: context.plain_transport(SimTransport::reporting_errors),
            cluster: context.cluster.clone(),
            context,
            checks: CHECKS.map(|check| (check, false)),
            rng,
            names: 0,
            subscriptions: Vec::new(),
        }
    }

    async fn check_conclusively(&mut self, check: Check) -> Result<(), Violation> {
        let (mut attempts, needs) = (self.context.attempts(), Needs::SERVICE);
        self.choose_next_node();
        loop {
            let reason = match self.check(check).await {
                Ok(()) => return Ok(()),
                Err(CheckError::Violation(reason)) => return Err(self.failure(check, &reason)),
                Err(CheckError::Inconclusive(reason)) => reason,
            };
            if !attempts.retry(needs, self.failure(check, &reason)).await? {
                return Ok(());
            }
        }
    }

    async fn check(&mut self, (_, check): Check) -> CheckResult {
        let era = self.context.era();
        let checked = check(self).await;
        match self.context.era() == era {
            true => checked,
            false => inconclusive("the cluster was rolled back"),
        }
    }

    /// Goes on to another running node, if there is one.
    fn choose_next_node(&mut self) {
        let running = actor::running(&self.cluster).map(|(at, _)| at);
        let others = Vec::from_iter(running.filter(|at| *at != self.node));
        if !others.is_empty() {
            self.node = others[self.rng.random_range(0..others.len())];
        }
    }

    fn one_of<T: Copy, const N: usize>(&mut self, all: [T; N]) -> T {
        all[self.rng.random_range(0..N)]
    }

    /// A name that no earlier check has used, so that no late request of one matters.
    fn new_name(&mut self, kind: &str) -> String {
        self.names += 1;
        format!("{kind}-{}-of-a-tenant", self.names)
    }

    /// The version of the rules of each running node.
    fn rule_versions(&self) -> Vec<Option<RuleVersion>> {
        let version_of = |id: u32| {
            let node = self.cluster.node(id as usize - 1)?;
            Some((self.cluster.incarnation(id), node.access().version()))
        };
        (1..=self.cluster.shape().nodes).map(version_of).collect()
    }

    /// Replaces the rules of the tenants, and keeps those of other clients. Returns the new versions.
    fn install_rules(&self, text: &str) -> CheckResult<Vec<Option<RuleVersion>>> {
        self.install_file(&rules::with_clients(&self.cluster.shape().config, text))
    }

    /// Returns to the rules that nodes start with.
    fn reset_rules(&self) -> CheckResult {
        let rules = self.cluster.shape().config.access.rules.as_ref();
        self.install_file(rules.expect("the tenants are configured")).map(drop)
    }

    /// Replaces the rules of all running nodes, as a change of their rule files does.
    fn install_file(&self, text: &str) -> CheckResult<Vec<Option<RuleVersion>>> {
        let rules = Rules::parse(text).expect("valid rules");
        actor::running(&self.cluster).for_each(|(_, node)| node.access().set_rules(rules.clone()));
        let versions = self.rule_versions();
        match versions[self.node] {
            Some(_) => Ok(versions),
            None => inconclusive("the node is down"),
        }
    }

    /// The result of a check, unless a node has restarted with its original rules since [`Tenants::install_rules`].
    fn unless_restarted<T>(&self, installed: &[Option<RuleVersion>], checked: CheckResult<T>) -> CheckResult<T> {
        match checked {
            Err(CheckError::Violation(reason)) if self.rule_versions() != installed => inconclusive(reason),
            checked => checked,
        }
    }

    fn failure(&self, (property, _): Check, reason: &str) -> Violation {
        Violation::new(property, format!("n{}: {reason}", self.node + 1))
    }

    /// Sends a request to the current node. A timeout or a 5xx response is inconclusive.
    async fn call(&self, request: Request<Bytes>) -> CheckResult<Response<Bytes>> {
        let line = format!("{} {}", request.method(), request.uri());
        conclusive(&line, self.transport.call(self.node, request, DEADLINE).await)
    }

    /// The same without the body of the response.
    async fn call_for_head(&self, request: Request<Bytes>) -> CheckResult<Response<Bytes>> {
        let line = format!("{} {}", request.method(), request.uri());
        let response = self.transport.open(self.node, request, DEADLINE).await;
        conclusive(&line, response.map(|response| response.map(|_| Bytes::new())))
    }

    /// Sends a request with all permissions, which must succeed.
    async fn succeed(&self, line: &str, headers: &[(&str, &str)], body: &str) -> CheckResult<Response<Bytes>> {
        let response = self.call(request(USER, line, headers, body)).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        violated(format!("{line}: {}", describe(&response)))
    }
}
