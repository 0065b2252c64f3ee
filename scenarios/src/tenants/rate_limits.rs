//! `rate-limit-accuracy`: the limits on requests, bytes and live readers of a new token or bucket are reached.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use jepsen::transport::Transport;
use node::access::{NewToken, Right};
use rand::RngExt;
use sim::cluster::access::USER;

use super::{CheckError, CheckResult, DEADLINE, Tenants, describe, request, retry_after, rules};

/// An idle account allows a burst of half a second.
const REQUESTS_PER_SECOND: usize = 6;
const BYTES_PER_SECOND: usize = 1000;
const READERS: usize = 2;

/// The documented accuracy of a rate.
const TOLERANCE: f64 = 1.1;

#[derive(Clone, Copy)]
enum Limit {
    Requests,
    Bytes,
    Readers,
}

fn is_limited(response: &Response<Bytes>) -> bool {
    response.status() == StatusCode::TOO_MANY_REQUESTS && describe(response).contains("\"rate_limited\"")
}

impl Tenants {
    pub(super) async fn check_rate_limits(&mut self) -> CheckResult {
        for limit in [Limit::Bytes, Limit::Readers, Limit::Requests] {
            let name = self.new_name("limited");
            let entry = NewToken {
                name: &name,
                token: &name,
                rights: &[Right::Read, Right::Create],
                on: &[],
                expires_ms: None,
            };
            let (token, table) = match self.rng.random() {
                true => (&*name, entry.to_toml()),
                false => (USER, format!("[[bucket]]\nname = {name:?}\n")),
            };
            let setting = match limit {
                Limit::Requests => format!("requests_per_second = {REQUESTS_PER_SECOND}\n"),
                Limit::Bytes => format!("bytes_per_second = \"{BYTES_PER_SECOND}B\"\n"),
                Limit::Readers => format!("readers = {READERS}\n"),
            };
            let installed = self.install_rules(&rules::with_clients(&(table + &setting)))?;
            let path = format!("/v1/stream/{name}/log");
            let checked = match limit {
                Limit::Requests => self.exceed_requests(token, &path).await,
                Limit::Bytes => self.exceed_bytes(token, &path).await,
                Limit::Readers => self.exceed_readers(token, &path).await,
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

    async fn exceed_requests(&self, token: &str, path: &str) -> CheckResult {
        let (began_ns, burst) = (self.transport.now_ns(), REQUESTS_PER_SECOND / 2);
        for admitted in 0..REQUESTS_PER_SECOND * 2 {
            let response = self.probe(token, path).await?;
            let seconds = self.seconds_since(began_ns);
            if !is_limited(&response) {
                if (admitted + 1) as f64 > burst as f64 + seconds * REQUESTS_PER_SECOND as f64 * TOLERANCE {
                    return Err(CheckError::Violation(format!(
                        "{} requests were admitted in {seconds:.3} s, at a limit of {REQUESTS_PER_SECOND} a second",
                        admitted + 1
                    )));
                }
                continue;
            }
            if admitted < burst {
                return Err(CheckError::Violation(format!(
                    "request {admitted} of a burst got {}",
                    describe(&response)
                )));
            }
            self.cluster.sleep(retry_after(&response)?).await;
            if is_limited(&self.probe(token, path).await?) {
                return Err(CheckError::Violation(
                    "a request after Retry-After was rejected".to_owned(),
                ));
            }
            break;
        }
        Ok(())
    }

    async fn exceed_bytes(&self, token: &str, path: &str) -> CheckResult {
        const SECONDS: usize = 4;
        let began_ns = self.transport.now_ns();
        let body = "x".repeat(BYTES_PER_SECOND * (SECONDS + 1));
        let created = self.call(request(token, &format!("PUT {path}"), &[], &body)).await?;
        if !created.status().is_success() {
            return Err(CheckError::Violation(format!(
                "the first request got {}",
                describe(&created)
            )));
        }
        let response = self.probe(token, path).await?;
        if is_limited(&response) || self.seconds_since(began_ns) >= SECONDS as f64 {
            return Ok(());
        }
        Err(CheckError::Violation(format!(
            "a request got {} just after {} bytes, at a limit of {BYTES_PER_SECOND} a second",
            response.status(),
            body.len()
        )))
    }

    async fn exceed_readers(&self, token: &str, path: &str) -> CheckResult {
        self.succeed(&format!("PUT {path}"), &[], "").await?;
        let mut readers = Vec::new();
        loop {
            let read = request(token, &format!("GET {path}?offset=now&live=sse"), &[], "");
            let reader = self.transport.open(self.node, read, DEADLINE).await;
            let reader = reader.map_err(|error| CheckError::Inconclusive(error.why))?;
            let outcome = format!(
                "live reader {} got {}, at a limit of {READERS}",
                readers.len() + 1,
                reader.status()
            );
            match (reader.status(), readers.len() < READERS) {
                (StatusCode::OK, true) => readers.push(reader),
                (StatusCode::TOO_MANY_REQUESTS, false) => return Ok(()),
                (StatusCode::TOO_MANY_REQUESTS, true) => return Err(CheckError::Violation(outcome)),
                // A fault may have ended an earlier reader.
                _ => return Err(CheckError::Inconclusive(outcome)),
            }
        }
    }
}
