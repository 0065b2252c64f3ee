//! Agreement on the object store: a leader writes objects only if every member can read them. Pure.
//!
//! Nodes report their store in the handshake, so an S3 bucket can be added to a cluster by a rolling restart.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::config::{ColdBackend, Config};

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

    /// Whether this node may write objects that a member must read. `theirs` is `None` if the member has never reported its store, as
    /// earlier versions do not: it is trusted only if the cluster has objects already.
    pub(super) fn is_readable_by(&self, theirs: Option<&Self>, has_objects: bool) -> bool {
        match (self, theirs) {
            (_, None) => has_objects,
            (Self::S3(Some(ours)), Some(Self::S3(Some(theirs)))) => ours == theirs,
            (Self::S3(_), Some(Self::S3(_))) => true,
            (Self::Private, Some(_)) | (_, Some(Self::Private)) => false,
        }
    }
}

impl fmt::Display for StoreName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str("no S3 bucket"),
            Self::S3(Some(name)) => write!(f, "s3://{name}"),
            Self::S3(None) => f.write_str("an S3 bucket"),
        }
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
    fn objects_are_written_only_for_members_with_the_same_store() {
        let ours = s3("streams", "prod");
        let table = [
            // The store of the member, whether the cluster has objects, and the result.
            (Some(s3("streams", "prod/")), false, true),
            (Some(s3("$BUCKET", "prod")), false, true),
            (Some(s3("streams", "test")), true, false),
            (Some(s3("other", "prod")), true, false),
            (Some(StoreName::of(&Config::default())), true, false),
            (None, false, false),
            (None, true, true),
        ];
        for (theirs, has_objects, expected) in table {
            assert_eq!(
                ours.is_readable_by(theirs.as_ref(), has_objects),
                expected,
                "{theirs:?}"
            );
        }
    }
}
