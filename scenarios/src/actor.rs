//! What runs beside the workloads of `jepsen`, and how all clients send their requests.
//!
//! A module that simulates a feature implements [`sim::actor::Actor`], and describes itself in a `Feature`. Only the
//! lists in this file name it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use node::config::Config;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use toml::{Table, Value};

use crate::execution::{Context, STOPS_WITHIN};

/// When an actor begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begins {
    /// In the idle cluster. Nothing else runs until it has finished.
    Alone,
    /// Before the others, because its preparation takes time.
    First,
    WithClients,
}

/// All that the simulator knows of an actor.
pub(crate) struct Feature {
    /// The name of its task.
    pub(crate) name: &'static str,
    pub(crate) actor: fn(Context) -> Box<dyn sim::actor::Actor>,
    pub(crate) begins: Begins,
    /// How long it may continue after the stop signal, while progress is due.
    pub(crate) finishes_within: Duration,
    /// The entries that it needs in the access rules, if there are any rules.
    pub(crate) tokens: fn() -> String,
    /// How many waiters it uses on one node.
    pub(crate) waiters: u64,
    /// How many connections it uses on one node.
    pub(crate) connections: u64,
    /// Whether it creates forks.
    pub(crate) forks: bool,
    /// The [rare events](crate::rare_events) that it counts.
    pub(crate) rare_events: &'static [&'static str],
}

impl Feature {
    /// An actor that needs nothing special.
    pub(crate) const fn new(name: &'static str, actor: fn(Context) -> Box<dyn sim::actor::Actor>) -> Self {
        Self {
            name,
            actor,
            begins: Begins::WithClients,
            finishes_within: STOPS_WITHIN,
            tokens: String::new,
            waiters: 0,
            connections: 0,
            forks: false,
            rare_events: &[],
        }
    }
}

/// Defines [`Actor`] with the key of each in a file, its words in a report, and its module if it has one.
macro_rules! actors {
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

            fn feature(self) -> Option<&'static Feature> {
                match self { $(Self::$variant => None $(.or(Some(&crate::$module::FEATURE)))?,)+ }
            }
        }
    };
}

actors! {
    /// Checks what must survive restores and forced recoveries.
    Ledger "ledger" "ledger" in ledger,
    /// Searches all storage after each erasure.
    Eraser "eraser" "eraser" in erasure,
    /// Copies, mirrors, exports, imports and undeletes streams.
    Copier "copier" "copier" in transfers,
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

/// Whether an actor runs in a cluster with these settings.
type IsImplied = fn(&Config) -> bool;

/// The actors that have no key, because the settings imply them.
static IMPLIED: [(&Feature, IsImplied); 3] = [
    (&crate::audit::FEATURE, |_| true),
    (&crate::revocations::FEATURE, crate::revocations::are_configured),
    (&crate::tenants::FEATURE, crate::tenants::are_configured),
];

/// The features of a scenario, in the order in which they start.
pub(crate) fn features(actors: &BTreeSet<Actor>, config: &Config) -> Vec<&'static Feature> {
    let implied = IMPLIED.iter().filter(|(_, is_implied)| is_implied(config));
    let listed = actors.iter().filter_map(|actor| actor.feature());
    implied.map(|(feature, _)| *feature).chain(listed).collect()
}

/// The features of any scenario, in the same order.
pub(crate) fn all_features() -> impl Iterator<Item = &'static Feature> {
    let listed = Actor::ALL.iter().filter_map(|actor| actor.feature());
    IMPLIED.iter().map(|(feature, _)| *feature).chain(listed)
}

/// A request of an actor. `line` is the method and the target.
pub(crate) fn request(line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Request<Bytes> {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let mut request = Request::builder().method(method).uri(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.into()).expect("a valid request")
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
