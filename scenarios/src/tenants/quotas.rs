//! `quota-accuracy`: a producer that fills a quota, and a stream whose retention is as large as its quota.

use bytes::Bytes;
use http::{Response, StatusCode};
use sim::cluster::access::USER;

use super::{CheckError, CheckResult, Tenants, describe, inconclusive, request, violated};

/// The `stored` quota of the buckets `metered` and `ring`.
const QUOTA: usize = 100;

/// How many appends that each fill the quota a node may accept in a row: the first, or one before it counts again.
const OVERSHOOT_MAX: usize = 1;

impl Tenants {
    pub(super) async fn check_quotas(&self) -> CheckResult {
        self.reset_rules()?;
        self.succeed("PUT /v1/stream/metered/log", &[], "").await?;
        let seq = self.fill_quota().await?.checked_sub(1);
        let seq = seq.ok_or_else(|| CheckError::Violation("the first append was rejected".to_owned()))?;
        let retry = self.produce(seq).await?;
        if retry.status() != StatusCode::NO_CONTENT {
            return violated(format!("a duplicate append got {}", describe(&retry)));
        }
        let retention = QUOTA.to_string();
        let retention = [("stream-retention-bytes", retention.as_str())];
        self.succeed("PUT /v1/stream/ring/log", &retention, "").await?;
        let body = "x".repeat(QUOTA * 2 / 5);
        self.succeed("POST /v1/stream/ring/log", &[], &body).await.map(drop)
    }

    /// Appends until the quota rejects an append, and returns its sequence number.
    async fn fill_quota(&self) -> CheckResult<u64> {
        let (mut seq, mut stored) = (0, 0);
        while stored <= OVERSHOOT_MAX {
            let response = self.produce(seq).await?;
            let found = describe(&response);
            match response.status() {
                StatusCode::OK => stored += 1,
                // An earlier check has stored it.
                StatusCode::NO_CONTENT => {}
                StatusCode::TOO_MANY_REQUESTS if found.contains("\"quota_exceeded\"") => return Ok(seq),
                _ => return violated(format!("an append got {found}")),
            }
            seq += 1;
        }
        // A node that lags may exceed a quota.
        inconclusive("the full quota accepts appends")
    }

    async fn produce(&self, seq: u64) -> CheckResult<Response<Bytes>> {
        let seq = seq.to_string();
        let headers = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", &seq)];
        let append = request(USER, "POST /v1/stream/metered/log", &headers, &"x".repeat(QUOTA));
        self.call(append).await
    }
}
