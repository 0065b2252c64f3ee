//! Copies subscriptions. They are created and paused before the streams, so that copied data causes no wakes, and get
//! their positions afterwards. They stay paused, because the source still delivers.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, Request};
use node::stream::{StreamName, subscription::BATCH_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{SourceStream, Transfer, conflict, server_stream::ServerStream};
use crate::cli::{
    failure::Failure,
    remote::{Pages, Remote, found},
    target,
};

/// The fields of a subscription that are returned as they are set.
const SETTINGS: [&str; 10] = [
    "type",
    "pattern",
    "wake_stream",
    "lease_ttl_ms",
    "concurrency",
    "max_streams",
    "max_attempts",
    "wake_on_close",
    "fork_start",
    "description",
];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::cli) enum SubscriptionItem {
    Definition(Definition),
    /// One page of them.
    Positions {
        id: String,
        streams: Vec<Position>,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::cli) struct Definition {
    id: String,
    settings: Map<String, Value>,
    /// The explicit ones.
    streams: Vec<String>,
    starts_at_earliest: bool,
    #[serde(skip)]
    is_paused: bool,
    /// The acknowledged offsets other than 0, by path.
    #[serde(skip)]
    acked: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cli) struct Position {
    path: String,
    link_type: String,
    acked_offset: String,
}

impl SubscriptionItem {
    pub(super) fn id(&self) -> &str {
        match self {
            Self::Definition(Definition { id, .. }) | Self::Positions { id, .. } => id,
        }
    }
}

fn pages(remote: &Remote, id: &str) -> Result<Pages, Failure> {
    target::existing_subscription(&remote.server.url, id, "").map(Pages::new)
}

fn positions(page: &Value) -> Result<Vec<Position>, Failure> {
    Vec::deserialize(&page["streams"]).map_err(|_| Failure::invalid_response("the subscription lacks its streams"))
}

async fn describe(remote: &Remote, id: &str) -> Result<Definition, Failure> {
    let mut definition = Definition {
        id: id.to_owned(),
        ..Definition::default()
    };
    let mut pages = pages(remote, id)?;
    while let Some(page) = pages.next(remote).await? {
        let settings = SETTINGS
            .into_iter()
            .filter_map(|key| Some((key.to_owned(), page.get(key)?.clone())));
        let webhook = page["webhook"]
            .get("url")
            .map(|url| ("webhook".to_owned(), json!({ "url": url })));
        definition.settings = settings.chain(webhook).collect();
        definition.starts_at_earliest = page["start"] == "earliest";
        definition.is_paused = page["paused"] == true;
        for position in positions(&page)? {
            if let Ok(acked @ 1..) = position.acked_offset.parse::<u64>() {
                definition.acked.insert(position.path.clone(), acked);
            }
            definition
                .streams
                .extend((position.link_type == "explicit").then_some(position.path));
        }
    }
    Ok(definition)
}

pub(super) struct SubscriptionReader {
    list: Option<Pages>,
    /// Those whose positions are still to be read.
    defined: VecDeque<(String, Pages)>,
}

impl SubscriptionReader {
    pub(super) fn new(remote: &Remote, is_enabled: bool) -> Result<Self, Failure> {
        let url = target::stream(&remote.server.url, "/cluster/subscriptions")?;
        Ok(Self {
            list: is_enabled.then(|| Pages::new(url)),
            defined: VecDeque::new(),
        })
    }

    pub(super) async fn next_definition(&mut self, remote: &Remote) -> Result<Option<SubscriptionItem>, Failure> {
        while let Some(list) = &mut self.list
            && let Some(id) = list.next_name(remote, "subscriptions", "id").await?
        {
            if let Some(definition) = found(describe(remote, &id).await)? {
                let pages = pages(remote, &id)?;
                self.defined.push_back((id, pages));
                return Ok(Some(SubscriptionItem::Definition(definition)));
            }
        }
        Ok(None)
    }

    pub(super) async fn next_positions(&mut self, remote: &Remote) -> Result<Option<SubscriptionItem>, Failure> {
        while let Some((id, pages)) = self.defined.front_mut() {
            if let Some(page) = found(pages.next(remote).await)?.flatten() {
                return Ok(Some(SubscriptionItem::Positions {
                    id: id.clone(),
                    streams: positions(&page)?,
                }));
            }
            self.defined.pop_front();
        }
        Ok(None)
    }
}

pub(super) struct SubscriptionWriter<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    may_replace: bool,
    /// Those whose positions may be set.
    defined: RefCell<BTreeSet<String>>,
    /// The one whose positions are being set, as it was before.
    current: RefCell<Definition>,
}

impl<'a> SubscriptionWriter<'a> {
    pub(super) fn new(remote: &'a Remote, transfer: &'a Transfer, may_replace: bool) -> Self {
        Self {
            remote,
            transfer,
            may_replace,
            defined: RefCell::default(),
            current: RefCell::default(),
        }
    }

    pub(super) async fn write(&self, item: SubscriptionItem) -> Result<(), Failure> {
        match item {
            SubscriptionItem::Definition(definition) => {
                self.define(&definition).await?;
                if self.defined.borrow().is_empty() {
                    let warning = "copied subscriptions are paused: start each with `holdfast subscription resume`";
                    self.transfer.report.warn(warning);
                }
                self.defined.borrow_mut().insert(definition.id);
                Ok(())
            }
            SubscriptionItem::Positions { id, .. } if !self.defined.borrow().contains(&id) => Ok(()),
            SubscriptionItem::Positions { id, streams } => {
                let is_next = self.current.borrow().id != id;
                if is_next {
                    self.current.replace(describe(self.remote, &id).await?);
                }
                let positions = stream::iter(&streams).map(Ok);
                positions
                    .try_for_each_concurrent(self.transfer.jobs, |position| self.seek(&id, position))
                    .await
            }
        }
    }

    async fn define(&self, wanted: &Definition) -> Result<(), Failure> {
        let id = &wanted.id;
        match found(describe(self.remote, id).await)? {
            None => {}
            Some(existing) if !existing.is_paused => {
                return Err(conflict(
                    "it is active at the destination: to overwrite its positions, pause it there",
                ));
            }
            Some(existing) if existing.settings == wanted.settings => {
                return self.link(wanted, &existing.streams).await;
            }
            Some(_) if self.may_replace => self.send(Method::DELETE, id, "", Value::Null).await?,
            Some(_) => {
                return Err(conflict(
                    "it has another configuration at the destination: delete it there",
                ));
            }
        }
        self.create(wanted, "now").await?;
        if !wanted.starts_at_earliest {
            return Ok(());
        }
        // With `earliest`, existing data would be delivered before the pause.
        if !describe(self.remote, id).await?.acked.is_empty() {
            let warning = format!("subscription {id} gets start=now, because the destination has its streams already");
            self.transfer.report.warn(&warning);
            return Ok(());
        }
        self.send(Method::DELETE, id, "", Value::Null).await?;
        self.create(wanted, "earliest").await
    }

    async fn create(&self, definition: &Definition, start: &str) -> Result<(), Failure> {
        let first = &definition.streams[..definition.streams.len().min(BATCH_MAX)];
        let mut body = Value::Object(definition.settings.clone());
        body["start"] = start.into();
        // A subscription whose streams were all removed can be created only with a temporary one.
        let placeholder = ["holdfast-copy/placeholder".to_owned()];
        let linked = if first.is_empty() && body["pattern"].is_null() {
            &placeholder[..]
        } else {
            first
        };
        body["streams"] = json!(linked);
        self.send(Method::PUT, &definition.id, "", body).await?;
        self.send(Method::POST, &definition.id, "/pause", json!({})).await?;
        self.link(definition, linked).await
    }

    /// Replaces the explicit streams.
    async fn link(&self, definition: &Definition, linked: &[String]) -> Result<(), Failure> {
        let (wanted, linked) = (BTreeSet::from_iter(&definition.streams), BTreeSet::from_iter(linked));
        for path in linked.difference(&wanted) {
            self.send(Method::DELETE, &definition.id, &format!("/streams/{path}"), Value::Null)
                .await?;
        }
        for streams in Vec::from_iter(wanted.difference(&linked)).chunks(BATCH_MAX) {
            self.send(Method::POST, &definition.id, "/streams", json!({ "streams": streams }))
                .await?;
        }
        Ok(())
    }

    /// The source may have advanced since its streams were copied, so the position is limited to the copied data.
    async fn seek(&self, id: &str, position: &Position) -> Result<(), Failure> {
        let (Ok(name), Ok(acked)) = (StreamName::flat(&position.path), position.acked_offset.parse::<u64>()) else {
            return Err(Failure::invalid_response(&format!(
                "invalid position of {:?}",
                position.path
            )));
        };
        let Some(info) = ServerStream::new(self.remote, self.remote.stream_url(&name)?)
            .open()
            .await?
        else {
            return Ok(());
        };
        // A seek cannot reach trimmed data. A position that is there already stays, so that its worker notices the gap.
        let current = self.current.borrow().acked.get(&position.path).copied().unwrap_or(0);
        if acked.max(current) < info.earliest_offset {
            return Ok(());
        }
        let offset = if acked <= info.earliest_offset {
            "-1".to_owned()
        } else {
            acked.min(info.tail()).to_string()
        };
        self.send(
            Method::POST,
            id,
            "/seek",
            json!({ "stream": position.path, "offset": offset }),
        )
        .await
    }

    async fn send(&self, method: Method, id: &str, suffix: &str, body: Value) -> Result<(), Failure> {
        let url = target::existing_subscription(&self.remote.server.url, id, suffix)?;
        let request = || {
            Request::builder()
                .method(&method)
                .uri(&url)
                .header("content-type", "application/json")
        };
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.remote.send(request, body.into()).await.map(drop)
    }
}
