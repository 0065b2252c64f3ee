//! Listings: `GET /{bucket}/streams` in the format of Ursula, and `GET /cluster/buckets`.

use http::{StatusCode, request::Parts};
use serde_json::json;

use super::{context::Context, plus_signs};
use crate::{
    http::{
        authorization::RequestContext,
        refusal,
        response::{self, HttpResult},
    },
    service::listing::Listing,
};

pub(super) async fn list(
    cx: &Context,
    head: &Parts,
    context: &RequestContext,
    bucket: &str,
    listing: Listing,
) -> HttpResult {
    let selects = |name: &str, value| {
        plus_signs::has_stream(
            cx,
            context,
            bucket,
            plus_signs::first(value, listing.local),
            name == "after",
        )
    };
    plus_signs::check(&head.uri, &["prefix", "after"], selects).await?;
    let prefix = listing.prefix.clone();
    let listed = cx.node.buckets.list(bucket, listing, cx.deadline()).await;
    let Some(page) = listed.map_err(refusal::read_failed)? else {
        return Err(refusal::bucket_not_found());
    };
    let next = page.streams.last_key_value().map(|(name, _)| name.clone());
    let streams: Vec<_> = page
        .streams
        .iter()
        .map(|(name, row)| {
            let mut stream = json!({
                "stream_id": name,
                "status": if row.closed.is_some() { "closed" } else { "open" },
                "content_type": row.content_type,
                "earliest_offset": row.earliest.0,
                "tail_offset": row.tail.0,
                "created_at_ms": row.created_ms,
                "last_write_at_ms": row.written_ms,
            });
            if let Some(reason) = row.close_reason() {
                stream["close_reason"] = reason.as_str().into();
            }
            stream
        })
        .collect();
    let body = json!({
        "bucket_id": bucket,
        "prefix": prefix,
        "stream_count": streams.len(),
        "streams": streams,
        "next_cursor": next,
        "has_more": page.has_more,
    });
    Ok(response::json(StatusCode::OK, &body))
}

pub(super) async fn list_buckets(cx: &Context, head: &Parts, listing: Listing) -> HttpResult {
    let selects = |_: &str, value| {
        let first = Listing {
            only: listing.only.clone(),
            ..plus_signs::first(value, listing.local)
        };
        async move {
            let listed = cx.node.buckets.list_buckets(first, cx.deadline()).await;
            Ok(!listed.map_err(refusal::read_failed)?.0.is_empty())
        }
    };
    plus_signs::check(&head.uri, &["prefix", "after"], selects).await?;
    let listed = cx.node.buckets.list_buckets(listing, cx.deadline()).await;
    let (buckets, has_more) = listed.map_err(refusal::read_failed)?;
    let next = buckets.last().map(|(name, _)| name.clone());
    let buckets: Vec<_> = buckets
        .into_iter()
        .map(|(name, streams)| json!({ "bucket_id": name, "streams": streams }))
        .collect();
    let body = json!({ "buckets": buckets, "next_cursor": next, "has_more": has_more });
    Ok(response::json(StatusCode::OK, &body))
}
