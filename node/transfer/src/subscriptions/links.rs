//! Changes the links of a subscription at the destination.

use std::cell::Cell;

use http::Method;
use net::rt::Quantum;
use node_model::stream::{Offset, StreamName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Position, api::Api};
use crate::{Failure, client::response};

/// Steps in one request. Each may cost the server a read from the object store.
const STEPS: Quantum = Quantum::new(1..=250);

/// How often a request is sent while other transfers keep ending its round.
const ROUNDS_MAX: u32 = 100;

/// See [`LinkStep`](node_model::stream::subscription::LinkStep).
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Suspend,
    Cancel,
    Release,
    Set,
}

/// A change of one link.
pub(super) struct Step {
    pub(super) stream: StreamName,
    pub(super) action: Action,
    pub(super) position: Option<Position>,
}

impl Step {
    fn to_json(&self) -> Value {
        let position = self.position.as_ref();
        json!({
            "path": self.stream.path(),
            "action": self.action,
            "acked_offset": position.and_then(Position::acked).map(|acked| Offset(acked).to_string()),
            // Where it is unknown, a close counts as finished with the data before it.
            "close_acked": position.map(|position| position.close_acked != Some(false)),
        })
    }
}

/// The round of a subscription's transfers, which fences the requests that were delayed.
#[derive(Deserialize)]
pub(super) struct Round {
    round: Cell<u64>,
}

impl Round {
    pub(super) async fn current(api: Api<'_>) -> Result<Self, Failure> {
        Self::post(api, &json!({})).await
    }

    async fn post(api: Api<'_>, body: &Value) -> Result<Self, Failure> {
        response::parse(&api.send(Method::POST, "/positions", body).await?)
    }

    pub(super) async fn apply(&self, api: Api<'_>, steps: &[Step]) -> Result<(), Failure> {
        for steps in steps.chunks(STEPS.get()) {
            let streams: Value = steps.iter().map(Step::to_json).collect();
            self.send(api, json!({ "streams": streams })).await?;
        }
        Ok(())
    }

    pub(super) async fn raise_fences(&self, api: Api<'_>, epoch: u32) -> Result<(), Failure> {
        self.send(api, json!({ "fence_epoch": epoch })).await
    }

    async fn send(&self, api: Api<'_>, mut body: Value) -> Result<(), Failure> {
        let mut rounds = 1;
        loop {
            body["round"] = self.round.get().into();
            match Self::post(api, &body).await {
                // Another transfer has ended the round, or an attempt whose response was lost. Steps are idempotent.
                Err(failure) if failure.status() == Some(409) && rounds < ROUNDS_MAX => rounds += 1,
                // A deleted subscription delivers nothing.
                Err(failure) if failure.status() == Some(404) => return Ok(()),
                next => return next.map(|next| self.round.set(next.round.get())),
            }
            self.round.set(Self::current(api).await?.round.get());
        }
    }
}
