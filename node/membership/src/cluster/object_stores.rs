//! What nodes say of their object stores in the handshake.
//!
//! Whether two nodes use the same store is decided by its content (`service::store_check`). Names only tell a restored
//! cluster from a clone: see `exclusion`.

use node_policy::config::{ColdBackend, Config};
use serde::{Deserialize, Serialize};

/// The object store of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoreName {
    /// None that other nodes can read.
    Private,
    /// An S3 bucket with its prefix. Absent if the configuration takes either from an environment variable.
    S3(Option<String>),
}

impl StoreName {
    pub(super) fn of(config: &Config) -> Self {
        if config.cold.backend != ColdBackend::S3 {
            return Self::Private;
        }
        let [bucket, prefix] = [&config.s3.bucket, &config.s3.prefix].map(|text| text.as_deref().unwrap_or_default());
        let name = format!("{bucket}/{}", prefix.trim_matches('/'));
        Self::S3(Some(name).filter(|name| !name.contains('$')))
    }

    /// How the store that another node names relates to this one.
    pub(super) fn compare(&self, theirs: Option<&Self>) -> DeclaredStore {
        match (self, theirs) {
            (_, None) => DeclaredStore::Unreported,
            (_, Some(Self::Private)) => DeclaredStore::None,
            (Self::S3(Some(ours)), Some(Self::S3(Some(theirs)))) if ours != theirs => DeclaredStore::OtherName,
            (_, Some(Self::S3(_))) => DeclaredStore::Bucket,
        }
    }
}

/// The object store of another node, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclaredStore {
    /// It has not connected, or its hello had no room for the name.
    Unreported,
    /// It has no S3 bucket.
    None,
    /// It has an S3 bucket, whose name is that of this node's or cannot be compared with it.
    Bucket,
    /// Its S3 bucket or prefix has another name than this node's.
    OtherName,
}

impl DeclaredStore {
    /// Whether the node is known to have an S3 bucket.
    pub fn is_bucket(self) -> bool {
        !matches!(self, Self::Unreported | Self::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3(bucket: &str, prefix: &str) -> StoreName {
        let mut config = Config::default();
        config.cold.backend = ColdBackend::S3;
        config.s3.bucket = Some(bucket.into());
        config.s3.prefix = Some(prefix.into());
        StoreName::of(&config)
    }

    #[test]
    fn names_are_compared_unless_they_come_from_variables() {
        let table = [
            (Some(s3("streams", "prod/")), DeclaredStore::Bucket),
            (Some(s3("$BUCKET", "prod")), DeclaredStore::Bucket),
            (Some(s3("streams", "test")), DeclaredStore::OtherName),
            (Some(s3("other", "prod")), DeclaredStore::OtherName),
            (Some(StoreName::of(&Config::default())), DeclaredStore::None),
            (None, DeclaredStore::Unreported),
        ];
        for (theirs, expected) in table {
            assert_eq!(s3("streams", "prod").compare(theirs.as_ref()), expected, "{theirs:?}");
        }
    }
}
