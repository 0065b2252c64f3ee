//! The ledger: a client whose streams are checked through the whole life of a cluster.
//!
//! The checkers of `jepsen` assume that no acknowledged write is ever lost, so they get new streams after a restore or a forced
//! recovery. The ledger knows what these guarantee to keep.
//!
//! | property | meaning |
//! |---|---|
//! | `ledger-integrity` | a stream holds every record that was acknowledged or read, in order, unless a rollback may lose it |
//! | `etag-uniqueness` | responses to the same request with the same `ETag` have the same body, also across a rollback |

mod model;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use jepsen::transport::Transport;
use node::stream::{StreamName, group_of};
use rand::RngExt;
use sim::actor::{Actor, Violation};
use sim::cluster::{Cluster, Exemption};

use crate::actor::{header, request};
use crate::execution::{Begins, Context, DEADLINE, Feature};
use crate::liveness::Needs;
use crate::transport::SimTransport;
use model::StreamModel;

const INTACT: &str = "ledger-integrity";
const ETAG: &str = "etag-uniqueness";

/// The length of the records of each stream. It is fixed, so that after a rollback other bytes get the same offsets.
const RECORD_LENS: [usize; 3] = [16, 200, EXTERNAL_BODY];

/// A body of this length is uploaded before its log entry, if `cold.reference` is no larger.
const EXTERNAL_BODY: usize = 1 << 10;

/// The pause between two appends.
const PACE: Duration = Duration::from_millis(200);

/// How long data stays in the journal, with the settings of `lifecycle`.
const TIERED_WITHIN: Duration = Duration::from_secs(5);

pub(crate) static FEATURE: Feature = Feature {
    begins: Begins::First,
    ..Feature::new("ledger", |context| Box::new(Ledger::new(context)))
};

/// See the [module](self).
struct Ledger {
    cluster: Cluster,
    context: Context,
    transport: Arc<SimTransport>,
    streams: [StreamModel; RECORD_LENS.len()],
    /// The body of each response, by request target and `ETag`.
    tagged: BTreeMap<(String, String), Bytes>,
    /// How many rollbacks the models know of.
    rollbacks: usize,
}

fn name(stream: usize) -> String {
    format!("ledger-{stream}")
}

fn body(stream: usize, record: u32) -> Bytes {
    format!("{record:08}").repeat(RECORD_LENS[stream] / 8).into()
}

/// The numbers of the records in these bytes; `None` if they are no records.
fn parse(stream: usize, bytes: &[u8]) -> Option<Vec<u32>> {
    let record = |bytes: &[u8]| {
        let record = str::from_utf8(bytes.get(..8)?).ok()?.parse().ok()?;
        (body(stream, record) == bytes).then_some(record)
    };
    bytes.chunks(RECORD_LENS[stream]).map(record).collect()
}

#[async_trait(?Send)]
impl Actor for Ledger {
    /// Leaves tiered data, external bodies, and a stream that was deleted after it was tiered. The node-local data of a
    /// single node must survive the growth of the cluster.
    async fn prepare(&mut self) -> Result<(), Violation> {
        const DELETED: &str = "ledger-deleted";
        if !self.cluster.shape().begins_alone {
            return Ok(());
        }
        for stream in 0..RECORD_LENS.len() {
            self.append(0, stream).await;
        }
        let mut is_done = true;
        for (method, stream) in [(Method::PUT, 0), (Method::POST, 1), (Method::POST, 2)] {
            is_done &= self.succeeds(0, method, DELETED, body(stream, 0)).await;
        }
        self.cluster.sleep(TIERED_WITHIN).await;
        is_done &= self.succeeds(0, Method::DELETE, DELETED, Bytes::new()).await;
        let failure = || Violation::new("cluster-startup", format!("a write to {DELETED} failed"));
        is_done.then_some(()).ok_or_else(failure)
    }

    /// Appends and reads until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let (state, mut rng) = (self.context.state.clone(), self.cluster.random_stream("ledger"));
        while !state.is_stopped() {
            let stream = rng.random_range(0..RECORD_LENS.len());
            self.append(rng.random_range(0..state.nodes), stream).await;
            // A read takes the whole stream, and so is far more expensive.
            if rng.random_bool(0.3) {
                self.read(rng.random_range(0..state.nodes), stream).await?;
            }
            self.cluster.sleep(PACE).await;
        }
        Ok(())
    }

    /// Every node must serve every stream.
    async fn finish(&mut self) -> Result<(), Violation> {
        // No read can be judged, which `read` has counted.
        if self.cluster.may_have_diverged() {
            return Ok(());
        }
        for node in self.context.state.present_nodes() {
            for stream in 0..RECORD_LENS.len() {
                self.expect_read(node, stream).await?;
            }
        }
        Ok(())
    }
}

impl Ledger {
    fn new(context: Context) -> Self {
        Self {
            transport: context.transport(),
            cluster: context.cluster.clone(),
            context,
            streams: Default::default(),
            tagged: BTreeMap::new(),
            rollbacks: 0,
        }
    }

    async fn expect_read(&mut self, node: usize, stream: usize) -> Result<(), Violation> {
        let mut attempts = self.context.attempts();
        while !self.read(node, stream).await? {
            let failure = Violation::new(INTACT, format!("n{} does not serve {}", node + 1, name(stream)));
            if !attempts.retry(Needs::SERVICE, failure).await? {
                break;
            }
        }
        Ok(())
    }

    async fn append(&mut self, node: usize, stream: usize) {
        self.follow_rollbacks();
        let record = self.streams[stream].send();
        let response = self.call(node, Method::POST, &name(stream), body(stream, record)).await;
        match response.map(|response| response.status()) {
            Some(StatusCode::NOT_FOUND) => drop(self.succeeds(node, Method::PUT, &name(stream), Bytes::new()).await),
            Some(status) if status.is_success() && !self.follow_rollbacks() => {
                let bound = self.cluster.applied_bound(self.group(stream));
                self.streams[stream].acknowledge(record, bound);
            }
            _ => {}
        }
    }

    /// Reads and checks a whole stream. Returns whether the node served it.
    async fn read(&mut self, node: usize, stream: usize) -> Result<bool, Violation> {
        self.follow_rollbacks();
        let (mut bytes, mut offset) = (Vec::new(), "-1".to_owned());
        loop {
            let target = format!("{}?offset={offset}", name(stream));
            let response = match self.call(node, Method::GET, &target, Bytes::new()).await {
                Some(response) if response.status() == StatusCode::OK => response,
                Some(response) if response.status() == StatusCode::NOT_FOUND => break,
                _ => return Ok(false),
            };
            let may_have_diverged = self.cluster.may_have_diverged();
            if self.cluster.exempt_if(may_have_diverged, Exemption::DiskRollback) {
                return Ok(false);
            }
            self.check_etag(target, &response)?;
            bytes.extend_from_slice(response.body());
            match header(response.headers(), "Stream-Next-Offset") {
                Some(next) if header(response.headers(), "Stream-Up-To-Date").is_none() => offset = next.to_owned(),
                _ => break,
            }
        }
        if self.follow_rollbacks() || self.cluster.may_have_diverged() {
            return Ok(false);
        }
        let bound = self.cluster.applied_bound(self.group(stream));
        let records = parse(stream, &bytes).ok_or_else(|| "the stream contains bytes that no client sent".to_owned());
        let checked = records.and_then(|records| self.streams[stream].read(records, bound));
        checked.map_err(|reason| Violation::new(INTACT, format!("{} on n{}: {reason}", name(stream), node + 1)))?;
        Ok(true)
    }

    fn check_etag(&mut self, target: String, response: &Response<Bytes>) -> Result<(), Violation> {
        let Some(etag) = header(response.headers(), "ETag") else {
            return Ok(());
        };
        let first = self.tagged.entry((target.clone(), etag.to_owned()));
        if first.or_insert_with(|| response.body().clone()) == response.body() {
            return Ok(());
        }
        let because = format!("{target}: two different bodies have the ETag {etag}");
        Err(Violation::new(ETAG, because))
    }

    /// Tells the models of new rollbacks. Returns whether there were any: a response may then be from before or after them.
    fn follow_rollbacks(&mut self) -> bool {
        let rollbacks = self.cluster.rollbacks();
        let new = &rollbacks[std::mem::replace(&mut self.rollbacks, rollbacks.len())..];
        for rollback in new {
            for stream in 0..RECORD_LENS.len() {
                let kept = rollback.kept.get(&self.group(stream)).copied();
                self.streams[stream].roll_back(kept.unwrap_or(0));
            }
        }
        !new.is_empty()
    }

    fn group(&self, stream: usize) -> u32 {
        let name = StreamName::flat(&name(stream)).expect("the names of the ledger are valid");
        group_of(&name, self.cluster.shape().groups).0
    }

    async fn succeeds(&self, node: usize, method: Method, target: &str, body: Bytes) -> bool {
        let response = self.call(node, method, target, body).await;
        response.is_some_and(|response| response.status().is_success())
    }

    async fn call(&self, node: usize, method: Method, target: &str, body: Bytes) -> Option<Response<Bytes>> {
        let line = format!("{method} /v1/stream/{target}");
        let request = request(&line, &[("Content-Type", "text/plain")], body);
        self.transport.call(node, request, DEADLINE).await.ok()
    }
}
