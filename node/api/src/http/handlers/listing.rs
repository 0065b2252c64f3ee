//! Listings: `GET /{bucket}/streams` in the format of Ursula, and `GET /cluster/buckets`.

use http::{StatusCode, request::Parts};
use node_dataplane::service::listing::Listing;
use node_model::stream::{CloseReason, REGISTRY_GROUP, StreamName, copy::Version};
use serde::Serialize;
use serde_json::json;

use super::{context::Context, plus_signs};
use crate::http::{
    authorization::RequestContext,
    query, refusal,
    response::{self, HttpResult},
};

#[derive(Serialize)]
struct StreamList<'a> {
    bucket_id: &'a str,
    prefix: &'a str,
    stream_count: usize,
    streams: &'a [ListedStream<'a>],
    next_cursor: Option<&'a str>,
    has_more: bool,
}

#[derive(Serialize)]
struct ListedStream<'a> {
    stream_id: &'a str,
    status: &'static str,
    content_type: &'a str,
    earliest_offset: u64,
    tail_offset: u64,
    created_at_ms: u64,
    last_write_at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    close_reason: Option<CloseReason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
}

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
    let [versions] = query::parameters(&head.uri, ["versions"])?;
    let has_versions = query::flag("versions", versions.as_deref())?;
    let prefix = listing.prefix.clone();
    let listed = cx.node.buckets.list(bucket, listing, cx.deadline()).await;
    let Some(page) = listed.map_err(refusal::read_failed)? else {
        return Err(refusal::bucket_not_found());
    };
    let restores = cx.node.views.of(REGISTRY_GROUP).restores();
    let streams = page.streams.iter().map(|(name, row)| ListedStream {
        stream_id: name,
        status: if row.closed.is_some() { "closed" } else { "open" },
        content_type: &row.content_type,
        earliest_offset: row.earliest.0,
        tail_offset: row.tail.0,
        created_at_ms: row.first_created_ms(),
        last_write_at_ms: row.written_ms,
        close_reason: row.close_reason(),
        version: has_versions.then(|| Version::of(&StreamName::from_parts(bucket, name), row, restores)),
    });
    let streams: Vec<_> = streams.collect();
    let list = StreamList {
        bucket_id: bucket,
        prefix: &prefix,
        stream_count: streams.len(),
        streams: &streams,
        next_cursor: streams.last().map(|stream| stream.stream_id),
        has_more: page.has_more,
    };
    // Listings with versions are most of the downtime of a move, and no person reads them.
    let body = if has_versions {
        serde_json::to_vec(&list)
    } else {
        serde_json::to_vec_pretty(&list)
    };
    let mut body = body.expect("plain data in memory always serialises");
    body.push(b'\n');
    Ok(response::full(StatusCode::OK, "application/json", body.into()))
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
