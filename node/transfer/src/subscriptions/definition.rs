//! Creates a subscription at the destination. It stays paused, because the source still delivers.

use std::collections::BTreeSet;

use http::Method;
use node_model::stream::{Offset, subscription::BATCH_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    EXPLICIT, Position,
    api::{Api, Described},
};
use crate::{Failure, Selection, Transfer, conflict};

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

/// What it takes to create a subscription.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Definition {
    pub(super) id: String,
    pub(super) settings: Map<String, Value>,
    /// The explicit ones.
    streams: Vec<String>,
    starts_at_earliest: bool,
    /// Tells the subscription from others with its id. Archives of version 0.5.0 have it only with the positions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) created_at: Option<String>,
}

impl Definition {
    pub(super) fn of(id: &str, Described { fields, positions }: &Described) -> Self {
        let setting = |key: &str| Some((key.to_owned(), fields.get(key)?.clone()));
        let url = fields["webhook"].get("url");
        let webhook = url.map(|url| ("webhook".to_owned(), json!({ "url": url })));
        let explicit = positions.iter().filter(|position| position.link_type == EXPLICIT);
        Self {
            id: id.to_owned(),
            settings: SETTINGS.into_iter().filter_map(setting).chain(webhook).collect(),
            streams: explicit.map(|position| position.path.clone()).collect(),
            starts_at_earliest: fields["start"] == "earliest",
            created_at: fields["created_at"].as_str().map(str::to_owned),
        }
    }

    /// Stand in for the positions of its explicit streams, which an archive of version 1 has only after the streams.
    pub(super) fn initial_positions(&self) -> Vec<Position> {
        let position = |path: &String| Position::new(path.clone(), true, Offset(0), false);
        self.streams.iter().map(position).collect()
    }

    /// Whether the destination has it paused, with other settings.
    pub(super) async fn replaces(&self, api: Api<'_>) -> Result<bool, Failure> {
        let existing = api
            .settings()
            .await?
            .filter(|existing| existing.fields["paused"] == true);
        Ok(existing.is_some_and(|existing| Self::of(&self.id, &existing).settings != self.settings))
    }

    /// Makes the destination have it, paused. Returns the positions that it had there.
    pub(super) async fn install(
        &self,
        api: Api<'_>,
        transfer: &Transfer,
        may_replace: bool,
    ) -> Result<Vec<Position>, Failure> {
        let existing = api.describe(&Selection::All).await?;
        if let Some(existing) = existing {
            let theirs = Self::of(&self.id, &existing);
            if existing.fields["paused"] != true {
                return Err(conflict(
                    "it is active at the destination: to overwrite its positions, pause it there",
                ));
            }
            if theirs.settings == self.settings {
                if !transfer.dry_run {
                    self.link(api, &theirs.streams).await?;
                }
                return Ok(existing.positions);
            }
            if !may_replace {
                return Err(conflict(
                    "it has another configuration at the destination: delete it there",
                ));
            }
            // A dry run has listed it in the plan.
            if !transfer.dry_run {
                let warning = format!("replacing subscription {}, whose settings differ", self.id);
                transfer.report.warn(&warning);
                api.send(Method::DELETE, "", &Value::Null).await?;
            }
        }
        if !transfer.dry_run {
            self.create(api).await?;
        }
        Ok(Vec::new())
    }

    async fn create(&self, api: Api<'_>) -> Result<(), Failure> {
        let first = &self.streams[..self.streams.len().min(BATCH_MAX)];
        let mut body = json!({
            "start": if self.starts_at_earliest { "earliest" } else { "now" },
            // In the same step, so that an interrupted transfer leaves no running subscription.
            "start_paused": true,
            // A description omits this value, which is not the default.
            "fork_start": "earliest",
        });
        for (key, value) in &self.settings {
            body[key] = value.clone();
        }
        // A subscription whose streams were all removed can be created only with a temporary one.
        let placeholder = ["holdfast-copy/placeholder".to_owned()];
        let linked = if first.is_empty() && body["pattern"].is_null() {
            &placeholder[..]
        } else {
            first
        };
        body["streams"] = json!(linked);
        api.send(Method::PUT, "", &body).await?;
        self.link(api, linked).await
    }

    /// Replaces the explicit streams.
    async fn link(&self, api: Api<'_>, linked: &[String]) -> Result<(), Failure> {
        let (wanted, linked) = (BTreeSet::from_iter(&self.streams), BTreeSet::from_iter(linked));
        for path in linked.difference(&wanted) {
            api.send(Method::DELETE, &format!("/streams/{path}"), &Value::Null)
                .await?;
        }
        for streams in Vec::from_iter(wanted.difference(&linked)).chunks(BATCH_MAX) {
            api.send(Method::POST, "/streams", &json!({ "streams": streams }))
                .await?;
        }
        Ok(())
    }
}
