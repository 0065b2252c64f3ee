//! `webhook-signature-validity`: nodes race to create the cluster's signing key, and all must use and publish the one that won.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::join_all;
use http::HeaderMap;
use jepsen::transport::Transport;
use jepsen::verdict::{CheckResult, Verdict};
use jepsen::workload::RunState;
use node::webhook::{Jwks, Rotation};
use sim::cluster::{Cluster, access};

use crate::actor::{header, request};
use crate::finding::{holds_unless, result};
use crate::lock;
use crate::transport::DEADLINE;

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
        let header = header(headers, "Webhook-Signature").unwrap_or_default();
        let key = (self.rollbacks, field(header, "kid=").to_owned());
        lock(&self.latest).insert(key, (header.to_owned(), body.clone()));
    }

    /// Verifies a webhook of each key with the JWKS of each node.
    pub(super) async fn check(&self, transport: &dyn Transport, state: &RunState) -> CheckResult {
        let verified = self.verify_on_all_nodes(transport, state).await;
        result(PROPERTY, verified.err().unwrap_or(Verdict::Holds))
    }

    async fn verify_on_all_nodes(&self, transport: &dyn Transport, state: &RunState) -> Result<(), Verdict> {
        let mut latest = lock(&self.latest).clone();
        latest.retain(|(rollbacks, _), _| *rollbacks == self.rollbacks);
        if latest.is_empty() {
            return Ok(());
        }
        for node in state.present_nodes() {
            let id = node + 1;
            let jwks = fetch_jwks(transport, node).await;
            let jwks = jwks.ok_or_else(|| Verdict::unknown(format!("n{id} does not serve the JWKS")))?;
            for (header, body) in latest.values() {
                // The clocks of nodes may be wrong, so the age of a signature is not checked.
                let signed_ms = field(header, "t=").parse::<u64>().unwrap_or(0).saturating_mul(1000);
                if let Err(error) = jwks.verify(header, body, signed_ms) {
                    let because = format!("the JWKS of n{id} rejects the signature {header:?}: {error}");
                    return Err(Verdict::violated(PROPERTY, because, []));
                }
            }
        }
        Ok(())
    }
}

/// Rotates the key on all nodes at once. They must agree on one new key, and publish it.
pub(super) async fn check_rotation(transport: &dyn Transport, state: &RunState) -> CheckResult {
    let bearer = format!("Bearer {}", access::OPERATOR);
    let rotate = async |node| {
        let request = request("POST /cluster/rotate-webhook-key", &[("Authorization", &bearer)], "");
        let response = transport.call(node, request, DEADLINE).await.ok()?;
        let Rotation { kid, .. } = serde_json::from_slice(response.body()).ok()?;
        let jwks = fetch_jwks(transport, node).await?;
        Some((jwks.keys.iter().any(|key| key.kid == kid), kid))
    };
    let rotations = BTreeSet::from_iter(
        join_all(state.present_nodes().into_iter().map(rotate))
            .await
            .into_iter()
            .flatten(),
    );
    let is_wrong = rotations.len() > 1 || rotations.iter().any(|(is_published, _)| !is_published);
    let because = format!("these are the new keys, and whether their nodes publish them: {rotations:?}");
    holds_unless("webhook-key-rotation", is_wrong.then_some(because))
}

async fn fetch_jwks(transport: &dyn Transport, node: usize) -> Option<Jwks> {
    for _ in 0..ATTEMPTS {
        // The route needs no token. Nodes ignore this scheme, and it keeps the transport from adding one.
        let request = request("GET /v1/stream/__ds/jwks.json", &[("Authorization", "Basic Og==")], "");
        if let Ok(response) = transport.call(node, request, DEADLINE).await
            && let Ok(jwks) = serde_json::from_slice(response.body())
        {
            return Some(jwks);
        }
    }
    None
}
