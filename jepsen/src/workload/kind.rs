//! Kinds of clients.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Workload;

/// Defines [`WorkloadKind`] with the name and the description of each kind, and a function that makes a [`Workload`] of it.
macro_rules! workloads {
    ($($kind:ident $function:ident $name:literal: $description:literal,)*) => {
        /// What a client does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(into = "&str", try_from = "String")]
        pub enum WorkloadKind {
            $(
                #[doc = concat!("Clients that ", $description, ".")]
                $kind,
            )*
        }

        impl WorkloadKind {
            /// All kinds.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$kind),*];

            fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// What the clients do.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => $description,)*
                }
            }
        }

        $(
            #[doc = concat!("This many clients that ", $description, ".")]
            #[must_use]
            pub fn $function(clients: u32) -> Workload {
                usual(WorkloadKind::$kind, clients)
            }
        )*
    };
}

/// No kind of client has this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown client kind `{name}`")]
pub struct UnknownKind {
    /// The name.
    pub name: String,
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for WorkloadKind {
    type Err = UnknownKind;

    fn from_str(name: &str) -> Result<Self, UnknownKind> {
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| UnknownKind { name: name.into() })
    }
}

impl TryFrom<String> for WorkloadKind {
    type Error = UnknownKind;

    fn try_from(name: String) -> Result<Self, UnknownKind> {
        name.parse()
    }
}

impl From<WorkloadKind> for &'static str {
    fn from(kind: WorkloadKind) -> Self {
        kind.name()
    }
}

fn usual(kind: WorkloadKind, clients: u32) -> Workload {
    let mut workload = Workload::new(kind, clients);
    if kind == WorkloadKind::Retention {
        // A long record would fill a whole stream.
        workload.long_one_in = 0;
    }
    workload
}

workloads! {
    Appenders appenders "appenders": "append to shared streams",
    Producers producers "producers": "append as idempotent producers, and retry unacknowledged appends",
    FencedProducers fenced_producers "fenced-producers": "share a producer id, and fence each other",
    Readers readers "readers": "read to the tail, from the start or from their last offset",
    LocalReaders local_readers "local-readers": "read with `consistency=local`",
    Heads heads "head-readers": "get the tail offset with HEAD",
    Closers closers "closers": "race to append to a stream and to close it",
    Conditional conditional "conditional-appenders": "append with `If-Match`",
    Sequenced sequenced "sequenced-appenders": "append with an increasing `Stream-Seq`",
    Recreators recreators "recreators": "repeatedly create, use and delete the same streams",
    Tailers tailers "tailers": "follow the tail with long-polls and server-sent events",
    ExpiringStreams expiring_streams "expiry-clients": "use streams with a TTL or an expiry time",
    BucketChurn bucket_churn "bucket-clients": "create, fill, list and delete buckets",
    Snapshotters snapshotters "snapshotters": "publish snapshots, and bootstrap from them",
    RecreatingSnapshotters recreating_snapshotters "recreating-snapshotters":
        "publish snapshots of streams that are deleted and recreated",
    Retention retention "retention-clients": "use streams with a retention policy",
    Forkers forkers "forkers": "fork streams and their forks",
    PipelinedProducers pipelined_producers "pipelined-producers":
        "append as idempotent producers, with several appends in flight",
    ModelClients model_clients "model-clients":
        "send random requests to private streams, for the single-client model",
    DeadlineClients deadline_clients "deadline-clients":
        "send requests just before and just after a private stream or its data expires",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed() {
        for kind in WorkloadKind::ALL {
            assert_eq!(kind.to_string().parse(), Ok(kind));
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.name());
        }
        assert!("bakers".parse::<WorkloadKind>().is_err());
    }
}
