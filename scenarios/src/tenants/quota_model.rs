//! `quota-accuracy`: a new quota of a random kind is filled, exceeded and freed, and each response is compared with the usage.
//!
//! The documented margin is for concurrent writers and lagging nodes. Here one client writes, and waits until the node has applied each
//! write. So a write that fits must be accepted, and one at a full quota must be rejected, also during faults.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode};
use node::access::Right;
use rand::RngExt;
use rand::seq::SliceRandom;
use sim::cluster::access::USER;

use super::rules::{self, NO_TOKEN};
use super::{CheckResult, Tenants, describe, inconclusive, request, retry_after, violated};
use crate::actor::token_rule;

const NEXT_OFFSET: &str = "stream-next-offset";

/// How often, and after which pause, a node is asked whether it has applied a write.
const POLLS: usize = 20;
const POLL: Duration = Duration::from_millis(50);

/// The table of the rule file that sets a quota.
#[derive(Clone, Copy, Debug)]
enum Holder {
    Bucket,
    Token,
    Anonymous,
    Subject,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resource {
    Streams,
    Stored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    Create,
    Fork,
    Append,
}

/// A quota on the stream `a` and the streams below `in/` of a new bucket, and its usage.
#[derive(Debug)]
struct Quota {
    holder: Holder,
    resource: Resource,
    limit: usize,
    used: usize,
    bucket: String,
    token: String,
    /// The path and the end of each stream in it.
    streams: Vec<(String, Option<HeaderValue>)>,
}

impl Quota {
    fn key(&self) -> &'static str {
        match self.resource {
            Resource::Streams => "streams",
            Resource::Stored => "stored",
        }
    }

    /// Sets the token, and returns the rules.
    fn rules(&mut self) -> String {
        let (bucket, rights) = (&self.bucket, [Right::Read, Right::Append, Right::Create]);
        let on = [format!("={bucket}/a"), format!("{bucket}/in/")];
        let (token, table) = match self.holder {
            Holder::Bucket => (USER.to_owned(), format!("[[bucket]]\nname = {bucket:?}\n")),
            Holder::Token => (bucket.clone(), token_rule(bucket, bucket, &rights, &on, None)),
            Holder::Anonymous => (NO_TOKEN.to_owned(), rules::anonymous(&rights, &on)),
            Holder::Subject => {
                let scopes = rights.map(|right| on.each_ref().map(|on| format!("{}:{on}", right.name())));
                let token = rules::jwt(bucket, &scopes.concat().join(" "), false);
                (token, "[jwt]\n".to_owned())
            }
        };
        self.token = token;
        match self.resource {
            Resource::Streams => format!("{table}streams = {}\n", self.limit),
            Resource::Stored => format!("{table}stored = \"{}B\"\n", self.limit),
        }
    }

    fn cost(&self, write: Write, len: usize) -> usize {
        match self.resource {
            Resource::Streams => usize::from(write != Write::Append),
            Resource::Stored => len,
        }
    }

    fn first(&self) -> String {
        format!("/v1/stream/{}/a", self.bucket)
    }

    fn next(&self) -> String {
        format!("/v1/stream/{}/in/{}", self.bucket, self.streams.len())
    }

    fn violated<T>(&self, request: &str, expected: &str, response: &Response<Bytes>) -> CheckResult<T> {
        let (holder, key, found) = (self.holder, self.key(), describe(response));
        let (used, limit) = (self.used, self.limit);
        violated(format!(
            "{request} at {used} of {limit} `{key}` of a quota ({holder:?}): expected {expected}, got {found}"
        ))
    }

    /// A request of its holder, with a body of this length.
    fn request(&self, line: &str, headers: &[(&str, &str)], len: usize) -> Request<Bytes> {
        request(&self.token, line, headers, &"x".repeat(len))
    }
}

impl Tenants {
    pub(super) async fn check_random_quota(&mut self) -> CheckResult {
        let holders = [Holder::Bucket, Holder::Token, Holder::Anonymous, Holder::Subject];
        let (resource, limit) = match self.rng.random() {
            true => (Resource::Streams, self.rng.random_range(2..5)),
            false => (Resource::Stored, self.rng.random_range(40..2000)),
        };
        let mut quota = Quota {
            holder: self.one_of(holders),
            resource,
            limit,
            used: 0,
            bucket: self.new_name("quota"),
            token: String::new(),
            streams: Vec::new(),
        };
        let installed = self.install_rules(&quota.rules())?;
        let first_node = self.node;
        let checked = self.exercise(&mut quota).await;
        self.node = first_node;
        self.unless_restarted(&installed, checked)
    }

    async fn exercise(&mut self, quota: &mut Quota) -> CheckResult {
        // A neighbouring name does not count. A write with another token does.
        let neighbour = match quota.holder {
            Holder::Bucket => format!("/v1/stream/{}0/a", quota.bucket),
            _ => quota.first() + "b",
        };
        let body = "x".repeat(quota.limit);
        let created = self.succeed(&format!("PUT {neighbour}"), &[], &body).await?;
        self.await_applied(&neighbour, created.headers().get(NEXT_OFFSET))
            .await?;
        let created = self.succeed(&format!("PUT {}", quota.first()), &[], "x").await?;
        self.record(quota, quota.first(), &created, 1).await?;
        while quota.used < quota.limit {
            let left = quota.limit - quota.used;
            let (write, len) = match quota.resource {
                Resource::Streams => (self.one_of([Write::Create, Write::Fork, Write::Append]), 10),
                Resource::Stored => (
                    self.one_of([Write::Create, Write::Append]),
                    self.one_of([left, left, left - 1, left / 2]).max(1),
                ),
            };
            self.write(quota, write, len).await?;
        }
        let mut writes = [Write::Create, Write::Fork, Write::Append];
        writes.shuffle(&mut self.rng);
        for write in writes {
            self.write(quota, write, 1).await?;
        }
        self.check_writes_without_growth(quota).await?;
        if self.rng.random() {
            // The quota applies to the whole cluster.
            self.choose_next_node();
            for (path, end) in &quota.streams {
                self.await_applied(path, end.as_ref()).await?;
            }
        }
        let rejected = self.write(quota, Write::Create, 1).await?;
        if self.rng.random_bool(0.3) {
            self.free(quota).await?;
            self.cluster.sleep(retry_after(&rejected)?).await;
            self.write(quota, Write::Create, 1).await?;
        }
        Ok(())
    }

    /// Sends a write that either fits into the quota, or finds it full.
    async fn write(&self, quota: &mut Quota, write: Write, len: usize) -> CheckResult<Response<Bytes>> {
        let source = quota.first();
        let (method, path, headers) = match write {
            Write::Create => ("PUT", quota.next(), Vec::new()),
            Write::Fork => ("PUT", quota.next(), vec![("stream-forked-from", &*source)]),
            Write::Append => ("POST", quota.first(), Vec::new()),
        };
        let line = format!("{method} {path}");
        let response = self.call(quota.request(&line, &headers, len)).await?;
        let (what, cost) = (format!("{write:?} of {len} bytes"), quota.cost(write, len));
        if quota.used + cost <= quota.limit {
            if !response.status().is_success() {
                return quota.violated(&what, "success", &response);
            }
            self.record(quota, path, &response, cost).await?;
            return Ok(response);
        }
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let error = &body["error"];
        let names_quota =
            error["code"] == "quota_exceeded" && error["quota"] == quota.key() && error["limit"] == quota.limit;
        if response.status() != StatusCode::TOO_MANY_REQUESTS || !names_quota {
            return quota.violated(&what, "429 quota_exceeded", &response);
        }
        let head = self.call(request(USER, &format!("HEAD {path}"), &[], "")).await?;
        let end = quota.streams.iter().find(|(known, _)| *known == path);
        if head.headers().get(NEXT_OFFSET) != end.and_then(|(_, end)| end.as_ref()) {
            return quota.violated(&format!("HEAD after a rejected {what}"), "no change", &head);
        }
        Ok(response)
    }

    async fn check_writes_without_growth(&self, quota: &Quota) -> CheckResult {
        let (last, _) = quota.streams.last().expect("the first stream exists");
        let mut table = vec![
            (format!("PUT {}", quota.first()), &[][..], 1, StatusCode::OK),
            (format!("POST {}", quota.next()), &[][..], 1, StatusCode::NOT_FOUND),
        ];
        if quota.streams.len() > 1 {
            let close = &[("stream-closed", "true")][..];
            table.push((format!("POST {last}"), close, 0, StatusCode::NO_CONTENT));
        }
        for (line, headers, len, status) in table {
            let response = self.call(quota.request(&line, headers, len)).await?;
            if response.status() != status {
                return quota.violated(&line, status.as_str(), &response);
            }
        }
        Ok(())
    }

    /// Deletes a stream, or trims one.
    async fn free(&self, quota: &mut Quota) -> CheckResult {
        let (path, end) = quota.streams.pop().expect("the first stream exists");
        quota.used -= 1;
        if quota.streams.is_empty() {
            let end = end.as_ref().and_then(|end| end.to_str().ok()).unwrap_or_default();
            for resource in ["snapshot", "retention"] {
                self.succeed(&format!("PUT /{}/a/{resource}/{end}", quota.bucket), &[], "y")
                    .await?;
            }
            // Only a linearizable read shows that the node has applied it.
            return self.succeed(&format!("HEAD {path}"), &[], "").await.map(drop);
        }
        self.succeed(&format!("DELETE {path}"), &[], "").await?;
        self.await_applied(&path, None).await
    }

    async fn record(&self, quota: &mut Quota, path: String, response: &Response<Bytes>, cost: usize) -> CheckResult {
        let end = response.headers().get(NEXT_OFFSET).cloned();
        self.await_applied(&path, end.as_ref()).await?;
        quota.used += cost;
        match quota.streams.iter_mut().find(|(known, _)| *known == path) {
            Some((_, known)) => *known = end,
            None => quota.streams.push((path, end)),
        }
        Ok(())
    }

    /// Waits until the replica of the current node has a stream with this end, or no such stream.
    async fn await_applied(&self, path: &str, end: Option<&HeaderValue>) -> CheckResult {
        for _ in 0..POLLS {
            let head = request(USER, &format!("HEAD {path}?consistency=local"), &[], "");
            if self.call(head).await?.headers().get(NEXT_OFFSET) == end {
                return Ok(());
            }
            self.cluster.sleep(POLL).await;
        }
        inconclusive(format!("the node lags in {path}"))
    }
}
