//! Requests to the subscriptions of a server, which may be another implementation of the protocol.

use bytes::Bytes;
use http::{Method, Request, Uri};
use node_model::stream::{StreamName, subscription::Pattern};
use serde::Deserialize;
use serde_json::Value;

use super::Position;
use crate::{
    Failure, Remote, Selection,
    client::{remote::found, response, retry::Attempts, target},
};

/// Whether the server has no such feature: it is another implementation.
pub(super) fn is_unsupported(failure: &Failure) -> bool {
    matches!(failure.status(), Some(400 | 404 | 405 | 501))
}

pub(super) fn is_denied(failure: &Failure) -> bool {
    matches!(failure.status(), Some(401 | 403))
}

/// Treats what the access token may not see as absent.
pub(super) fn or_denied<T: Default>(result: Result<T, Failure>) -> Result<T, Failure> {
    match result {
        Err(failure) if is_denied(&failure) => Ok(T::default()),
        result => result,
    }
}

/// [`Remote::send`] with a JSON body, unless that is null.
async fn request(remote: &Remote, method: Method, url: &Uri, body: &Value) -> Result<Bytes, Failure> {
    let body = Bytes::from(if body.is_null() {
        String::new()
    } else {
        body.to_string()
    });
    let request = || {
        Request::builder()
            .method(&method)
            .uri(url)
            .header("content-type", "application/json")
    };
    Ok(remote.send(request, body).await?.into_body())
}

/// The ids of up to `limit` subscriptions; none if the server does not support them.
pub(super) async fn list(remote: &Remote, limit: usize) -> Result<Vec<String>, Failure> {
    #[derive(Default, Deserialize)]
    struct Page {
        subscriptions: Vec<Entry>,
        #[serde(default)]
        unavailable_groups: Vec<u32>,
        has_more: bool,
    }
    #[derive(Deserialize)]
    struct Entry {
        id: String,
    }
    let base = target::stream(remote.url(), "/cluster/subscriptions")?;
    let (mut ids, mut attempts) = (Vec::<String>::new(), Attempts::default());
    loop {
        let url = after(&base, ids.last().map(String::as_str))?;
        let page: Page = match request(remote, Method::GET, &url, &Value::Null).await {
            Err(failure) if ids.is_empty() && is_unsupported(&failure) => Page::default(),
            // Another implementation may serve anything at that path.
            Ok(body) if ids.is_empty() => serde_json::from_slice(&body).unwrap_or_default(),
            body => response::parse(&body?)?,
        };
        if let Some(group) = page.unavailable_groups.first() {
            let message = format!("cannot list the subscriptions: Raft group {group} has no leader");
            remote.pause(&mut attempts, Failure::no_response(true, message)).await?;
            continue;
        }
        let is_last = !page.has_more || page.subscriptions.last().map(|entry| &entry.id) <= ids.last();
        ids.extend(page.subscriptions.into_iter().map(|entry| entry.id));
        if is_last || ids.len() >= limit {
            ids.truncate(limit);
            return Ok(ids);
        }
    }
}

fn after(url: &Uri, cursor: Option<&str>) -> Result<Uri, Failure> {
    target::with_query(url, cursor.map(|cursor| ("after", cursor)).as_slice())
}

/// One subscription of a server.
#[derive(Clone, Copy)]
pub(super) struct Api<'a> {
    pub(super) remote: &'a Remote,
    pub(super) id: &'a str,
}

/// A subscription with its positions.
pub(super) struct Described {
    /// The other fields of its last page.
    pub(super) fields: Value,
    pub(super) positions: Vec<Position>,
}

/// What can be learned about a subscription without listing its streams.
pub(super) struct Outline {
    pattern: Option<Pattern>,
    pub(super) wake_stream: Option<StreamName>,
    pub(super) created_at: Option<String>,
}

impl Outline {
    pub(super) fn matches(&self, stream: &StreamName) -> bool {
        self.wake_stream.as_ref() != Some(stream)
            && self.pattern.as_ref().is_some_and(|pattern| pattern.matches(stream))
    }
}

impl Api<'_> {
    pub(super) async fn send(self, method: Method, suffix: &str, body: &Value) -> Result<Bytes, Failure> {
        let url = target::existing_subscription(self.remote.url(), self.id, suffix)?;
        request(self.remote, method, &url, body).await
    }

    async fn get(self, suffix: &str, cursor: Option<&str>) -> Result<Value, Failure> {
        let url = after(
            &target::existing_subscription(self.remote.url(), self.id, suffix)?,
            cursor,
        )?;
        response::parse(&request(self.remote, Method::GET, &url, &Value::Null).await?)
    }

    /// `None` if it does not exist.
    pub(super) async fn outline(self) -> Result<Option<Outline>, Failure> {
        let status = match self.get("/status", None).await {
            Err(failure) if is_unsupported(&failure) => return Ok(None),
            status => status?,
        };
        let text = |field: &str| status[field].as_str();
        Ok(Some(Outline {
            pattern: text("pattern")
                .and_then(|pattern| Pattern::parse(pattern).ok())
                .map(Pattern::with_default_bucket),
            wake_stream: text("wake_stream").and_then(|path| StreamName::flat(path).ok()),
            created_at: text("created_at").map(str::to_owned),
        }))
    }

    /// The subscription without positions, in one request; `None` if it does not exist.
    pub(super) async fn settings(self) -> Result<Option<Described>, Failure> {
        Ok(found(self.get("", None).await)?.map(|fields| Described {
            fields,
            positions: Vec::new(),
        }))
    }

    /// The subscription with the positions of the selected streams; `None` if it does not exist.
    pub(super) async fn describe(self, selection: &Selection) -> Result<Option<Described>, Failure> {
        let bounds = bounds(selection);
        let mut cursor = bounds.as_ref().and_then(|(first, _)| cursor_before(first));
        let mut positions = Vec::new();
        loop {
            let page = match self.get("/positions", cursor.as_deref()).await {
                Err(failure) if is_unsupported(&failure) => found(self.get("", cursor.as_deref()).await)?,
                page => Some(page?),
            };
            let Some(fields) = page else { return Ok(None) };
            let page = Vec::<Position>::deserialize(&fields["streams"]);
            let mut is_past = false;
            for position in page.map_err(|_| Failure::invalid_response("the subscription lacks its streams"))? {
                match position.stream() {
                    Some(name) if !selection.contains(&name) => {
                        is_past = bounds.as_ref().is_some_and(|(_, last)| name > *last)
                    }
                    _ => positions.push(position),
                }
            }
            if is_past || fields["has_more"] != true {
                return Ok(Some(Described { fields, positions }));
            }
            let next = fields["next_cursor"].as_str().map(str::to_owned);
            if next.is_none() || next == cursor {
                return Err(Failure::invalid_response("the subscription's cursor does not advance"));
            }
            cursor = next;
        }
    }
}

/// No selected name precedes the first of these, or follows an unselected name after the second.
fn bounds(selection: &Selection) -> Option<(StreamName, StreamName)> {
    match selection {
        Selection::All => None,
        Selection::Prefix { bucket, prefix } => {
            let start = StreamName::from_parts(bucket, prefix);
            Some((start.clone(), start))
        }
        Selection::Names(names) => names.keys().next().cloned().zip(names.keys().next_back().cloned()),
    }
}

/// A valid path shortly before a name, so that a small selection need not page through a large subscription.
fn cursor_before(name: &StreamName) -> Option<String> {
    let mut path = name.path();
    path.pop();
    StreamName::flat(&path)
        .is_ok_and(|before| before < *name)
        .then_some(path)
}
