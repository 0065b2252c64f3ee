//! Parser of requests to resources of a stream: `/{bucket}/{stream}/snapshot[/{offset}]`, `…/retention/{offset}`, `…/bootstrap`, and
//! their aliases `/v1/{snapshot,retention,bootstrap}/{path}[?offset=…]`.

use http::{Method, request::Parts};
use node_dataplane::service::Expected;
use node_model::stream::{Condition, IncarnationToken, Offset, ReadPosition};

use crate::http::{
    errors::{ApiError, ErrorCode, not_allowed},
    headers::{DEFAULT_CONTENT_TYPE, content_type, if_match, incarnation},
    query::Query,
    routes::{Resource, SubResource},
};

/// A request about the snapshots of a stream.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) enum SnapshotRequest {
    /// `PUT snapshot/{offset}`, without its body.
    Publish {
        offset: Offset,
        content_type: String,
        if_match: Option<Condition>,
    },
    /// `GET snapshot`
    Newest { local: bool },
    /// `GET snapshot/{offset}`
    Fetch { offset: Offset, local: bool },
    /// `DELETE snapshot/{offset}`
    Remove { offset: Offset },
    /// `PUT retention/{offset}`
    Trim { offset: Offset },
    /// `GET bootstrap`
    Bootstrap { local: bool },
}

/// Parses a request whose offset is a query parameter.
pub(super) fn request_with_query(head: &Parts, resource: Resource) -> Result<(SnapshotRequest, Expected), ApiError> {
    let offset = Query::parse(&head.uri)?.offset;
    let resource = match (resource, offset.as_deref()) {
        (Resource::Bootstrap, _) => SubResource::Bootstrap,
        (Resource::Snapshot, None) => SubResource::Newest,
        (Resource::Snapshot, Some("")) => return Err(bad_offset()),
        (Resource::Snapshot, Some(offset)) => SubResource::At(offset),
        (Resource::Retention, None) if head.method == Method::PUT => {
            return Err(ErrorCode::MissingOffset.with_message("trimming requires the offset parameter"));
        }
        (Resource::Retention, offset) => SubResource::Retention(offset.unwrap_or_default()),
    };
    request(head, resource)
}

/// Parses a request about the snapshots of a stream, and the incarnation that it expects.
pub(super) fn request(head: &Parts, resource: SubResource<'_>) -> Result<(SnapshotRequest, Expected), ApiError> {
    let Parts {
        method, uri, headers, ..
    } = head;
    let query = Query::parse(uri)?;
    let local = query.local;
    let gets = method == Method::GET || method == Method::HEAD;
    let mut expected = Expected::of(incarnation(headers)?);
    let mut parse_offset = |text| {
        let (offset, token) = exact_offset(text)?;
        expected = expected.at(ReadPosition::At(offset), token);
        Ok::<_, ApiError>(offset)
    };
    let request = match resource {
        SubResource::Newest | SubResource::At("") if gets => SnapshotRequest::Newest { local },
        SubResource::Newest => return Err(not_allowed("GET, HEAD, OPTIONS")),
        SubResource::At(offset) if gets => SnapshotRequest::Fetch {
            offset: parse_offset(offset)?,
            local,
        },
        SubResource::At(offset) if method == Method::PUT => SnapshotRequest::Publish {
            offset: parse_offset(offset)?,
            content_type: content_type(headers)?.unwrap_or_else(|| DEFAULT_CONTENT_TYPE.to_owned()),
            if_match: if_match(headers)?,
        },
        SubResource::At(offset) if method == Method::DELETE => SnapshotRequest::Remove {
            offset: parse_offset(offset)?,
        },
        SubResource::At(_) => return Err(not_allowed("GET, HEAD, PUT, DELETE, OPTIONS")),
        SubResource::Retention(offset) if method == Method::PUT => SnapshotRequest::Trim {
            offset: parse_offset(offset)?,
        },
        SubResource::Retention(_) => return Err(not_allowed("PUT, OPTIONS")),
        SubResource::Bootstrap if gets && query.live.is_some() => {
            return Err(ErrorCode::BadLive.with_message(
                "bootstrap does not support live; start a live read at the Stream-Next-Offset of its response",
            ));
        }
        SubResource::Bootstrap if gets => SnapshotRequest::Bootstrap { local },
        SubResource::Bootstrap => return Err(not_allowed("GET, HEAD, OPTIONS")),
    };
    Ok((request, expected))
}

/// A plain or qualified offset, not `-1` or `now`.
fn exact_offset(text: &str) -> Result<(Offset, Option<IncarnationToken>), ApiError> {
    // Some clients percent-encode the tilde of a qualified offset in a path.
    match Offset::parse_qualified(&text.replace("%7E", "~").replace("%7e", "~")) {
        Ok((ReadPosition::At(offset), token)) => Ok((offset, token)),
        _ => Err(bad_offset()),
    }
}

fn bad_offset() -> ApiError {
    ErrorCode::BadOffset.with_message("offset must be a Stream-Next-Offset returned by this server")
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn parsed(method: Method, target: &str) -> Result<SnapshotRequest, u16> {
        let head = Request::builder()
            .method(method)
            .uri(target)
            .body(())
            .unwrap()
            .into_parts()
            .0;
        let segments: Vec<&str> = head.uri.path().split('/').skip(3).collect();
        let resource = SubResource::of(&segments).ok_or(404_u16)?;
        let parsed = request(&head, resource).map_err(|error| error.status.as_u16());
        parsed.map(|(request, _)| request)
    }

    #[test]
    fn each_method_and_path_is_one_request() {
        let offset = Offset(42);
        let publish = || SnapshotRequest::Publish {
            offset,
            content_type: "application/octet-stream".to_owned(),
            if_match: None,
        };
        let at = "/some-bucket/log/snapshot/00000000000000000042";
        let kept = "/some-bucket/log/retention/00000000000000000042";
        let table = [
            (
                Method::GET,
                "/some-bucket/log/snapshot",
                Ok(SnapshotRequest::Newest { local: false }),
            ),
            (
                Method::GET,
                "/some-bucket/log/snapshot/",
                Ok(SnapshotRequest::Newest { local: false }),
            ),
            (Method::PUT, "/some-bucket/log/snapshot", Err(405)),
            (Method::PUT, at, Ok(publish())),
            (Method::GET, at, Ok(SnapshotRequest::Fetch { offset, local: false })),
            (Method::DELETE, at, Ok(SnapshotRequest::Remove { offset })),
            (Method::POST, at, Err(405)),
            (Method::GET, "/some-bucket/log/snapshot/-1", Err(400)),
            (Method::PUT, "/some-bucket/log/snapshot/now", Err(400)),
            (Method::PUT, "/some-bucket/log/snapshot/42", Ok(publish())),
            (Method::PUT, "/some-bucket/log/snapshot/", Err(400)),
            (Method::GET, "/some-bucket/log/snapshot/1/2", Err(404)),
            (Method::PUT, kept, Ok(SnapshotRequest::Trim { offset })),
            (Method::GET, kept, Err(405)),
            (
                Method::GET,
                "/some-bucket/log/bootstrap?consistency=local",
                Ok(SnapshotRequest::Bootstrap { local: true }),
            ),
            (Method::GET, "/some-bucket/log/bootstrap?live=sse", Err(400)),
            (Method::PUT, "/some-bucket/log/bootstrap", Err(405)),
            (Method::GET, "/some-bucket/log/other", Err(404)),
        ];
        for (method, target, expected) in table {
            assert_eq!(parsed(method.clone(), target), expected, "{method} {target}");
        }
    }
}
