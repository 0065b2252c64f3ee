//! `rate-limit-accuracy`: the limits on requests, bytes and live readers of a new token or bucket are reached.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use jepsen::transport::Transport;
use node::access::Right;
use rand::RngExt;
use rand::seq::SliceRandom;
use sim::cluster::access::USER;

use super::{CheckResult, DEADLINE, Tenants, describe, inconclusive, request, retry_after, violated};
use crate::actor::token_rule;

/// The documented accuracy of a rate.
const TOLERANCE: f64 = 1.1;

#[derive(Clone, Copy)]
enum Limit {
    Requests(usize),
    Bytes(usize),
    Readers(usize),
}

fn is_limited(response: &Response<Bytes>) -> bool {
    response.status() == StatusCode::TOO_MANY_REQUESTS && describe(response).contains("\"rate_limited\"")
}

impl Tenants {
    pub(super) async fn check_rate_limits(&mut self) -> CheckResult {
        let mut limits = [
            Limit::Bytes(self.rng.random_range(100..=1000)),
            Limit::Readers(self.rng.random_range(1..=3)),
            Limit::Requests(self.rng.random_range(1..=8)),
        ];
        limits.shuffle(&mut self.rng);
        for limit in limits {
            let name = self.new_name("limited");
            let entry = token_rule(&name, &name, &[Right::Read, Right::Create], &[], None);
            let (token, table) = match self.rng.random() {
                true => (&*name, entry),
                false => (USER, format!("[[bucket]]\nname = {name:?}\n")),
            };
            let setting = match limit {
                Limit::Requests(limit) => format!("requests_per_second = {limit}\n"),
                Limit::Bytes(limit) => format!("bytes_per_second = \"{limit}B\"\n"),
                Limit::Readers(limit) => format!("readers = {limit}\n"),
            };
            let installed = self.install_rules(&(table + &setting))?;
            let path = format!("/v1/stream/{name}/log");
            let checked = match limit {
                Limit::Requests(limit) => self.exceed_requests(token, &path, limit).await,
                Limit::Bytes(limit) => self.exceed_bytes(token, &path, limit).await,
                Limit::Readers(limit) => self.exceed_readers(token, &path, limit).await,
            };
            self.unless_restarted(&installed, checked)?;
        }
        Ok(())
    }

    /// A request that needs no other node.
    async fn probe(&self, token: &str, path: &str) -> CheckResult<Response<Bytes>> {
        self.call(request(token, &format!("GET {path}?consistency=local"), &[], ""))
            .await
    }

    fn seconds_since(&self, began_ns: u64) -> f64 {
        Duration::from_nanos(self.transport.now_ns() - began_ns).as_secs_f64()
    }

    async fn exceed_requests(&self, token: &str, path: &str, limit: usize) -> CheckResult {
        // An idle account allows a burst of half a second, and at least one request.
        let (began_ns, burst) = (self.transport.now_ns(), (limit as f64 / 2.0).max(1.0));
        for admitted in 0..limit * 2 {
            let response = self.probe(token, path).await?;
            let seconds = self.seconds_since(began_ns);
            if !is_limited(&response) {
                if (admitted + 1) as f64 > burst + seconds * limit as f64 * TOLERANCE {
                    return violated(format!(
                        "{} requests were admitted in {seconds:.3} s, at a limit of {limit} a second",
                        admitted + 1
                    ));
                }
                continue;
            }
            if admitted < burst as usize {
                return violated(format!("request {admitted} of a burst got {}", describe(&response)));
            }
            self.cluster.sleep(retry_after(&response)?).await;
            if is_limited(&self.probe(token, path).await?) {
                return violated("a request after Retry-After was rejected");
            }
            break;
        }
        Ok(())
    }

    async fn exceed_bytes(&self, token: &str, path: &str, limit: usize) -> CheckResult {
        const SECONDS: usize = 4;
        let began_ns = self.transport.now_ns();
        let body = "x".repeat(limit * (SECONDS + 1));
        let created = self.call(request(token, &format!("PUT {path}"), &[], &body)).await?;
        if !created.status().is_success() {
            return violated(format!("the first request got {}", describe(&created)));
        }
        let response = self.probe(token, path).await?;
        if is_limited(&response) || self.seconds_since(began_ns) >= SECONDS as f64 {
            return Ok(());
        }
        let (status, len) = (response.status(), body.len());
        violated(format!(
            "a request got {status} just after {len} bytes, at a limit of {limit} a second"
        ))
    }

    async fn exceed_readers(&self, token: &str, path: &str, limit: usize) -> CheckResult {
        self.succeed(&format!("PUT {path}"), &[], "").await?;
        let mut readers = Vec::new();
        loop {
            let read = request(token, &format!("GET {path}?offset=now&live=sse"), &[], "");
            let reader = self.transport.open(self.node, read, DEADLINE).await?;
            let (number, status) = (readers.len() + 1, reader.status());
            let outcome = format!("live reader {number} got {status}, at a limit of {limit}");
            match (status, readers.len() < limit) {
                (StatusCode::OK, true) => readers.push(reader),
                (StatusCode::TOO_MANY_REQUESTS, false) => return Ok(()),
                (StatusCode::TOO_MANY_REQUESTS, true) => return violated(outcome),
                // A fault may have ended an earlier reader.
                _ => return inconclusive(outcome),
            }
        }
    }
}
