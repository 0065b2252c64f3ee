//! What runs beside the workloads of `jepsen`, and how all clients send their requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::{HeaderMap, Request};
use node::access::{NewToken, Right};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sim::cluster::Cluster;
use toml::{Table, Value};

/// Defines [`Actor`].
macro_rules! define {
    ($($(#[$doc:meta])+ $variant:ident $key:literal $words:literal $(in $module:ident)?,)+) => {
        /// A client that checks its own responses, or a behaviour of all clients.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Actor {
            $($(#[$doc])+ #[serde(rename = $key)] $variant,)+
        }

        impl Actor {
            /// All actors.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Its description in a report.
            #[must_use]
            pub fn words(self) -> &'static str {
                match self { $(Self::$variant => $words,)+ }
            }
        }
    };
}

/// Passes the list to a macro: the key of each actor in a file, its words in a report, and its module if it has one.
macro_rules! list {
    ($receiver:ident) => {
        $receiver! {
            /// Checks what must survive restores and forced recoveries.
            Ledger "ledger" "ledger" in ledger,
            /// Searches all storage after each erasure.
            Eraser "eraser" "eraser" in erasure,
            /// Copies, mirrors, exports, imports and undeletes streams.
            Copier "copier" "copier" in transfers,
            /// Salvages corrupted copies of nodes, and verifies damaged copies of the backup.
            Inspector "inspector" "inspector" in inspector,
            /// Check paging, commit times, resumption and `/v1/follow`.
            ExtendedReaders "extended_readers" "extended readers" in extended_reads,
            /// Writers, workers and a webhook receiver.
            Subscribers "subscribers" "subscribers" in subscribers,
            /// The subscribers run only their workload for attempt numbers.
            JobAttempts "job_attempts" "counting attempts of jobs",
            /// Clients and the operator act right after acknowledgements and changes in the cluster, and at lagging nodes.
            Aiming "aims" "aiming at races",
            /// Requests are sent in equivalent forms: compressed, chunked, over HTTP/2, and with headers that change nothing.
            RequestForms "varies_requests" "varying the form of requests",
            /// The writes of all clients share requests to `/v1/append`.
            Batches "batches_writes" "batching writes",
            /// The cost of each kind of request is measured before the clients start.
            Costs "measures_costs" "measuring costs first" in costs,
        }
    };
}
pub(crate) use list;

list!(define);

/// A request of an actor or a test. `line` is the method and the target.
///
/// # Panics
/// When it is malformed.
pub fn request(line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Request<Bytes> {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let mut request = Request::builder().method(method).uri(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.into()).expect("a valid request")
}

/// The body of a request, which is empty for null.
pub(crate) fn json_body(body: &serde_json::Value) -> String {
    if body.is_null() {
        String::new()
    } else {
        body.to_string()
    }
}

/// The value of a header, if it is text.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The entry of a token in the access rules.
pub(crate) fn token_rule(name: &str, token: &str, rights: &[Right], on: &[String], expires_ms: Option<u64>) -> String {
    NewToken {
        name,
        token,
        rights,
        on,
        expires_ms,
    }
    .to_toml()
}

/// The nodes that run, each with its position.
pub(crate) fn running(cluster: &Cluster) -> impl Iterator<Item = (usize, node::Node)> {
    (0..cluster.shape().nodes as usize).filter_map(|at| Some((at, cluster.node(at)?)))
}

/// Writes each actor as `key = true`.
pub(crate) fn serialize<S: Serializer>(actors: &BTreeSet<Actor>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(actors.iter().map(|actor| (actor, true)))
}

/// Reads the keys that are true. Any other key than an actor's is an error.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<Actor>, D::Error> {
    let mut actors = BTreeSet::new();
    for (key, value) in Table::deserialize(deserializer)? {
        let actor = Actor::deserialize(Value::from(key.as_str()));
        let actor = actor.map_err(|_| D::Error::custom(format!("unknown key `{key}`")))?;
        actors.extend(bool::deserialize(value).map_err(D::Error::custom)?.then_some(actor));
    }
    Ok(actors)
}
