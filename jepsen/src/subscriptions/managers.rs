//! Clients that create, inspect, change and delete subscriptions.

use serde_json::{Value, json};

use super::api::{JSON, Route};
use super::history::{Op, Outcome};
use super::names::{CONCURRENCY_MAX, LEASE_MS, PULL_POOL, WEBHOOK_POOL, is_pool, stable};
use super::subscribers::Subscribers;
use super::writers::recreated;

/// Attempts to finish a change after the run was stopped. The first may meet a stale connection.
const FINAL_ATTEMPTS: usize = 2;

pub(super) enum Kind {
    PullWake,
    Webhook { url: String },
}

/// The configuration of a subscription.
pub(super) struct Definition {
    pub(super) id: String,
    pub(super) kind: Kind,
    pattern: Option<&'static str>,
    streams: Vec<String>,
    /// A stream that is linked by a separate request.
    added: Option<String>,
    /// The fields that are not part of the protocol.
    limits: Value,
}

impl Definition {
    /// The subscriptions that are never deleted.
    pub(super) fn permanent(webhook_url: Option<&str>) -> Vec<Self> {
        let mut definitions = vec![
            Self::by_pattern("pull-pattern", Kind::PullWake, "feeds/**"),
            Self::explicit("pull-explicit", Kind::PullWake),
            Self {
                limits: json!({ "concurrency": CONCURRENCY_MAX, "max_streams": 2, "max_attempts": 3 }),
                ..Self::by_pattern(PULL_POOL, Kind::PullWake, "feeds/**")
            },
        ];
        if let Some(url) = webhook_url {
            let webhook = || Kind::Webhook { url: url.to_owned() };
            // It is mostly idle, so its wakes race with the appends of a burst.
            definitions.push(Self::by_pattern("webhook-pattern", webhook(), "feeds/burst/*"));
            definitions.push(Self {
                pattern: Some("feeds/*/1"),
                ..Self::explicit("webhook-mixed", webhook())
            });
            definitions.push(Self {
                streams: vec![stable(1), stable(2)],
                limits: json!({ "concurrency": 2, "max_streams": 3 }),
                ..Self::by_pattern(WEBHOOK_POOL, webhook(), "feeds/*/0")
            });
        }
        definitions
    }

    fn by_pattern(id: &str, kind: Kind, pattern: &'static str) -> Self {
        Self {
            id: id.to_owned(),
            kind,
            pattern: Some(pattern),
            streams: Vec::new(),
            added: None,
            limits: json!({}),
        }
    }

    fn explicit(id: &str, kind: Kind) -> Self {
        Self {
            id: id.to_owned(),
            kind,
            pattern: None,
            streams: vec![stable(0), recreated(0)],
            added: Some(stable(2)),
            limits: json!({}),
        }
    }
}

/// The wake stream of a permanent pull-wake subscription.
pub(super) fn wake_stream(id: &str) -> String {
    format!("wakes/{id}")
}

/// The wake stream of all temporary subscriptions.
const SHARED_WAKES: &str = "wakes/temporary";

impl Subscribers {
    /// Creates a permanent subscription, again after each rollback, and reads its cursors now and then.
    pub(super) async fn maintain(&self, definition: &Definition) {
        let mut installed_in = None;
        // The first pause gives the streams records from before the subscription.
        while self.next_turn(500..2000).await {
            let era = self.era();
            if era == installed_in {
                self.inspect(&definition.id).await;
                if is_pool(&definition.id) {
                    self.meddle(&definition.id).await;
                }
            } else if era.is_some() && self.install(definition, &wake_stream(&definition.id)).await {
                installed_in = era;
            }
        }
        for _ in 0..FINAL_ATTEMPTS {
            if self.era() == installed_in || self.install(definition, &wake_stream(&definition.id)).await {
                return;
            }
        }
    }

    /// Creates, uses and deletes temporary subscriptions. A PUT with an unknown outcome is not repeated.
    pub(super) async fn churn(&self) {
        let mut undeleted = Vec::new();
        for number in 0_u64.. {
            if !self.next_turn(500..3000).await {
                break;
            }
            let id = format!("temporary-{number}");
            let definition = match self.one_in(2) {
                true => Definition::by_pattern(&id, Kind::PullWake, "feeds/stable/*"),
                false => Definition::explicit(&id, Kind::PullWake),
            };
            let mut wake = None;
            if self.install(&definition, SHARED_WAKES).await && !self.state.is_stopped() {
                let stream = self.random_stable();
                self.write(&stream).await;
                if let Outcome::Wake(claimed) = self.claim(&id, "temporary").await {
                    wake = Some(claimed);
                }
                if self.one_in(2) {
                    self.unlink(&id, &stream).await;
                }
            }
            if !self.unsubscribe(&id).await.is_done() {
                undeleted.push(id);
            } else if let Some(wake) = wake {
                self.report(&id, &wake, Route::Ack, &[], false).await;
            } else if let Some(earlier) = undeleted.pop()
                && !self.unsubscribe(&earlier).await.is_done()
            {
                undeleted.push(earlier);
            }
        }
        let mut failures = 0;
        for id in undeleted {
            while failures < FINAL_ATTEMPTS && !self.unsubscribe(&id).await.is_done() {
                failures += 1;
            }
        }
    }

    /// Creates the wake stream, the subscription and its added link. Whether all were confirmed.
    async fn install(&self, definition: &Definition, wake_stream: &str) -> bool {
        let Definition {
            id,
            kind,
            pattern,
            streams,
            added,
            limits,
        } = definition;
        let mut body = limits.clone();
        let (name, field, value) = match kind {
            Kind::PullWake => ("pull-wake", "wake_stream", json!(wake_stream)),
            Kind::Webhook { url } => ("webhook", "webhook", json!({ "url": url })),
        };
        body["type"] = name.into();
        body[field] = value;
        body["lease_ttl_ms"] = LEASE_MS.into();
        if let Some(pattern) = pattern {
            body["pattern"] = json!(pattern);
        }
        if !streams.is_empty() {
            body["streams"] = json!(streams);
        }
        let op = Op::Subscribe {
            pattern: pattern.map(str::to_owned),
            streams: streams.clone(),
        };
        if matches!(kind, Kind::PullWake) && !self.create_stream(wake_stream, JSON).await {
            return false;
        }
        let is_subscribed = self.subscribe(id, op, &body).await.is_done();
        self.shared().has_pools |= is_subscribed && is_pool(id);
        is_subscribed
            && match added {
                Some(stream) => self.link(id, stream).await.is_done(),
                None => true,
            }
    }
}
