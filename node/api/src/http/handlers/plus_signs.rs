//! A `+` in a query that may stand for itself or for a space ([`query::ambiguous`]).
//!
//! It stands for itself. If that selects nothing, and a space would select something, the request is rejected instead of being
//! answered with nothing. It is never answered for the other spelling: a client may delete what it lists.

use http::Uri;
use node_dataplane::service::listing::Listing;
use node_policy::access::Target;

use super::context::Context;
use crate::http::{
    authorization::RequestContext,
    errors::{ApiError, ErrorCode},
    query, refusal,
};

/// Checks the parameters with these names. `selects` tells whether a value selects anything that the client may see.
pub(super) async fn check<F: Future<Output = Result<bool, ApiError>>>(
    uri: &Uri,
    names: &[&str],
    selects: impl Fn(&str, String) -> F,
) -> Result<(), ApiError> {
    for (name, value) in query::ambiguous(uri, names) {
        if selects(name, value.replace('+', " ")).await? && !selects(name, value).await? {
            return Err(ErrorCode::BadQuery.with_message(format!(
                "{name} has a +, which selects nothing, whereas a space would; write a space as %20, and a + as %2B"
            )));
        }
    }
    Ok(())
}

/// The listing of the first name with a prefix.
pub(super) fn first(prefix: String, local: bool) -> Listing {
    Listing {
        prefix,
        after: None,
        limit: 1,
        local,
        only: None,
    }
}

/// Whether a bucket has a stream with this prefix, or with `is_whole` of this name, that the client may read.
pub(super) async fn has_stream(
    cx: &Context,
    context: &RequestContext,
    bucket: &str,
    listing: Listing,
    is_whole: bool,
) -> Result<bool, ApiError> {
    let text = listing.prefix.clone();
    let target = match is_whole {
        true => Target::Stream { bucket, name: &text },
        false => Target::Streams { bucket, prefix: &text },
    };
    if !context.may_read(target) {
        return Ok(false);
    }
    let page = cx.node.buckets.list(bucket, listing, cx.deadline()).await;
    let page = page.map_err(refusal::read_failed)?.unwrap_or_default();
    Ok(page.streams.keys().any(|name| !is_whole || *name == text))
}
