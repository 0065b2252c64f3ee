//! What nodes say of their object stores in the handshake.
//!
//! Whether two nodes use the same store is decided by its content (`service::store_check`). Names are compared only with earlier
//! versions, which do not take part in that.

use std::collections::BTreeSet;

use node_model::ids::{MemberId, NodeId};
use node_policy::config::{ColdBackend, Config};
use serde::{Deserialize, Serialize};

use super::ClusterMembership;
use crate::identity::Mark;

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
            (Self::S3(Some(ours)), Some(Self::S3(Some(theirs)))) if ours == theirs => DeclaredStore::SameName,
            (Self::S3(Some(_)), Some(Self::S3(Some(_)))) => DeclaredStore::OtherName,
            (_, Some(Self::S3(_))) => DeclaredStore::Bucket,
        }
    }
}

/// The object store of another node, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclaredStore {
    /// It has not connected, or its version does not report one.
    Unreported,
    /// It has no S3 bucket.
    None,
    /// It has an S3 bucket, whose name cannot be compared with this node's.
    Bucket,
    /// Its S3 bucket and prefix have the names of this node's.
    SameName,
    /// They have other names.
    OtherName,
}

impl DeclaredStore {
    /// Whether the node is known to have an S3 bucket.
    pub fn is_bucket(self) -> bool {
        !matches!(self, Self::Unreported | Self::None)
    }
}

impl ClusterMembership {
    /// The mark of this start.
    pub fn mark(&self) -> Mark {
        Mark {
            data: self.identity().data,
            start: self.start().token,
        }
    }

    /// Tells peers that the mark of this start is in its object store.
    pub fn set_marked(&self) {
        self.observed().is_marked = true;
    }

    /// The other members that may hold replicas, and so need the object store, with what they have declared.
    pub fn store_users(&self) -> Vec<(MemberId, DeclaredStore)> {
        let (record, me) = (self.bootstrap_record(), self.member_id());
        let observed = self.observed();
        let ours = observed.store.as_ref().unwrap_or(&StoreName::Private);
        let members = record.into_iter().flat_map(|record| record.members.into_keys());
        let others = members.filter(|member| *member != me && !observed.admission.is_edge(*member));
        others
            .map(|member| (member, ours.compare(observed.stores.get(&member))))
            .collect()
    }

    /// A running member that has no object store, and would exit at the first entry that refers to an object. One whose version does
    /// not report its store is trusted if the cluster has objects already.
    pub fn member_without_store(&self, reachable: &BTreeSet<MemberId>, has_objects: bool) -> Option<NodeId> {
        let lacks = |(member, store): &(MemberId, DeclaredStore)| {
            reachable.contains(member) && (*store == DeclaredStore::None || !store.is_bucket() && !has_objects)
        };
        self.store_users()
            .into_iter()
            .find(lacks)
            .map(|(member, _)| member.node())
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
            (Some(s3("streams", "prod/")), DeclaredStore::SameName),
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
