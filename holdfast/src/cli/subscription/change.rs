//! The commands that change a subscription, one of its cursors, or one of its wakes.

use std::io::Write;

use clap::Args;
use http::{Method, Request, header};
use node::stream::StreamName;
use serde_json::{Value, json};

use super::show;
use crate::cli::{
    IoStreams,
    client::{Server, parse},
    confirm::{DryRunArgs, preview},
    failure::Failure,
    manage, retry,
    table::printable,
    target, units,
};

/// The fields that can be given at creation, and changed later.
#[derive(Args, Debug)]
pub(super) struct SettingArgs {
    /// How long a worker may be silent before its wake is issued again: 1s to 10m. Default at creation: 30s.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds)]
    lease: Option<u64>,
    /// The most wakes in flight, each with other streams: 1 to 1024. Default at creation: 1.
    #[arg(long, value_name = "N", value_parser = units::number::<u32>)]
    concurrency: Option<u32>,
    /// The most streams in a wake: 1 to 1000, or "default", which is 1000 at a concurrency of 1, and otherwise 1.
    #[arg(long, value_name = "N", value_parser = limit)]
    max_streams: Option<Limit>,
    /// Park a stream after so many consecutive failures; "default" never parks one.
    #[arg(long, value_name = "N", value_parser = limit)]
    max_attempts: Option<Limit>,
    /// Free text.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

/// A number, or `None` for the default.
#[derive(Clone, Copy, Debug)]
struct Limit(Option<u32>);

fn limit(text: &str) -> Result<Limit, &'static str> {
    match text.trim() {
        text if text.eq_ignore_ascii_case("default") => Ok(Limit(None)),
        text => text
            .parse()
            .map(|number| Limit(Some(number)))
            .map_err(|_| "expected a number, or \"default\""),
    }
}

impl SettingArgs {
    /// The fields that were given, and the URL of a webhook.
    pub(super) fn body(&self, webhook: Option<&str>) -> Value {
        let fields = [
            ("webhook", webhook.map(|url| json!({ "url": url }))),
            (
                "lease_ttl_ms",
                self.lease.map(|seconds| json!(seconds.saturating_mul(1000))),
            ),
            ("concurrency", self.concurrency.map(Value::from)),
            ("max_streams", self.max_streams.map(|Limit(limit)| json!(limit))),
            ("max_attempts", self.max_attempts.map(|Limit(limit)| json!(limit))),
            ("description", self.description.as_deref().map(Value::from)),
        ];
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

/// The subscription that a command changes.
pub(super) struct Change<'a> {
    server: &'a Server,
    id: &'a str,
    io: &'a mut IoStreams,
}

impl<'a> Change<'a> {
    pub(super) fn of(server: &'a Server, id: &'a str, io: &'a mut IoStreams) -> Self {
        Self { server, id, io }
    }

    pub(super) async fn update(mut self, body: &Value) -> Result<(), Failure> {
        if *body == json!({}) {
            return Err(Failure::misused(
                "nothing to change: give --webhook, --lease, --concurrency or another option",
            ));
        }
        let before = self.peek(None).await?;
        self.send(Method::PATCH, "", body).await?;
        // The server omits defaults, so its representations are compared, and not the request.
        let after = self.peek(None).await.unwrap_or_default();
        let mut fields = body.as_object().into_iter().flat_map(|body| body.keys());
        if !before.is_null() && !after.is_null() && fields.all(|field| before[field] == after[field]) {
            let summary = format!("{} already has these settings; nothing changed", self.id);
            return self.report("updated", json!({ "changed": false }), &summary);
        }
        self.report("updated", json!({}), &format!("updated {}", self.id))
    }

    pub(super) async fn seek(mut self, stream: &str, offset: &str, plan: DryRunArgs) -> Result<(), Failure> {
        // A page begins after a name, and this one sorts shortly before the stream's.
        let shorter = stream
            .char_indices()
            .last()
            .map(|(last, _)| stream[..last].trim_end_matches('/'));
        let after = shorter.filter(|name| !name.is_empty());
        if plan.dry_run {
            return self.preview_seek(stream, offset, after).await;
        }
        let before = self.peek(after).await?;
        let mut moved = self
            .send(Method::POST, "/seek", &json!({ "stream": stream, "offset": offset }))
            .await?;
        let mut links = before["streams"].as_array().into_iter().flatten();
        let was_there =
            links.any(|link| link["path"] == moved["path"] && link["acked_offset"] == moved["acked_offset"]);
        let [offset, tail] = ["acked_offset", "tail_offset"].map(|name| moved[name].as_str().unwrap_or_default());
        let summary = match was_there {
            true => {
                format!("the acknowledged offset of {stream} is unchanged: it was already at {offset}, tail at {tail}")
            }
            false => format!("moved the acknowledged offset of {stream} to {offset}, tail at {tail}"),
        };
        if was_there {
            moved["changed"] = false.into();
        }
        self.report("moved", moved, &summary)
    }

    /// Prints the plan of a seek. The stream is expected on the page that follows `after`.
    async fn preview_seek(self, stream: &str, offset: &str, after: Option<&str>) -> Result<(), Failure> {
        let name = |path: &str| StreamName::flat(path.trim_matches('/')).ok();
        let page = show::get(self.server, self.id, "", after, self.io).await;
        let page: Value = parse(&page.map_err(Failure::of_existing)?)?;
        let mut links = page["streams"].as_array().into_iter().flatten();
        let link = links.find(|link| link["path"].as_str().and_then(name) == name(stream));
        let from = link.and_then(|link| Some(format!(" from {}", link["acked_offset"].as_str()?)));
        let to = match offset {
            "now" => "the end",
            "-1" => "the beginning",
            offset => &format!("offset {offset}"),
        };
        let url = target::named_stream(&self.server.url, stream.trim_matches('/'))?;
        let (id, from) = (self.id, from.unwrap_or_default());
        let action = format!("move the acknowledged offset of {id}{from} to {to} of {url}");
        preview(self.server, action, Some(&url), self.io).await
    }

    /// Without streams, it retries all.
    pub(super) async fn retry(mut self, streams: &[String]) -> Result<(), Failure> {
        let streams = Some(streams).filter(|streams| !streams.is_empty());
        let result = self
            .send(Method::POST, "/retry", &json!({ "streams": streams }))
            .await?;
        let summary = match result["retried"].as_u64().unwrap_or(0) {
            0 => "no stream was parked or delayed; the subscription's own backoff, if any, has ended".to_owned(),
            1 => "retrying 1 stream".to_owned(),
            count => format!("retrying {count} streams"),
        };
        self.report("retried", result, &summary)
    }

    pub(super) async fn pause(mut self, is_paused: bool) -> Result<(), Failure> {
        let (route, ended, state) = if is_paused {
            ("/pause", "paused", "already paused")
        } else {
            ("/resume", "resumed", "not paused")
        };
        let before = self.peek(None).await?;
        self.send(Method::POST, route, &json!({})).await?;
        if !before.is_null() && (before["paused"] == true) == is_paused {
            let summary = format!("{} was {state}; nothing changed", self.id);
            return self.report(ended, json!({ "changed": false }), &summary);
        }
        self.report(ended, json!({}), &format!("{ended} {}", self.id))
    }

    pub(super) async fn end_wake(mut self, generation: u64) -> Result<(), Failure> {
        self.send(Method::DELETE, &format!("/wakes/{generation}"), &json!({}))
            .await?;
        self.report(
            "ended",
            json!({ "generation": generation }),
            &format!("ended the wake {generation}"),
        )
    }

    /// The subscription with a page of its streams, or `null` if it cannot be read.
    async fn peek(&self, after: Option<&str>) -> Result<Value, Failure> {
        let query = after.map(|after| ("after", after));
        let target = target::with_query(&target::subscription(&self.server.url, self.id, "")?, query.as_slice())?;
        let response = manage::peek(self.server, Request::get(target)).await?;
        Ok(response.and_then(|response| parse(response.body())).unwrap_or_default())
    }

    /// Returns the body of the response, or `null` if it has none.
    async fn send(&mut self, method: Method, route: &str, body: &Value) -> Result<Value, Failure> {
        let target = target::subscription(&self.server.url, self.id, route)?;
        let request = || {
            Request::builder()
                .method(&method)
                .uri(&target)
                .header(header::CONTENT_TYPE, "application/json")
        };
        let response = retry::call_with_body(self.server, request, body.to_string().into(), self.io).await;
        let response = response.map_err(Failure::of_existing)?;
        if response.body().is_empty() {
            Ok(Value::Null)
        } else {
            parse(response.body())
        }
    }

    fn report(&mut self, ended: &str, mut fields: Value, summary: &str) -> Result<(), Failure> {
        if !self.server.json {
            return writeln!(self.io.stderr, "{}", printable(summary)).map_err(Failure::local);
        }
        fields["ended"] = ended.into();
        self.io.print(fields)
    }
}
