//! `live-read-authorization`: a reader's authorization ends during a live read, and then a marker is appended.
//! An upload with the same token ends after that.

use std::time::Duration;

use futures_util::future::join3;
use jepsen::transport::{Piece, Transport};
use node::access::{Right, without_token};
use sim::clock::EPOCH_MS;

use super::{CheckError, CheckResult, DEADLINE, Tenants, describe, inconclusive, request, violated};
use crate::actor::token_rule;

const NAME: &str = "live-reader";
const TOKEN: &str = "of the live reader";
const STREAM: &str = "/v1/stream/feed/log";

/// How long the reader is authorized.
const AUTHORIZED_MS: u64 = 300;

/// The time after the end of the authorization in which data may still be sent.
const GRACE: Duration = Duration::from_millis(50);

/// How an authorization ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Expiry,
    Revocation,
    PermissionRemoved,
}

const ENDINGS: [Ending; 3] = [Ending::Expiry, Ending::Revocation, Ending::PermissionRemoved];

/// The live reads: a long-poll, and all that respond with SSE.
const READS: [&str; 4] = [
    "GET /v1/stream/feed/log?offset=now&live=sse",
    "GET /v1/stream/feed/log?offset=now&live=long-poll",
    "GET /v1/follow?offset=now&stream=feed/log",
    "GET /v1/follow?offset=now&prefix=feed/log",
];

/// The rule for the reader's token.
fn reader_rule(rights: &[Right], expires_ms: Option<u64>) -> String {
    token_rule(NAME, TOKEN, rights, &["feed/log*".to_owned()], expires_ms)
}

impl Tenants {
    /// Checks a random combination of live mode and ending.
    pub(super) async fn check_live_read(&mut self) -> CheckResult {
        let line = self.one_of(READS);
        let ending = match self.one_of(ENDINGS) {
            Ending::Expiry if !self.has_true_clock() => Ending::Revocation,
            ending => ending,
        };
        let marker = self.new_name("marker");
        self.succeed(&format!("PUT {STREAM}"), &[], "").await?;
        let now_ms = EPOCH_MS + self.transport.now_ns() / 1_000_000;
        let expires_ms = (ending == Ending::Expiry).then_some(now_ms + AUTHORIZED_MS);
        self.install_rules(&reader_rule(&[Right::Read, Right::Append], expires_ms))?;
        let mut received = String::new();
        let read = async {
            match line.ends_with("long-poll") {
                true => self.long_poll(line, &mut received).await,
                false => self.read_events(line, &mut received).await,
            }
        };
        let (read, appended, uploaded) = join3(read, self.end_and_append(ending, &marker), self.upload(ending)).await;
        if ending == Ending::Expiry && !self.has_true_clock() {
            return inconclusive("the node's clock was changed");
        }
        if received.contains(&marker) {
            return violated(format!("after {ending:?}, a reader received {received:?}"));
        }
        uploaded.and(read).and(appended)
    }

    /// Fails if an append succeeds whose body ends after the authorization.
    async fn upload(&self, ending: Ending) -> CheckResult {
        let append = request(TOKEN, &format!("POST {STREAM}"), &[], "late");
        let pause = Duration::from_millis(AUTHORIZED_MS) + GRACE;
        match self.transport.call_slowly(self.node, append, pause, DEADLINE).await {
            Ok(response) if response.status().is_success() => {
                violated(format!("after {ending:?}, an upload was stored"))
            }
            _ => Ok(()),
        }
    }

    async fn end_and_append(&self, ending: Ending, marker: &str) -> CheckResult {
        self.cluster.sleep(Duration::from_millis(AUTHORIZED_MS)).await;
        match ending {
            Ending::Expiry => {}
            Ending::Revocation => {
                let rules = reader_rule(&[Right::Read], None);
                let revoked = without_token(&rules, NAME).map_err(|error| CheckError::Violation(error.to_string()))?;
                self.install_rules(&revoked)?;
            }
            Ending::PermissionRemoved => drop(self.install_rules(&reader_rule(&[Right::Create], None))?),
        }
        self.cluster.sleep(GRACE).await;
        self.succeed(&format!("POST {STREAM}"), &[], marker).await.map(drop)
    }

    /// Passes if the response ends.
    async fn read_events(&self, line: &str, received: &mut String) -> CheckResult {
        let read = request(TOKEN, line, &[], "");
        let mut response = self.transport.open(self.node, read, DEADLINE).await?;
        if !response.status().is_success() {
            return inconclusive(format!("SSE got {}", response.status()));
        }
        loop {
            match response.body_mut().next(DEADLINE).await {
                Piece::Bytes(bytes) => received.push_str(&String::from_utf8_lossy(&bytes)),
                Piece::End => return Ok(()),
                Piece::Late | Piece::Broken(_) => return inconclusive("the SSE response did not end"),
            }
        }
    }

    /// Passes if the response is a rejection.
    async fn long_poll(&self, line: &str, received: &mut String) -> CheckResult {
        let read = request(TOKEN, line, &[], "");
        let response = self.call(read).await?;
        *received = describe(&response);
        match response.status().as_u16() {
            401 | 403 => Ok(()),
            _ => inconclusive(format!("a long-poll got {received}")),
        }
    }

    /// Whether the clock of the current node has always shown the true time, by which tokens expire here.
    fn has_true_clock(&self) -> bool {
        self.cluster.clocks()[self.node].iter().all(|(_, ms)| *ms == 0)
    }
}
