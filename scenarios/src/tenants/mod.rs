//! Tenants: a client with restricted tokens and small quotas, which knows the response that each of its requests must get.
//!
//! | property | meaning |
//! |---|---|
//! | `permissions-enforced` | a request succeeds exactly if its token permits it: exact names, templates, forks and trims |
//! | `live-read-authorization` | a live read returns no data that is appended after its token has expired or was revoked |
//! | `quota-accuracy` | a full quota rejects new data, but no duplicate, and no append that retention offsets |

mod live_reads;
mod permissions;
mod quotas;
mod rules;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use jepsen::transport::Transport;
use jepsen::workload::RunState;
use sim::cluster::{Cluster, Exemption, access::USER};

pub(crate) use rules::{are_configured, configure};

use crate::ledger::Failure;
use crate::transport::SimTransport;

const DEADLINE: Duration = Duration::from_secs(2);

/// The pause between two checks.
const PACE: Duration = Duration::from_millis(100);

/// How often a check is tried on a cluster without faults: a connection may have died during the faults.
const ATTEMPTS: usize = 3;

/// Why a check did not pass.
enum CheckError {
    /// A fault prevented it.
    Inconclusive(String),
    Violation(String),
}

type CheckResult<T = ()> = Result<T, CheckError>;

#[derive(Clone, Copy)]
enum Check {
    Permissions,
    LiveRead,
    Quota,
}

impl Check {
    const ALL: [Self; 3] = [Self::Permissions, Self::LiveRead, Self::Quota];

    fn property(self) -> &'static str {
        match self {
            Self::Permissions => "permissions-enforced",
            Self::LiveRead => "live-read-authorization",
            Self::Quota => "quota-accuracy",
        }
    }
}

/// See the [module](self).
pub(crate) struct Tenants {
    cluster: Cluster,
    transport: Arc<SimTransport>,
    /// The node of the current check.
    node: usize,
    /// How many live reads were checked.
    live_reads: usize,
    /// How many of the producer's appends to `metered/log` were acknowledged.
    acknowledged: u64,
}

/// A request with a token. `line` is the method and the target.
fn request(token: &str, line: &str, headers: &[(&str, &str)], body: &str) -> Request<Bytes> {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header("authorization", format!("Bearer {token}"))
        .header("content-type", "text/plain");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.to_owned().into()).expect("a valid request")
}

/// The status and body of a response, for a report.
fn describe(response: &Response<Bytes>) -> String {
    let body = String::from_utf8_lossy(response.body());
    format!("{} {}", response.status().as_u16(), body.trim_end())
}

impl Tenants {
    pub(crate) fn new(cluster: Cluster, transport: Arc<SimTransport>) -> Self {
        Self {
            cluster,
            transport,
            node: 0,
            live_reads: 0,
            acknowledged: 0,
        }
    }

    /// Runs the checks on one node after the other until the run is stopped. Then each must be conclusive.
    pub(crate) async fn run(mut self, state: RunState) -> Result<(), Failure> {
        while !state.is_stopped() {
            self.node = (self.node + 1) % state.nodes;
            for check in Check::ALL {
                match self.check(check).await {
                    Ok(()) => {}
                    Err(CheckError::Inconclusive(_)) => self.cluster.exempt(Exemption::AccessCheckInterrupted),
                    Err(CheckError::Violation(reason)) => return Err(self.failure(check, &reason)),
                }
                self.cluster.sleep(PACE).await;
            }
        }
        for check in Check::ALL {
            self.check_conclusively(check).await?;
        }
        Ok(())
    }

    async fn check_conclusively(&mut self, check: Check) -> Result<(), Failure> {
        let mut attempt = 1;
        loop {
            match self.check(check).await {
                Ok(()) => return Ok(()),
                Err(CheckError::Inconclusive(_)) if attempt < ATTEMPTS => attempt += 1,
                Err(CheckError::Inconclusive(reason) | CheckError::Violation(reason)) => {
                    return Err(self.failure(check, &reason));
                }
            }
        }
    }

    async fn check(&mut self, check: Check) -> CheckResult {
        match check {
            Check::Permissions => self.check_permissions().await,
            Check::LiveRead => self.check_live_read().await,
            Check::Quota => self.check_quotas().await,
        }
    }

    fn failure(&self, check: Check, reason: &str) -> Failure {
        (check.property(), format!("n{}: {reason}", self.node + 1))
    }

    /// Sends a request to the current node. A 5xx response is inconclusive.
    async fn call(&self, request: Request<Bytes>) -> CheckResult<Response<Bytes>> {
        let line = format!("{} {}", request.method(), request.uri());
        match self.transport.call(self.node, request, DEADLINE).await {
            Ok(response) if !response.status().is_server_error() => Ok(response),
            Ok(response) => Err(CheckError::Inconclusive(format!("{line}: {}", describe(&response)))),
            Err(error) => Err(CheckError::Inconclusive(format!("{line}: {}", error.why))),
        }
    }

    /// Sends a request with all permissions, which must succeed.
    async fn succeed(&self, line: &str, headers: &[(&str, &str)], body: &str) -> CheckResult {
        let response = self.call(request(USER, line, headers, body)).await?;
        if response.status().is_success() {
            return Ok(());
        }
        Err(CheckError::Violation(format!("{line}: {}", describe(&response))))
    }
}
