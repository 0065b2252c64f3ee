//! The auditor: a monitoring system that runs beside the clients of every scenario. It probes and scrapes the nodes in turn, and compares
//! what they report with what the simulator knows.
//!
//! | file | properties |
//! |---|---|
//! | `probes` | `readiness-accuracy`, `health-status-accuracy` |
//! | `metrics` | `metrics-accuracy`, `limits-respected` |
//! | `backlog` | `backup-completeness`, `tiering-thresholds` |

mod backlog;
mod metrics;
mod probes;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jepsen::transport::Transport;
use rand::RngExt;
use sim::actor::{Actor, Violation};
use sim::cluster::{Cluster, access::WATCHER};

use self::backlog::Backlog;
use self::metrics::Scrapes;
use self::probes::NOTICES_WITHIN;
use crate::actor::request;
use crate::execution::{Context, Feature};
use crate::finding::{Excuse, Finding, nanos};
use crate::liveness::Needs;
use crate::transport::SimTransport;

/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(600);

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a healthy status and punctual background work need.
const INTACT: Needs = Needs::UNDISTURBED.without_corruption();

pub(crate) static FEATURE: Feature = Feature::new("auditor", |context| {
    Box::new(Auditor {
        cluster: context.cluster.clone(),
        transport: context.plain_transport(std::convert::identity),
        context,
    })
});

struct Auditor {
    context: Context,
    cluster: Cluster,
    transport: Arc<SimTransport>,
}

/// A response of a node.
struct Reply {
    is_ok: bool,
    text: String,
    /// From the request to the response.
    took: Duration,
}

#[async_trait(?Send)]
impl Actor for Auditor {
    /// Audits the cluster until the run is stopped. The transport collects the findings.
    async fn run(&mut self) -> Result<(), Violation> {
        let (state, mut rng) = (&self.context.state, self.cluster.random_stream("auditor"));
        let mut scrapes = Scrapes::default();
        let mut backlog = Backlog::new(state, self.context.streams_from_ns());
        // Nodes may not have noticed yet that the cluster has started.
        let settled_ns = self.transport.now_ns() + nanos(NOTICES_WITHIN);
        while !state.is_stopped() {
            backlog.check(self);
            let nodes = self.cluster.deployed();
            let id = nodes[rng.random_range(0..nodes.len())];
            let has_settled = self.transport.now_ns() >= settled_ns;
            match rng.random_range(0_usize..if has_settled { 6 } else { 2 }) {
                0 | 1 => scrapes.check(self, id).await,
                2 => self.check_status(id).await,
                3 => self.check_readiness(id, "serving").await,
                4 => self.check_readiness(id, "cluster").await,
                _ => self.check_readiness(id, "local").await,
            };
            self.cluster.sleep(PAUSE).await;
        }
        Ok(())
    }
}

impl Auditor {
    /// `None` if there is no response; other checks judge that.
    async fn get(&self, id: u32, path: &str) -> Option<Reply> {
        let bearer = format!("Bearer {WATCHER}");
        let request = request(&format!("GET {path}"), &[("Authorization", &bearer)], "");
        let began_ns = self.transport.now_ns();
        let response = self.transport.call(id as usize - 1, request, TIMEOUT).await.ok()?;
        Some(Reply {
            is_ok: response.status().is_success(),
            text: String::from_utf8_lossy(response.body()).into_owned(),
            took: Duration::from_nanos(self.transport.now_ns() - began_ns),
        })
    }

    /// Reports a violation unless a fault within the time `since` explains it.
    fn report(&self, property: &'static str, because: String, since: Duration, excuse: Excuse) {
        let now_ns = self.transport.now_ns();
        self.transport.report(Finding {
            property,
            because,
            period: now_ns.saturating_sub(nanos(since))..now_ns,
            excuse,
        });
    }
}
