//! Settings with a few possible values.

use serde::{Deserialize, Serialize};

/// Which replicas a node holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// Voting replicas of the groups that are placed on it.
    #[default]
    Storage,
    /// None: it serves requests from the replicas of other nodes.
    Edge,
    /// A non-voting replica of every group.
    Learner,
}

impl NodeRole {
    /// The word for it in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Storage => "storage",
            Self::Edge => "edge",
            Self::Learner => "learner",
        }
    }

    /// Whether it is [`NodeRole::Storage`].
    #[must_use]
    pub fn is_storage(&self) -> bool {
        *self == Self::Storage
    }
}

/// What a node does with a write if it isn't the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteRouting {
    /// Forwards it to the leader, and returns the response.
    Forward,
    /// Answers 307 with the leader's address.
    Redirect,
}

/// What a read returns at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Everything that was acknowledged before it began.
    Linearizable,
    /// What this node has applied.
    Local,
}

/// What publishing a snapshot does to the data before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnSnapshot {
    /// It is kept.
    Keep,
    /// It is trimmed.
    Trim,
}

/// Which caches may store a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheScope {
    /// All, such as those of proxies and content networks.
    Public,
    /// Only the client's own.
    Private,
}

/// Where old data is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColdBackend {
    /// It stays in the journal.
    None,
    /// In a folder of this node, which other nodes can't read.
    Local,
    /// In an S3 bucket.
    S3,
}

/// What empty nodes do if their S3 bucket holds a backup of their cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingBackup {
    /// They wait for an operator.
    Wait,
    /// They restore it.
    Restore,
    /// They bootstrap a new, empty cluster beside it.
    Ignore,
}

/// What happens to connections without encryption where there could be one with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainConnections {
    /// They are refused.
    Refuse,
    /// They are accepted, while clients or nodes change over.
    Accept,
}

/// What a client may request without the certificate that `tls.client_ca` asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCaExempt {
    /// Nothing: the handshake fails.
    None,
    /// `/healthz` and `/readyz/*`.
    Probes,
    /// Probes, metrics and admin requests.
    Admin,
}

/// Where requests name the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum S3Addressing {
    /// In the host name.
    Host,
    /// In the path.
    Path,
}

/// How a store encrypts objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum S3Encryption {
    /// As the bucket is configured.
    Bucket,
    /// With keys of the store (SSE-S3).
    Aes256,
    /// With a key of its key management (SSE-KMS).
    Kms,
}

/// The format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogOutput {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}
