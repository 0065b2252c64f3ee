//! `webhook-signature-validity`: nodes race to create the cluster's signing key, and all must use and publish the one that won.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request};
use jepsen::transport::Transport;
use jepsen::verdict::{CheckResult, Verdict};
use jepsen::workload::RunState;
use node::webhook::Jwks;
use sim::cluster::Cluster;

const PROPERTY: &str = "webhook-signature-validity";

/// How often a request is sent to a cluster without faults: a connection may have died during the faults.
const ATTEMPTS: usize = 3;

/// The signatures that the receiver has seen. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Signatures {
    latest: Arc<Mutex<Latest>>,
    rollbacks: usize,
}

/// The header and the body of the latest webhook, by the number of earlier rollbacks and the key id.
type Latest = BTreeMap<(usize, String), (String, Bytes)>;

/// A field of `Webhook-Signature`, or an empty text.
fn field<'a>(header: &'a str, prefix: &str) -> &'a str {
    let mut fields = header.split(',');
    fields.find_map(|field| field.strip_prefix(prefix)).unwrap_or_default()
}

impl Signatures {
    /// Those since the last restore or forced recovery, which may have lost the key of earlier ones.
    pub(super) fn since_last_rollback(&self, cluster: &Cluster) -> Self {
        Self {
            latest: self.latest.clone(),
            rollbacks: cluster.rollbacks().len(),
        }
    }

    pub(super) fn record(&self, headers: &HeaderMap, body: &Bytes) {
        let header = headers.get("Webhook-Signature").and_then(|value| value.to_str().ok());
        let header = header.unwrap_or_default();
        let key = (self.rollbacks, field(header, "kid=").to_owned());
        self.lock().insert(key, (header.to_owned(), body.clone()));
    }

    /// Verifies a webhook of each key with the JWKS of each node.
    pub(super) async fn check(&self, transport: &dyn Transport, state: &RunState, deadline: Duration) -> CheckResult {
        let verdict = match self.verify_on_all_nodes(transport, state, deadline).await {
            Ok(()) => Verdict::Holds,
            Err(verdict) => verdict,
        };
        CheckResult {
            law: PROPERTY.into(),
            verdict,
        }
    }

    async fn verify_on_all_nodes(
        &self,
        transport: &dyn Transport,
        state: &RunState,
        deadline: Duration,
    ) -> Result<(), Verdict> {
        let mut latest = self.lock().clone();
        latest.retain(|(rollbacks, _), _| *rollbacks == self.rollbacks);
        if latest.is_empty() {
            return Ok(());
        }
        for node in state.present_nodes() {
            let id = node + 1;
            let jwks = fetch_jwks(transport, node, deadline).await;
            let jwks = jwks.ok_or_else(|| Verdict::unknown(format!("n{id} does not serve the JWKS")))?;
            for (header, body) in latest.values() {
                // The clocks of nodes may be wrong, so the age of a signature is not checked.
                let signed_ms = field(header, "t=").parse::<u64>().unwrap_or(0).saturating_mul(1000);
                if let Err(error) = jwks.verify(header, body, signed_ms) {
                    let because = format!("the JWKS of n{id} rejects the signature {header:?}: {error}");
                    return Err(Verdict::broken(PROPERTY, because, []));
                }
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn fetch_jwks(transport: &dyn Transport, node: usize, deadline: Duration) -> Option<Jwks> {
    for _ in 0..ATTEMPTS {
        // The route needs no token. Nodes ignore this scheme, and it keeps the transport from adding one.
        let request = Request::get("/v1/stream/__ds/jwks.json").header("Authorization", "Basic Og==");
        let response = transport.call(node, request.body(Bytes::new()).ok()?, deadline).await;
        if let Some(jwks) = response
            .ok()
            .and_then(|response| serde_json::from_slice(response.body()).ok())
        {
            return Some(jwks);
        }
    }
    None
}
