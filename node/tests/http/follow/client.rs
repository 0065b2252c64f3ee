//! A client of `/v1/follow` that checks the invariants of every event.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use net::{
    rt,
    serve::{Client, Pieces},
};
use serde_json::Value;

use crate::server::{Server, code, header};

const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Follower {
    response: Response<Pieces>,
    _client: Client,
    unread: Vec<u8>,
    has_ids: bool,
    /// The id of the last event.
    pub(super) id: String,
    /// Received items that were not returned yet.
    items: VecDeque<Value>,
    /// The next offset in each incarnation.
    next: BTreeMap<String, Value>,
}

impl Follower {
    pub(crate) async fn open(server: &Server, query: &str) -> Self {
        Self::resume(server, query, "").await
    }

    pub(super) async fn resume(server: &Server, query: &str, id: &str) -> Self {
        let uri = format!("http://{}/v1/follow?{query}", server.node.address());
        let request = Request::get(uri).header("last-event-id", id).body(Full::default());
        Self::send(request.expect("a request"), id).await
    }

    /// Follows the streams in the body of a `POST`, with an access token unless that is empty.
    pub(super) async fn track(server: &Server, query: &str, body: &Value, token: &str) -> Self {
        let mut request = Request::post(format!("http://{}/v1/follow?{query}", server.node.address()));
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        Self::send(request.body(body.to_string().into()).expect("a request"), "").await
    }

    async fn send(request: Request<Full<Bytes>>, id: &str) -> Self {
        let (client, uri, has_ids) = (Client::default(), request.uri().clone(), request.method() == "GET");
        let response = client.open(request, TIMEOUT).await;
        let response = response.expect("a response");
        assert_eq!(response.status(), 200, "{uri}");
        assert_eq!(header(response.headers(), "content-type"), "text/event-stream");
        assert_eq!(header(response.headers(), "cache-control"), "no-store, no-transform");
        assert_eq!(header(response.headers(), "x-accel-buffering"), "no");
        Self {
            response,
            _client: client,
            unread: Vec::new(),
            has_ids,
            id: id.to_owned(),
            items: VecDeque::new(),
            next: BTreeMap::new(),
        }
    }

    /// The next block of lines, heartbeats included; `None` at the end of the response.
    pub(super) async fn block(&mut self) -> Option<String> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.unread[searched..].windows(2).position(|two| two == b"\n\n") {
                let rest = self.unread.split_off(searched + at + 2);
                let block = String::from_utf8(std::mem::replace(&mut self.unread, rest)).expect("UTF-8");
                return Some(block.trim_end().to_owned());
            }
            searched = self.unread.len().saturating_sub(1);
            let piece = self.response.body_mut().next(TIMEOUT).await;
            self.unread.extend_from_slice(&piece.expect("a piece or the end")?);
        }
    }

    /// The items of the next event.
    pub(crate) async fn event(&mut self) -> Vec<Value> {
        assert!(self.items.is_empty(), "{:?}", self.items);
        let block = loop {
            match self.block().await.expect("an event") {
                heartbeat if heartbeat == ":" => {}
                block => break block,
            }
        };
        let data = match block.split('\n').collect::<Vec<_>>()[..] {
            ["event: data", data, id] if self.has_ids => {
                id.strip_prefix("id: ").expect("an id").clone_into(&mut self.id);
                data
            }
            ["event: data", data] if !self.has_ids => data,
            _ => panic!("{block}"),
        };
        let items: Vec<Value> = serde_json::from_str(data.strip_prefix("data:").expect("data")).expect("an array");
        let mut streams = BTreeSet::new();
        for item in items.iter().filter(|item| item["error"] != "stream_deleted") {
            assert!(streams.insert(item["stream"].as_str().expect("a name")), "{block}");
            if item["error"] == "stream_unavailable" {
                continue;
            }
            let token = item["incarnation"].as_str().expect("a token").to_owned();
            let expected = self.next.insert(token, item["streamNextOffset"].clone());
            assert!(
                expected.is_none_or(|next| next == item["offset"]),
                "a gap before {item}"
            );
        }
        items
    }

    pub(crate) async fn item(&mut self) -> Value {
        loop {
            match self.items.pop_front() {
                Some(item) => return item,
                None => self.items = self.event().await.into(),
            }
        }
    }

    /// The items up to and including the first one that satisfies `is_last`.
    pub(crate) async fn until(&mut self, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
        let mut items = vec![self.item().await];
        while !items.last().is_some_and(&is_last) {
            items.push(self.item().await);
        }
        items
    }

    /// Asserts that only heartbeats precede the end of the response.
    pub(super) async fn ends(mut self) {
        while let Some(block) = self.block().await {
            assert_eq!(block, ":");
        }
        assert!(self.unread.is_empty() && self.items.is_empty());
    }
}

/// The status and error code of a request that is rejected.
pub(super) async fn rejection(server: &Server, query: &str) -> (u16, String) {
    let response = server.call_at("GET", &format!("/v1/follow?{query}"), &[], b"").await;
    (response.status().as_u16(), code(&response))
}

/// Waits until no follower holds anything.
pub(crate) async fn until_released(server: &Server) {
    let kinds = [
        "waiting readers",
        "streams with waiting readers",
        "live readers of accounts",
        "streams kept alive",
    ];
    while !kinds.iter().all(|kind| server.node.reservations().contains(&(kind, 0))) {
        rt::sleep(Duration::from_millis(5)).await;
    }
}
