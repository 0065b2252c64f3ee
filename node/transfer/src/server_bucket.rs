//! A bucket of a server, on either side of a transfer.

use std::{cell::Cell, collections::BTreeMap};

use http::Request;
use node_policy::config::roots::BUCKET_QUERY;
use tokio::sync::OnceCell;

use crate::{
    Failure, Limits, Remote,
    client::{
        remote::{LINEARIZABLE, found, own_permissions},
        target,
    },
    transfer::is_general,
};

/// The default retention of a bucket, if it exists.
pub(super) async fn bucket_retention(remote: &Remote, bucket: &str) -> Result<Option<Limits>, Failure> {
    let url = target::with_query(
        &target::existing_bucket(remote.url(), bucket, BUCKET_QUERY)?,
        &[LINEARIZABLE],
    )?;
    let response = found(remote.call(|| Request::get(&url)).await)?;
    Ok(response.map(|response| Limits::of(response.headers())))
}

/// Whether the access token is known to permit a change of retention in the whole bucket.
async fn may_change_retention(remote: &Remote, bucket: &str) -> Result<bool, Failure> {
    let required = ["delete".to_owned(), format!("delete:{bucket}")];
    match own_permissions(remote).await {
        Err(failure) if is_general(&failure) => Err(failure),
        Ok(Some(own)) => Ok(required.iter().any(|permission| own.contains(permission))),
        _ => Ok(false),
    }
}

/// The buckets of an import, by their names at the destination.
///
/// An import gives a default retention only to a bucket that it creates. A repeated run cannot tell which buckets an
/// interrupted one has created, so each gets its default as early as possible. A new stream inherits each limit that
/// it lacks, and only the permission `delete` removes one. Without that, the streams come first, so that they arrive.
#[derive(Default)]
pub(crate) struct ImportedBuckets(BTreeMap<String, ImportedBucket>);

#[derive(Default)]
struct ImportedBucket {
    retention: Limits,
    /// Concurrent streams wait for it, because each would create the bucket without a default.
    is_new: OnceCell<bool>,
    lacks_default: Cell<bool>,
}

impl ImportedBuckets {
    pub(crate) fn insert(&mut self, name: String, retention: Limits) {
        self.0.entry(name).or_default().retention = retention;
    }

    /// Whether the bucket was absent before this run created a stream in it.
    pub(crate) fn is_new(&self, name: &str) -> bool {
        self.0
            .get(name)
            .is_some_and(|bucket| bucket.is_new.get() == Some(&true))
    }

    /// Precedes the creation of a stream in the bucket.
    pub(crate) async fn before_stream(&self, remote: &Remote, name: &str) -> Result<(), Failure> {
        let Some(bucket) = self.0.get(name) else { return Ok(()) };
        let create = || async {
            let is_new = match bucket_retention(remote, name).await {
                // The access token may still cover the stream. The last step of the transfer reports the bucket.
                Err(failure) if failure.status() == Some(403) => false,
                existing => existing?.is_none(),
            };
            if is_new && !bucket.retention.is_none() && may_change_retention(remote, name).await? {
                let url = target::existing_bucket(remote.url(), name, BUCKET_QUERY)?;
                match remote.call(|| bucket.retention.add_to_put(Request::put(&url))).await {
                    Err(failure) if is_general(&failure) => return Err(failure),
                    // Some names can be created only with a stream.
                    result => bucket.lacks_default.set(result.is_err()),
                }
            }
            Ok::<bool, Failure>(is_new)
        };
        bucket.is_new.get_or_try_init(create).await.map(drop)
    }

    /// Follows the creation of a stream in the bucket. The last step of the transfer reports a rejected change.
    pub(crate) async fn after_stream(&self, remote: &Remote, name: &str) -> Result<(), Failure> {
        let Some(bucket) = self.0.get(name).filter(|bucket| bucket.lacks_default.take()) else {
            return Ok(());
        };
        let url = target::existing_bucket(remote.url(), name, BUCKET_QUERY)?;
        match remote
            .call(|| bucket.retention.add_to_patch(Request::patch(&url)))
            .await
        {
            Err(failure) if is_general(&failure) => Err(failure),
            _ => Ok(()),
        }
    }
}
