//! The subscribers: the [subscription workload](jepsen::subscriptions) of `jepsen`, with its webhook receiver on the simulated network.
//!
//! They are told of restores and forced recoveries, so their properties are checked across these. One more property is checked here:
//!
//! | property | meaning |
//! |---|---|
//! | `webhook-signature-validity` | every key that signs a webhook is in the JWKS of every node |

mod receiver;
mod signatures;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future;
use jepsen::subscriptions::{self, Options, Subscribers};
use jepsen::verdict::CheckResult;
use jepsen::workload::RunState;
use net::rt;
use sim::cluster::{Cluster, Exemption};

use self::signatures::Signatures;
use crate::transport::SimTransport;

/// The properties that need a cluster which makes progress.
const NEED_PROGRESS: [&str; 3] = [
    "failing-streams-delay-no-other",
    "subscriptions-drain",
    "no-wake-is-lost",
];

/// How often the cluster is polled for a rollback. No restored cluster serves a request so soon.
const ROLLBACK_POLL: Duration = Duration::from_millis(10);

/// What the subscribers have found.
#[derive(Default)]
pub(crate) struct Report {
    results: Vec<CheckResult>,
    /// How many wakes workers have completed.
    pub(crate) completed_wakes: u64,
    /// How many webhooks have arrived.
    pub(crate) webhooks: u64,
}

impl Report {
    /// The verdicts. A cluster that has not converged cannot deliver its wakes, and that is reported as its cause.
    pub(crate) fn results(&self, has_converged: bool) -> impl Iterator<Item = CheckResult> {
        let is_decided = move |result: &&CheckResult| has_converged || !NEED_PROGRESS.contains(&result.law.as_str());
        self.results.iter().filter(is_decided).cloned()
    }
}

/// Runs the workload until it is stopped and has drained, and checks its history. Call it on the host of the webhook endpoint. The
/// receiver serves until the end of the simulation.
pub(crate) async fn run(cluster: Cluster, transport: Arc<SimTransport>, state: RunState, deadline: Duration) -> Report {
    let endpoint = cluster.webhook_endpoint().expect("a scenario has a client host");
    let options = Options {
        webhook_url: Some(endpoint.url),
        deadline,
        ..Options::default()
    };
    let rng = Box::new(cluster.random_stream("subscribers"));
    let subscribers = Subscribers::new(transport.clone(), state.clone(), rng, options);
    let signatures = Signatures::default();
    let receiver = receiver::listen(endpoint.addr, subscribers.clone(), signatures.clone());
    drop(rt::spawn("webhook receiver", receiver));

    future::select(pin!(follow_rollbacks(&cluster, &subscribers)), pin!(subscribers.run())).await;

    let mut history = subscribers.history();
    if cluster.has_right_clocks() {
        history = history.with_right_clocks();
    }
    let mut results = subscriptions::check(&history);
    if !cluster.exempt_if(!cluster.rollbacks().is_empty(), Exemption::SignaturesAfterRollback) {
        results.push(signatures.check(&*transport, &state, deadline).await);
    }
    Report {
        results,
        completed_wakes: history.completed_wakes() as u64,
        webhooks: history.deliveries() as u64,
    }
}

/// Tells the subscribers when each rollback begins and ends. It never returns.
async fn follow_rollbacks(cluster: &Cluster, subscribers: &Subscribers) {
    let mut was_restoring = false;
    loop {
        cluster.sleep(ROLLBACK_POLL).await;
        let is_restoring = cluster.is_restoring();
        match (was_restoring, is_restoring) {
            (false, true) => subscribers.begin_rollback(),
            (true, false) => subscribers.end_rollback(),
            _ => {}
        }
        was_restoring = is_restoring;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_properties_that_need_convergence_exist() {
        for name in NEED_PROGRESS {
            assert!(
                subscriptions::PROPERTIES.iter().any(|property| property.name == name),
                "{name}"
            );
        }
    }
}
