//! The subscribers: the [subscription workload](jepsen::subscriptions) of `jepsen`, with its webhook receiver on the simulated network.
//!
//! They are told of restores and forced recoveries, so their properties are checked across these. More properties are checked here:
//!
//! | property | meaning |
//! |---|---|
//! | `subscription-model` | the responses to a single client follow from the API reference |
//! | `webhook-signature-validity` | every key that signs a webhook is in the JWKS of every node |
//! | `webhook-key-rotation` | concurrent rotations yield one new key, which their nodes publish |

mod model;
mod receiver;
mod signatures;
mod single_client;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future;
use jepsen::subscriptions::{self, EarlyEnd, JOB_QUEUE, Options, Subscribers};
use jepsen::transport::Transport;
use net::rt;
use node::stream::subscription::SubscriptionId;
use sim::actor::{Actor, Violation};
use sim::cluster::{Cluster, Exemption};
use tokio::sync::mpsc;

use self::receiver::{MODEL_PATH, Receiver};
use self::signatures::{Signatures, check_rotation};
use self::single_client::SingleClient;
use crate::actor::Actor::JobAttempts;
use crate::execution::{Context, DEADLINE, Feature, STOPS_WITHIN};
use crate::finding::{Excuse, Finding};
use crate::liveness::Needs;
use crate::transport::SimTransport;

/// The properties that need a cluster which makes progress.
const NEED_PROGRESS: [&str; 5] = [
    "hanging-jobs-are-parked",
    "jobs-and-closes-complete",
    "failing-streams-delay-no-other",
    "subscriptions-drain",
    "no-wake-is-lost",
];

/// Any fault, election or operation may delay a webhook or a notification, or break a connection.
const ANY_FAULT: Excuse = Excuse::UnlessDue(Needs::UNDISTURBED.without_operations());

/// How often the cluster is polled for a rollback. No restored cluster serves a request so soon.
const ROLLBACK_POLL: Duration = Duration::from_millis(10);

/// How often the cluster is polled for the leader of the job queue.
const LEADER_POLL: Duration = Duration::from_millis(100);

pub(crate) static FEATURE: Feature = Feature {
    finishes_within: subscriptions::FINISHES_WITHIN.saturating_add(STOPS_WITHIN),
    waiters: 10,
    connections: 50,
    ..Feature::new("subscribers", |context| {
        Box::new(Workload(context.transport(), context))
    })
};

struct Workload(Arc<SimTransport>, Context);

#[async_trait(?Send)]
impl Actor for Workload {
    async fn run(&mut self) -> Result<(), Violation> {
        run(&self.1, self.0.clone()).await;
        Ok(())
    }
}

/// Runs the workload until it is stopped and has drained, and checks its history. The receiver serves on the host of the
/// caller until the end of the simulation.
async fn run(context: &Context, transport: Arc<SimTransport>) {
    let Context { cluster, state, .. } = context;
    let endpoint = cluster.webhook_endpoint().expect("a scenario has a client host");
    let (model_webhooks, webhooks) = mpsc::unbounded_channel();
    let single_client = SingleClient {
        cluster,
        transport: &transport,
        state,
        webhook_url: format!("{}{MODEL_PATH}", endpoint.url),
        webhooks,
        rng: cluster.random_stream("subscription-model"),
    };
    let options = Options {
        webhook_url: Some(endpoint.url),
        deadline: DEADLINE,
        ..Options::default()
    };
    let rng = Box::new(cluster.random_stream("subscribers"));
    let subscribers = Subscribers::new(transport.clone(), state.clone(), rng, options);
    let signatures = Signatures::default();
    let receiver = Receiver {
        subscribers: subscribers.clone(),
        signatures: signatures.clone(),
        model_webhooks,
    };
    let receiver = receiver.listen(cluster.clone(), endpoint.addr);
    drop(rt::spawn("webhook receiver", receiver));

    let observers = future::join(
        follow_rollbacks(cluster, &subscribers),
        follow_failovers(cluster, &transport, &subscribers),
    );
    let workload = async {
        if !context.has(JobAttempts) {
            return subscribers.run().await;
        }
        subscribers.run_attempts().await;
    };
    future::select(pin!(observers), pin!(future::join(workload, single_client.run()))).await;

    let mut history = subscribers.history();
    if cluster.has_right_clocks() {
        history = history.with_right_clocks();
    }
    for EarlyEnd { because, period, .. } in subscriptions::early_lease_ends(&history) {
        if !cluster.exempt_if(!cluster.has_right_clocks(), Exemption::EarlySubscriptionTimer) {
            transport.report(Finding {
                property: "subscription-rejections-have-a-reason",
                because,
                period,
                excuse: ANY_FAULT,
            });
        }
    }
    let mut results = subscriptions::check(&history);
    // First, because the key that has signed must outlast it. The clocks decide when a rotation is complete.
    if cluster.has_right_clocks() {
        results.push(check_rotation(&*transport, state).await);
    }
    let signatures = signatures.since_last_rollback(cluster);
    results.push(signatures.check(&*transport, state).await);
    // A cluster that has not converged cannot deliver its wakes, and that is reported as its cause.
    results.retain(|result| {
        let lacks_progress = NEED_PROGRESS.contains(&result.property.as_str()) && !result.verdict.passes();
        !lacks_progress || context.has_converged() && !context.excuses(Needs::SERVICE)
    });
    context.add_results(results);
    context.cover(|coverage| {
        coverage.completed_wakes = history.completed_wakes() as u64;
        coverage.webhooks = history.deliveries() as u64;
    });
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

/// Tells the subscribers when the group of their job queue gets another leader. It never returns.
async fn follow_failovers(cluster: &Cluster, transport: &SimTransport, subscribers: &Subscribers) {
    let id = SubscriptionId::parse(JOB_QUEUE).expect("a valid id");
    let mut last_seen = None;
    loop {
        cluster.sleep(LEADER_POLL).await;
        let leaders = cluster.leaders();
        if let Some(leader) = leaders[id.group(leaders.len() as u32).index()]
            && let Some((previous, seen_ns)) = last_seen.replace((leader, transport.now_ns()))
            && previous != leader
        {
            subscribers.record_failover(seen_ns);
        }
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
