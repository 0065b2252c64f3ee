//! `quota-accuracy`: a producer that fills a quota, and a stream whose retention is as large as its quota.

use bytes::Bytes;
use http::{Response, StatusCode};
use sim::cluster::access::USER;

use super::{CheckError, CheckResult, Tenants, describe, request, rules};

/// The `stored` quota of the buckets `metered` and `ring`.
const QUOTA: usize = 100;

/// How many appends that each fill the quota a node may accept in a row: the first, or one before it counts again.
const OVERSHOOT_MAX: usize = 1;

impl Tenants {
    pub(super) async fn check_quotas(&mut self) -> CheckResult {
        self.install_rules(&rules::text())?;
        self.succeed("PUT /v1/stream/metered/log", &[], "").await?;
        self.fill_quota().await?;
        let seq = self.acknowledged.checked_sub(1);
        let seq = seq.ok_or_else(|| CheckError::Violation("the first append was rejected".to_owned()))?;
        let retry = self.produce(seq).await?;
        if retry.status() != StatusCode::NO_CONTENT {
            let found = describe(&retry);
            return Err(CheckError::Violation(format!("a duplicate append got {found}")));
        }
        let retention = QUOTA.to_string();
        let retention = [("stream-retention-bytes", retention.as_str())];
        self.succeed("PUT /v1/stream/ring/log", &retention, "").await?;
        self.succeed("POST /v1/stream/ring/log", &[], &"x".repeat(QUOTA * 2 / 5))
            .await
            .map(drop)
    }

    /// Appends until the quota rejects an append.
    async fn fill_quota(&mut self) -> CheckResult {
        let mut stored = 0;
        while stored <= OVERSHOOT_MAX {
            let response = self.produce(self.acknowledged).await?;
            let found = describe(&response);
            match response.status() {
                StatusCode::OK => stored += 1,
                // An earlier attempt with an unknown outcome was stored.
                StatusCode::NO_CONTENT => {}
                StatusCode::TOO_MANY_REQUESTS if found.contains("\"quota_exceeded\"") => return Ok(()),
                _ => return Err(CheckError::Violation(format!("an append got {found}"))),
            }
            self.acknowledged += 1;
        }
        // A node that lags may exceed a quota.
        Err(CheckError::Inconclusive("the full quota accepts appends".to_owned()))
    }

    async fn produce(&self, seq: u64) -> CheckResult<Response<Bytes>> {
        let seq = seq.to_string();
        let headers = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", &seq)];
        let append = request(USER, "POST /v1/stream/metered/log", &headers, &"x".repeat(QUOTA));
        self.call(append).await
    }
}
