//! The progress of the latest erasure, in the [`Register`] `__ds/erasure`.

use std::time::Duration;

use crate::admin_api::{Erasure, ErasurePhase};
use bytes::Bytes;
use net::rt::Instant;
use node_dataplane::service::register::{Register, Update};
use node_dataplane::service::{ReadError, Service, WriteError, buckets::Missing, expect_outcome};
use node_model::stream::{Outcome, StreamName};
use serde::{Deserialize, Serialize};

/// Why the record cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ErasureError {
    #[error("cannot read the state of the erasure: {0}")]
    Read(#[from] ReadError),
    #[error("cannot store the state of the erasure: {0}")]
    Write(#[from] WriteError),
    #[error("the state of the erasure is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the state of the erasure was rejected: {0}")]
    Rejected(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    version: u64,
    pub(super) erasure: Erasure,
    /// For each group, a log index that follows all deletions and rewrites of the completed phases.
    pub(super) cuts: Vec<u64>,
    /// Identifies the history that the cuts belong to.
    restores: u64,
}

impl Record {
    pub(super) async fn read(service: &Service) -> Result<Self, ErasureError> {
        let deadline = Instant::now() + service.config.http.request_deadline;
        let line = service
            .reader
            .last_line(&StreamName::erasure(), false, deadline)
            .await?;
        Ok(line.map_or_else(|| Ok(Self::default()), |line| serde_json::from_slice(&line))?)
    }

    /// Changes the newest record. After success, its earlier versions are trimmed.
    pub(super) async fn update(service: &Service, change: impl Fn(&mut Self)) -> Result<Self, ErasureError> {
        let register = Register(StreamName::erasure());
        let deadline = Instant::now() + service.config.http.request_deadline;
        let submit = |command| Box::pin(service.write(command, Missing::Made, deadline));
        loop {
            let mut record = Self::read(service).await?;
            change(&mut record);
            // One read must reach the newest version, even if a few earlier ones are not trimmed yet.
            record.erasure.remains.shorten(service.config.http.max_read / 4);
            record.version += 1;
            let line = Bytes::from(serde_json::to_string(&record)? + "\n");
            let outcome = submit(register.append(record.version, line.clone())).await?;
            match register.interpret(&outcome, &line) {
                Update::Stored(trim) => return Ok(submit(*trim).await.map(|_| record)?),
                Update::Conflict => {}
                Update::NoStream => {
                    let created = submit(register.create()).await?;
                    expect_outcome!(created, Outcome::Created { .. } | Outcome::Exists { .. } => ())?;
                }
                Update::Unexpected => return Err(ErasureError::Rejected(format!("{outcome:?}"))),
            }
        }
    }

    /// Whether a new erasure must begin. One that a restore or a forced recovery has interrupted begins again.
    pub(super) fn is_due(&self, now_ms: u64, every: Duration, restores: u64) -> bool {
        match self.erasure.phase {
            Some(_) => self.restores != restores,
            None => self.erasure.requested > self.erasure.number || self.is_older(now_ms, every),
        }
    }

    /// Whether the erasure began more than a period ago, or by a clock that was more than a period ahead.
    pub(super) fn is_older(&self, now_ms: u64, period: Duration) -> bool {
        !period.is_zero() && Duration::from_millis(now_ms.abs_diff(self.erasure.began_ms)) >= period
    }

    /// Begins the next erasure. The previous report is dropped, because it names deleted streams.
    pub(super) fn begin(&mut self, now_ms: u64, restores: u64) {
        self.erasure = Erasure {
            number: self.erasure.number + 1,
            requested: self.erasure.requested,
            phase: Some(ErasurePhase::Deletions),
            began_ms: now_ms,
            erased_before_ms: self.erasure.erased_before_ms,
            ..Erasure::default()
        };
        (self.cuts, self.restores) = (Vec::new(), restores);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_is_due_on_request_after_its_period_and_after_a_restore() {
        let table = [
            // Running, requested number, seconds now, period, restores; due.
            (false, 1, 500, 0, 0, false),
            (false, 2, 100, 0, 0, true),
            (true, 2, 500, 60, 0, false),
            (false, 1, 159, 60, 0, false),
            (false, 1, 160, 60, 0, true),
            (false, 1, 10, 60, 0, true),
            (true, 1, 100, 0, 7, true),
            (false, 1, 100, 0, 7, false),
        ];
        for row @ (is_running, requested, now, every, restores, is_due) in table {
            let mut record = Record::default();
            record.begin(100_000, 0);
            record.erasure.phase.take_if(|_| !is_running);
            record.erasure.requested = requested;
            assert_eq!(
                record.is_due(now * 1000, Duration::from_secs(every), restores),
                is_due,
                "{row:?}"
            );
        }
    }
}
