//! A bucket of a server, on either side of a transfer.

use http::Request;
use node::config::roots::BUCKET_QUERY;

use crate::{
    Failure, Limits, Remote,
    client::{
        remote::{LINEARIZABLE, found},
        target,
    },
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
