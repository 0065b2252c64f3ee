//! An S3 server that stores objects in memory and checks neither checksums nor signatures, so that the measured cost is that of
//! the node.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;

use crate::http_server::{response, serve_with};

/// Keys per page, as in S3.
const PAGE: usize = 1000;

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// Starts the server, which has every bucket, and returns its address.
pub(crate) async fn serve() -> String {
    let objects = Objects::default();
    serve_with(move |request| answer(objects.clone(), request)).await
}

async fn answer(objects: Objects, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await else {
        return refusal(400, "IncompleteBody");
    };
    let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
    let key = path[1..].split_once('/').map_or("", |(_, key)| key);
    let mut objects = objects.lock().unwrap_or_else(PoisonError::into_inner);
    match head.method {
        Method::PUT if objects.contains_key(key) => refusal(412, "PreconditionFailed"),
        Method::PUT => {
            objects.insert(key.to_owned(), body.to_bytes());
            response(200, Bytes::new())
        }
        Method::GET if key.is_empty() => response(200, page(&objects, head.uri.query().unwrap_or_default()).into()),
        Method::GET => objects
            .get(key)
            .map_or_else(|| refusal(404, "NoSuchKey"), |object| part(object, &head.headers)),
        Method::DELETE => {
            objects.remove(key);
            response(204, Bytes::new())
        }
        _ => refusal(405, "MethodNotAllowed"),
    }
}

fn refusal(status: u16, code: &str) -> Response<Full<Bytes>> {
    response(status, format!("<Error><Code>{code}</Code></Error>").into())
}

/// Returns an object, or the bytes in `range`.
fn part(object: &Bytes, headers: &HeaderMap) -> Response<Full<Bytes>> {
    let range = headers.get("range").and_then(|range| range.to_str().ok());
    let ends = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
    let Some((first, last)) = ends.and_then(|(first, last)| Some((first.parse().ok()?, last.parse::<usize>().ok()?)))
    else {
        return response(200, object.clone());
    };
    if first >= object.len() {
        return refusal(416, "InvalidRange");
    }
    let end = object.len().min(last + 1);
    let mut answer = response(206, object.slice(first..end));
    let range = format!("bytes {first}-{}/{}", end - 1, object.len());
    answer
        .headers_mut()
        .insert("content-range", range.parse().expect("a value"));
    answer
}

/// A page of a listing. Its token is the last key of the previous page.
fn page(objects: &BTreeMap<String, Bytes>, query: &str) -> String {
    let parameter = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(key, _)| *key == name)?;
        Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
    };
    let prefix = parameter("prefix").unwrap_or_default();
    let after = parameter("continuation-token").or_else(|| parameter("start-after"));
    let most = parameter("max-keys")
        .and_then(|most| most.parse().ok())
        .unwrap_or(PAGE)
        .min(PAGE);
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let mut keys = objects
        .range::<String, _>((from, Bound::Unbounded))
        .map(|(key, _)| key)
        .filter(|key| key.starts_with(&prefix));
    let shown: Vec<_> = keys.by_ref().take(most).collect();
    let more = keys.next().is_some();
    let next = shown.last().filter(|_| more).map_or_else(String::new, |last| {
        format!("<NextContinuationToken>{last}</NextContinuationToken>")
    });
    let contents: String = shown
        .iter()
        .map(|key| format!("<Contents><Key>{key}</Key></Contents>"))
        .collect();
    format!("<ListBucketResult>{next}<IsTruncated>{more}</IsTruncated>{contents}</ListBucketResult>")
}
