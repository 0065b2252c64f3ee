//! The wake stream, on which an idle worker waits. Its events only say when to claim: the claim decides who works.

use std::time::Duration;

use http::{Request, StatusCode, Uri};
use net::rt;
use serde_json::Value;

use crate::cli::{
    client::{Server, is_json, is_true},
    failure::Failure,
    source::Position,
    target,
};

/// The pause after a failed long-poll.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

pub(super) struct WakeStream<'a> {
    server: &'a Server,
    name: &'a str,
    url: Uri,
}

impl<'a> WakeStream<'a> {
    pub(super) fn new(server: &'a Server, name: &'a str) -> Result<Self, Failure> {
        let url = target::named_stream(&server.url, name)?;
        Ok(Self { server, name, url })
    }

    /// The current end. Take it before a claim, so that no event after the claim is missed.
    pub(super) async fn tail(&self) -> Result<Position, Failure> {
        let name = self.name;
        let remedy = format!("create it with `holdfast stream create {name} -t json`");
        let now = target::with_query(&self.url, &[("offset", "now")])?;
        let response = match self.server.call(Request::get(now), "").await {
            Err(failure) if failure.is_not_found() => {
                return Err(failure.with_message(format!("wake stream {name} not found: {remedy}")));
            }
            result => result?,
        };
        if !is_json(response.headers()) || is_true(response.headers(), "stream-closed") {
            let message = format!("wake stream {name} is closed or is not a JSON stream: delete it, and {remedy}");
            return Err(Failure::refused("bad_wake_stream", message));
        }
        let mut position = Position::at(self.url.clone(), String::new());
        position.advance(response.headers())?;
        Ok(position)
    }

    /// Returns when it is time to claim again: after an event for subscription `id`, a timeout or an error.
    pub(super) async fn wait(&self, id: &str, position: Position) {
        // If the error persists, the next call of `tail` reports it.
        if self.next_event(id, position).await.is_err() {
            rt::sleep(FAILURE_DELAY).await;
        }
    }

    async fn next_event(&self, id: &str, mut position: Position) -> Result<(), Failure> {
        loop {
            let response = self.server.call(position.request(Some("long-poll"))?, "").await?;
            if response.status() == StatusCode::NO_CONTENT {
                return Ok(());
            }
            // Several subscriptions may share a wake stream.
            let events: Vec<Value> = serde_json::from_slice(response.body()).unwrap_or_default();
            if events.is_empty() || events.iter().any(|event| event["subscription_id"] == id) {
                return Ok(());
            }
            position.advance(response.headers())?;
        }
    }
}
