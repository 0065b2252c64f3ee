//! `batch-order`: a stream is created, written and deleted in one `POST /v1/append`.

use http::StatusCode;
use jepsen::client::batch;
use rand::RngExt;
use serde_json::{Value, json};

use super::client::{Call, Client};
use super::violation::{BATCH_ORDER, CheckResult};

impl Client {
    /// `may_cut_short`: whether `wait_ms` may end the request before its items.
    pub(super) async fn check_batch_order(&mut self, may_cut_short: bool) -> CheckResult {
        let stream = format!("batch-order/{}", self.observations().next_number());
        let (mut items, mut expected, mut exists) = (Vec::<Value>::new(), Vec::new(), false);
        for _ in 0..self.rng.random_range(3..7) {
            let method = self.one_of(&["PUT", "PUT", "POST", "POST", "DELETE"]);
            items.push(json!({ "stream": stream, "method": method, "body": (method == "POST").then_some("x") }));
            expected.push(match (method, exists) {
                ("PUT", false) => StatusCode::CREATED,
                ("PUT", true) => StatusCode::OK,
                (_, true) => StatusCode::NO_CONTENT,
                (_, false) => StatusCode::NOT_FOUND,
            });
            exists = method == "PUT" || exists && method == "POST";
        }
        let short_wait_ms = may_cut_short.then(|| self.one_of(&[1, 4, 500, 60_000]));
        let wait_ms = short_wait_ms.unwrap_or(60_000);
        let body = json!({ "headers": { "content-type": "text/plain" }, "items": items });
        let call = Call::new(BATCH_ORDER, "POST", format!("/v1/append?wait_ms={wait_ms}"));
        let reply = self.call_any(call.body("application/json", body.to_string())).await?;
        let results: Option<Vec<_>> = reply.body.lines().map(|line| batch::result(line.as_bytes())).collect();
        let results = results.filter(|results| results.iter().map(|(index, _)| *index).eq(0..items.len()));
        for (index, response) in results.ok_or_else(|| reply.unexpected())? {
            let status = response.status();
            if status != expected[index] {
                let reason = format!("item {index} of {body} has {status}");
                // After an unknown outcome, the later items may find the stream in any state.
                return match status.as_u16() {
                    429 | 500..600 => reply.interrupt(reason),
                    _ => reply.fail(reason),
                };
            }
        }
        Ok(())
    }
}
