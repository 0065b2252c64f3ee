//! The property `request-cost`: in an idle cluster, each kind of request stays within a budget of latency, messages, syncs and bytes.
//!
//! Requests are sent one at a time, and all work of all hosts is attributed to them. Heartbeats and jitter only add to that, so each part
//! of the cost is the least of several attempts.

mod budgets;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Request, Response};
use jepsen::client::batch;
use net::serve::Client;
use node::ids::GroupId;
use node::stream::{StreamName, group_of};
use rand::RngExt;
use serde_json::{Value, json};
use sim::actor::{Actor, Violation};
use sim::cluster::Cluster;

use self::budgets::{Cost, KINDS, Kind, PARTS, RECORDS, Route, SMALL, idle_budget};
use crate::execution::{Begins, Context, Feature};

const REQUEST_COST: &str = "request-cost";

/// The most attempts to stay within a budget.
const ATTEMPTS: u32 = 12;

/// How long work after a response is attributed to its request: the slower followers have synced by then.
const AFTERMATH: Duration = Duration::from_millis(2);

/// The pause before an attempt, which exceeds the time for which a leader withholds a commit.
const PAUSE: Duration = Duration::from_millis(61);

/// For how many heartbeat intervals an idle cluster is measured.
const IDLE_HEARTBEATS: u32 = 4;

const TIMEOUT: Duration = Duration::from_secs(4);

const BYTES: &str = "application/octet-stream";

struct Meter<'a> {
    cluster: &'a Cluster,
    clock: &'a Context,
    client: Client,
    /// The requests so far.
    count: u32,
}

pub(crate) static FEATURE: Feature = Feature {
    begins: Begins::Alone,
    ..Feature::new("costs", |context| Box::new(Costs(context)))
};

struct Costs(Context);

#[async_trait(?Send)]
impl Actor for Costs {
    /// Measures the idle cluster, and every kind of request through a random node.
    async fn run(&mut self) -> Result<(), Violation> {
        let (cluster, clock) = (&self.0.cluster, &self.0);
        // The budgets allow no disk reads, so the tail cache must hold all data.
        if cluster.work().is_none() || cluster.shape().config.cache.tail < 64 << 10 {
            return Ok(());
        }
        let mut meter = Meter {
            cluster,
            clock,
            client: Client::default(),
            count: 0,
        };
        let (mut rng, nodes) = (cluster.random_stream("costs"), cluster.deployed());
        meter.prepare(nodes[0]).await?;
        meter.measure_idle().await?;
        for kind in KINDS.iter() {
            meter.measure(kind, nodes[rng.random_range(0..nodes.len())]).await?;
        }
        Ok(())
    }
}

/// The content type and the body of a request.
fn body_of(kind: &Kind) -> (&'static str, String) {
    if let Some(len) = kind.body.checked_div(kind.appends) {
        let import = json!({ "source": { "incarnation": 1 }, "offset": 0, "appends": vec![[len, 1]; kind.appends] });
        return (BYTES, format!("{import}\n{}", ".".repeat(kind.body)));
    }
    if kind.items.is_empty() {
        return (BYTES, ".".repeat(kind.body));
    }
    let item = |stream| json!({ "stream": stream, "body": ".".repeat(kind.body / kind.items.len()) });
    let items: Value = kind.items.iter().map(item).collect();
    let batch = json!({ "headers": { "content-type": BYTES }, "items": items });
    ("application/json", batch.to_string())
}

/// A batch has status 200 even if its items fail, which would be cheap.
fn has_succeeded(response: &Response<Bytes>) -> bool {
    let mut items = response.body().split(|byte| *byte == b'\n').filter_map(batch::result);
    response.status().is_success() && items.all(|(_, item)| item.status().is_success())
}

/// Makes attempts, each of which returns its cost, its budget and its circumstances, until every part of the budget
/// was met in some attempt.
async fn check_budget(
    what: &str,
    attempts: u32,
    mut attempt: impl AsyncFnMut() -> Result<(Cost, Cost, String), Violation>,
) -> Result<(), Violation> {
    let (mut unmet, mut excess) = (Vec::from_iter((0..PARTS).map(|part| (part, u64::MAX))), String::new());
    for _ in 0..attempts {
        let (cost, budget, circumstances) = attempt().await?;
        let (cost, budget) = (cost.parts(), budget.parts());
        unmet.retain_mut(|(part, least)| {
            *least = cost[*part].0.min(*least);
            cost[*part].0 > budget[*part].0
        });
        let Some((part, least)) = unmet.first() else {
            return Ok(());
        };
        let (limit, unit) = budget[*part];
        excess = format!("{what} takes at least {least} {unit}, but the budget is {limit}{circumstances}");
    }
    Err(Violation::new(REQUEST_COST, excess))
}

impl Meter<'_> {
    async fn send(&self, id: u32, line: &str, headers: &[(&str, &str)], body: usize) -> Result<(), Violation> {
        self.send_body(id, line, headers, (BYTES, ".".repeat(body))).await
    }

    async fn send_body(
        &self,
        id: u32,
        line: &str,
        headers: &[(&str, &str)],
        (content_type, body): (&str, String),
    ) -> Result<(), Violation> {
        let numbered = |text: &str| text.replace('#', &format!("{:05}", self.count));
        let (method, target) = line.split_once(' ').expect("a method and a target");
        let uri = format!("http://{}{}", self.cluster.authority(id as usize - 1), numbered(target));
        let mut request = Request::builder().method(method).uri(uri);
        if !body.is_empty() {
            request = request.header("Content-Type", content_type);
        }
        for (name, value) in headers {
            request = request.header(*name, numbered(value));
        }
        let request = request.body(Bytes::from(body).into()).expect("a valid request");
        match self.client.call(request, TIMEOUT).await {
            Ok(response) if has_succeeded(&response) => Ok(()),
            failure => Err(Violation::new(
                "availability-without-faults",
                format!("`{line}` on n{id} ended with {failure:?}"),
            )),
        }
    }

    async fn prepare(&self, id: u32) -> Result<(), Violation> {
        self.send(id, "PUT /v1/stream/cost-write", &[], 0).await?;
        self.send(id, "PUT /v1/stream/cost-other", &[], 0).await?;
        self.send(id, "PUT /v1/stream/cost-lease", &[("Stream-TTL", "3600")], 0)
            .await?;
        self.send(id, "PUT /v1/stream/cost-read", &[], 0).await?;
        for _ in 0..RECORDS {
            self.send(id, "POST /v1/stream/cost-read", &[], SMALL).await?;
        }
        Ok(())
    }

    /// The cost of an action.
    async fn cost_of(&self, action: impl Future<Output = Result<(), Violation>>) -> Result<Cost, Violation> {
        let work = || self.cluster.work().unwrap_or_default();
        let (before, began_ns) = (work(), self.clock.now_ns());
        action.await?;
        let latency_ns = self.clock.now_ns() - began_ns;
        self.cluster.sleep(AFTERMATH).await;
        Ok(Cost::between(before, work(), latency_ns))
    }

    async fn measure_idle(&self) -> Result<(), Violation> {
        let shape = self.cluster.shape();
        let time = shape.config.raft.heartbeat * IDLE_HEARTBEATS;
        let budget = idle_budget(shape.nodes.into(), shape.groups.into(), IDLE_HEARTBEATS.into(), time);
        let attempt = async || {
            let cost = self.cost_of(self.cluster.sleep(time).map(Ok)).await?;
            Ok((cost, budget, String::new()))
        };
        check_budget(&format!("in {time:?}, an idle cluster"), 2 * ATTEMPTS, attempt).await
    }

    async fn measure(&mut self, kind: &Kind, id: u32) -> Result<(), Violation> {
        let (line, headers, body) = (kind.line, kind.headers, kind.body);
        let what = format!("`{line}` on n{id}, with {headers:?} and {body} bytes,");
        let attempt = async || {
            self.count += 1;
            // This also opens the connection.
            self.send(id, kind.after.unwrap_or("GET /healthz"), &[], 0).await?;
            self.cluster.sleep(PAUSE).await;
            let route = self.route(kind, id);
            let cost = self.cost_of(self.send_body(id, line, headers, body_of(kind))).await?;
            Ok((cost, kind.budget(route), format!("; {route:?}")))
        };
        check_budget(&what, ATTEMPTS, attempt).await
    }

    fn route(&self, kind: &Kind, id: u32) -> Route {
        let (shape, leaders) = (self.cluster.shape(), self.cluster.leaders());
        let stream = kind.stream.and_then(|stream| StreamName::flat(stream).ok());
        let groups: Vec<GroupId> = match stream {
            Some(stream) => vec![group_of(&stream, shape.groups)],
            None => GroupId::all(shape.groups).collect(),
        };
        let has_replica =
            |at: usize, group: &GroupId| self.cluster.node(at).is_some_and(|it| it.groups().is_local(*group));
        let replicas = |group: &GroupId| (0..shape.nodes as usize).filter(|at| has_replica(*at, group)).count();
        Route {
            replicas: groups.iter().map(replicas).max().unwrap_or(1) as u64,
            is_forwarded: groups.iter().any(|group| leaders[group.index()] != Some(id)),
            is_remote: !groups.iter().all(|group| has_replica(id as usize - 1, group)),
            has_readers: shape.is_spread() && groups.contains(&group_of(&StreamName::roster(), shape.groups)),
            has_lease: !shape.config.raft.lease.is_zero(),
        }
    }
}
