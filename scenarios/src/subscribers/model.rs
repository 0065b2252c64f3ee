//! What the API reference promises about a subscription that has one client. Pure.
//!
//! The model interprets the JSON that the client sends, and returns a pattern for the response (see [`matches()`]), in
//! which the field `http` is the status. The server chooses the streams of a wake, so a wake is checked, not predicted.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// In a pattern: any value, or none.
const ANY: &str = "*";

/// The length of every message. An odd offset is inside of one.
pub(super) const MESSAGE_LEN: u64 = 2;

/// A delay that outlasts the model.
pub(super) const LONG_DELAY_MS: u64 = 3_600_000;

/// Leases differ by multiples of this, which outlasts the model. So the length of one shows which setting renewed it.
pub(super) const LEASE_STEP_MS: u64 = 100_000;

/// The shortest first backoff: 1 s, less its jitter.
const BACKOFF_MS_MIN: u64 = 800;

/// Why a stream is in no wake.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Wait {
    #[default]
    None,
    /// It lasts at least until this time, and ends unseen.
    Backoff(u64),
    LongDelay,
    Parked,
}

/// The failures of a stream since its last progress.
#[derive(Clone, Default)]
struct Failures {
    own: u64,
    interruptions: u64,
    wait: Wait,
    error: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Link {
    pub(super) incarnation: String,
    pub(super) acked: u64,
    pub(super) tail: u64,
    pub(super) is_explicit: bool,
    pub(super) is_closed: bool,
    /// Only with `wake_on_close`.
    has_pending_close: bool,
    is_suspended: bool,
    /// Counts the changes after which an earlier wake cannot acknowledge the stream.
    version: u64,
    failures: Failures,
}

#[derive(Clone)]
pub(super) struct Wake {
    /// The response to the claim, or the body of the webhook.
    pub(super) body: Value,
    /// The body of the claim.
    claim: Value,
    /// Its streams when it began.
    pub(super) listed: BTreeMap<String, Link>,
    pub(super) is_exclusive: bool,
    has_progress: bool,
    lease_ms: u64,
    /// The body of the last callback with `if_response`.
    provisional: Option<Value>,
    /// Whether the receiver has responded that it calls back.
    is_accepted: bool,
}

#[derive(Default)]
pub(super) struct Model {
    /// The body of the `PUT`, with later changes.
    pub(super) config: Value,
    pub(super) links: BTreeMap<String, Link>,
    /// Those in flight, by generation.
    pub(super) wakes: BTreeMap<u64, Wake>,
    pub(super) is_paused: bool,
    /// The time before the current request was sent.
    pub(super) now_ms: u64,
    /// If the subscription as a whole may back off: at least until this time.
    backoff_ms: Option<u64>,
    /// The wakes that have failed without a report.
    silent_failures: u64,
    /// The generation and the fence of the wake that was checked last.
    last_wake: (u64, String),
}

/// Whether a value has the fields of a pattern, where `null` means absent. The order of an array is ignored.
pub(super) fn matches(value: &Value, pattern: &Value) -> bool {
    match (value, pattern) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, field)| matches(&value[name], field)),
        (Value::Array(items), Value::Array(patterns)) => {
            let is_found = |pattern| items.iter().any(|item| matches(item, pattern));
            items.len() == patterns.len() && patterns.iter().all(is_found)
        }
        _ => pattern == ANY || value == pattern,
    }
}

pub(super) fn error(status: u16, code: &str) -> Value {
    json!({ "http": status, "error": { "code": code } })
}

pub(super) fn offset_text(offset: u64) -> String {
    format!("{offset:020}")
}

pub(super) fn merge(object: &mut Value, fields: Value) {
    for (name, value) in fields.as_object().expect("an object") {
        object[name] = value.clone();
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The stream of an entry in `acks`, `failed` or `streams`.
fn path_of(item: &Value) -> Option<&str> {
    Some(item["stream"].as_str().or(item["path"].as_str())?.trim_matches('/'))
}

/// The entry for a stream: one that names it, or else one that names none.
fn entry_of<'a>(list: &'a Value, path: &str) -> Option<&'a Value> {
    let find = |path| items(list).iter().find(|item| path_of(item) == path);
    find(Some(path)).or(find(None))
}

fn is_contradictory(failure: &Value) -> bool {
    failure["park"] == true && (failure["interrupted"] == true || !failure["delay_ms"].is_null())
}

impl Link {
    pub(super) fn is_pending(&self) -> bool {
        self.acked < self.tail || self.has_pending_close
    }

    fn wait(&self) -> Wait {
        if self.is_suspended {
            Wait::Parked
        } else {
            self.failures.wait
        }
    }

    fn has_failed(&self) -> bool {
        self.failures.own + self.failures.interruptions > 0
    }

    /// Moves the cursor as an operator does, or a recreation of the stream.
    pub(super) fn restart(&mut self, acked: u64, has_pending_close: bool) {
        (self.acked, self.has_pending_close) = (acked, has_pending_close);
        self.failures = Failures::default();
        self.version += 1;
    }

    /// The offset in an entry of `acks`; `None` if it is of another incarnation.
    fn offset(&self, ack: &Value) -> Option<u64> {
        let text = ack["offset"].as_str()?;
        match text.split_once('~').unwrap_or((text, &self.incarnation)) {
            (_, incarnation) if incarnation != self.incarnation => None,
            ("now", _) => Some(self.tail),
            ("-1", _) => Some(0),
            (offset, _) => offset.parse().ok(),
        }
    }

    /// An offset as the server shows it.
    pub(super) fn printed(&self, offset: u64) -> String {
        format!("{}~{}", offset_text(offset), self.incarnation)
    }

    /// The fields that every list of streams has.
    fn entry(&self, path: &str) -> Value {
        let link_type = if self.is_explicit { "explicit" } else { "glob" };
        json!({ "path": path, "link_type": link_type, "acked_offset": self.printed(self.acked) })
    }
}

impl Model {
    pub(super) fn is_webhook(&self) -> bool {
        self.config["type"] == "webhook"
    }

    fn concurrency(&self) -> usize {
        self.config["concurrency"].as_u64().unwrap_or(1) as usize
    }

    fn lease_ms(&self) -> u64 {
        self.config["lease_ttl_ms"].as_u64().expect("the client sets it")
    }

    fn has_vacancy(&self) -> bool {
        self.wakes.len() < self.concurrency() && self.wakes.values().all(|wake| !wake.is_exclusive)
    }

    fn is_free(&self, path: &str) -> bool {
        self.wakes.values().all(|wake| !wake.listed.contains_key(path))
    }

    fn pending(&self) -> impl Iterator<Item = (&String, &Link)> {
        self.links.iter().filter(|(_, link)| link.is_pending())
    }

    fn count(&self, is_counted: impl Fn(&Link) -> bool) -> usize {
        self.pending().filter(|(_, link)| is_counted(link)).count()
    }

    /// Whether a stream may become ready at any moment.
    pub(super) fn has_backoffs(&self) -> bool {
        self.count(|link| matches!(link.wait(), Wait::Backoff(_))) > 0
    }

    fn has_ready_stream(&self) -> bool {
        let is_ready = |(path, link): (&String, &Link)| link.wait() == Wait::None && self.is_free(path);
        self.has_vacancy() && self.pending().any(is_ready)
    }

    /// Whether a wake must begin. More than `concurrency` + 1 silent failures may pause the subscription.
    pub(super) fn is_due(&self) -> bool {
        !self.is_paused && self.backoff_ms.is_none() && self.silent_failures <= 2 && self.has_ready_stream()
    }

    /// The pattern of a response to a claim that begins no wake; `None` if it must begin one.
    pub(super) fn claim(&mut self, claim: &Value) -> Option<Value> {
        let lease_ms = self.lease_ms();
        let is_repeated = |wake: &&mut Wake| wake.claim == *claim && claim["claim_id"].is_string();
        if let Some(wake) = self.wakes.values_mut().find(is_repeated) {
            wake.lease_ms = lease_ms;
            return Some(json!({ "http": 200, "wake_id": wake.body["wake_id"], "fence": wake.body["fence"] }));
        }
        let (pending, parked) = (self.count(|_| true), self.count(|link| link.wait() == Wait::Parked));
        let error = match self.wakes.first_key_value() {
            Some((generation, oldest)) if !self.has_vacancy() => {
                json!({ "code": "ALREADY_CLAIMED", "generation": generation, "current_holder": oldest.claim["worker"] })
            }
            _ if self.is_due() => return None,
            _ if pending == 0 => json!({ "code": "NO_PENDING_WORK", "pending_streams": null }),
            _ => json!({ "code": "NO_PENDING_WORK", "pending_streams": pending, "parked_streams": parked }),
        };
        Some(json!({ "http": 409, "error": error }))
    }

    /// Checks a new wake, and returns the time before which it must not begin.
    pub(super) fn begin(&mut self, body: &Value, claim: &Value) -> Result<u64, String> {
        let is_exclusive = self.concurrency() == 1;
        let (mut listed, mut entries) = (BTreeMap::new(), Vec::new());
        let mut not_before_ms = self.backoff_ms.unwrap_or(0);
        for path in items(&body["streams"]).iter().filter_map(path_of) {
            let link = self.links.get(path).filter(|_| self.is_free(path));
            let link = link.filter(|link| link.is_pending() || is_exclusive && link.is_explicit);
            let link = link.ok_or_else(|| format!("{path} is idle, unknown or in another wake"))?;
            match link.wait() {
                Wait::None => {}
                Wait::Backoff(until_ms) => not_before_ms = not_before_ms.max(until_ms),
                Wait::LongDelay | Wait::Parked => return Err(format!("{path} is delayed or parked")),
            }
            let mut entry = link.entry(path);
            entry["tail_offset"] = link.printed(link.tail).into();
            entry["has_pending"] = link.is_pending().into();
            entry["attempt"] = (link.failures.own + 1).into();
            entry["closed"] = json!(link.has_pending_close.then_some(true));
            entries.push(entry);
            listed.insert(path.to_owned(), link.clone());
        }
        let (lease_ms, max_attempts) = (self.lease_ms(), &self.config["max_attempts"]);
        let pattern = json!({ "streams": entries, "lease_ttl_ms": lease_ms, "max_attempts": max_attempts });
        if !matches(body, &pattern) {
            return Err(format!("expected {pattern}"));
        }
        let max_streams = self.config["max_streams"].as_u64();
        let max_streams = max_streams.unwrap_or(if is_exclusive { 1000 } else { 1 });
        if !self.has_vacancy() || listed.len() as u64 > max_streams || !listed.values().any(Link::is_pending) {
            return Err("it exceeds a limit, or has no work".into());
        }
        // Webhooks may overtake each other.
        let generation = body["generation"].as_u64().unwrap_or(0);
        let fence = body["fence"].as_str().unwrap_or_default().to_owned();
        let order = generation.cmp(&self.last_wake.0);
        if order.is_eq() || order != fence.cmp(&self.last_wake.1) || fence.len() != 41 {
            return Err(format!("its fence does not fit that of {:?}", self.last_wake));
        }
        self.last_wake = (generation, fence);
        for path in listed.keys() {
            self.link(path).failures.wait = Wait::None;
        }
        let wake = Wake {
            body: body.clone(),
            claim: claim.clone(),
            listed,
            is_exclusive,
            has_progress: false,
            lease_ms,
            provisional: None,
            is_accepted: false,
        };
        self.wakes.insert(generation, wake);
        Ok(not_before_ms)
    }

    /// A request to `ack`, `callback` or `release` with the token of this generation.
    pub(super) fn report(&mut self, generation: u64, is_release: bool, body: &Value) -> Value {
        let (failed, is_provisional) = (items(&body["failed"]), !body["if_response"].is_null());
        let acks = if is_release { &[] } else { items(&body["acks"]) };
        let is_end = is_release || body["done"] == true;
        let is_failed = |ack| path_of(ack).is_some_and(|path| entry_of(&body["failed"], path).is_some());
        if failed.iter().any(|failure| !is_end || is_contradictory(failure))
            || is_provisional && !(is_end && self.is_webhook() && acks.iter().all(is_failed))
        {
            return error(400, "INVALID_REQUEST");
        }
        let is_named = |wake: &&Wake| ["wake_id", "generation"].iter().all(|it| wake.body[it] == body[it]);
        let Some(mut wake) = self.wakes.get(&generation).filter(is_named).cloned() else {
            return error(409, "FENCED");
        };
        let is_invalid = |ack: &Value| {
            let Some((path, listed)) = path_of(ack).and_then(|path| wake.listed.get_key_value(path)) else {
                return !is_provisional;
            };
            let link = &self.links[path];
            let offset = link.offset(ack).filter(|_| link.incarnation == listed.incarnation);
            let is_binding = !is_provisional && link.version == listed.version;
            offset.is_some_and(|offset| {
                let is_inside = offset < link.tail && offset % MESSAGE_LEN > 0;
                is_inside || is_binding && !(link.acked..=link.tail).contains(&offset)
            })
        };
        if acks.iter().any(is_invalid) || wake.is_outside(failed) {
            return error(409, "INVALID_OFFSET");
        }
        wake.lease_ms = self.lease_ms();
        if is_provisional {
            wake.provisional = Some(body.clone());
        }
        self.wakes.insert(generation, wake);
        if is_provisional {
            self.confirm(generation);
        } else {
            self.acknowledge(generation, |path, link, _| {
                link.offset(acks.iter().find(|ack| path_of(ack) == Some(path))?)
            });
            if is_end {
                self.finish(generation, &body["failed"], !is_release);
            }
        }
        let next_wake = match self.wakes.is_empty() {
            _ if self.is_paused || !is_end => json!(false),
            true => json!(self.count(|link| link.wait() != Wait::Parked) > 0),
            false if self.has_backoffs() => json!(ANY),
            false => json!(self.has_ready_stream()),
        };
        let failed = (!failed.is_empty()).then_some(failed.len());
        match is_release {
            true => json!({ "http": 204 }),
            false => json!({ "http": 200, "ok": true, "next_wake": next_wake, "failed": failed }),
        }
    }

    /// The response to a webhook. `Retry-After` is in seconds.
    pub(super) fn respond(&mut self, generation: u64, status: u16, retry_after: Option<u64>, body: &Value) {
        let Some(wake) = self.wakes.get_mut(&generation) else {
            return;
        };
        let (failed, acks) = (items(&body["failed"]), items(&body["acks"]));
        let is_inside = |(path, listed): (&String, &Link)| {
            let link = &self.links[path];
            let offset = entry_of(&body["acks"], path).and_then(|ack| link.offset(ack));
            let is_new = |offset| link.incarnation == listed.incarnation && (link.acked..listed.tail).contains(&offset);
            offset.is_some_and(|offset| is_new(offset) && offset % MESSAGE_LEN > 0)
        };
        let is_invalid = failed.iter().any(is_contradictory)
            || wake.is_outside(failed)
            || wake.is_outside(acks)
            || wake.listed.iter().any(is_inside);
        match status {
            200..300 if status == 204 || body["done"] != true => {
                wake.is_accepted = true;
                self.confirm(generation);
            }
            200..300 if is_invalid => self.end(generation, &Value::Null, Some(json!({}))),
            200..300 => {
                let provisional = wake.provisional.take().filter(|_| failed.is_empty() && acks.is_empty());
                self.complete(generation, provisional.as_ref().unwrap_or(body));
            }
            _ if status == 429 || retry_after.is_some() => {
                let delay_ms = retry_after.map_or(BACKOFF_MS_MIN, |seconds| seconds * 1000);
                self.backoff_ms = self.backoff_ms.max(Some(self.now_ms + delay_ms));
                self.end(generation, &Value::Null, None);
            }
            413 if wake.listed.len() > 1 => self.end(generation, &Value::Null, None),
            300..=399 | 401 | 403..=405 | 408 | 502.. => self.interrupt(generation),
            _ => self.end(generation, &Value::Null, Some(json!({}))),
        }
    }

    /// Applies a provisional result that any 2xx confirms, once there are both.
    fn confirm(&mut self, generation: u64) {
        let wake = &self.wakes[&generation];
        let is_confirmed = |result: &Value| wake.is_accepted && result["if_response"] == "2xx";
        if let Some(result) = wake.provisional.clone().filter(is_confirmed) {
            self.complete(generation, &result);
        }
    }

    /// Applies a response with `done`, or a provisional result.
    fn complete(&mut self, generation: u64, result: &Value) {
        self.acknowledge(generation, |path, link, listed| match entry_of(&result["acks"], path) {
            Some(ack) => Some(link.offset(ack)?.min(listed.tail)),
            None => entry_of(&result["failed"], path).is_none().then_some(listed.tail),
        });
        self.finish(generation, &result["failed"], true);
    }

    /// Advances cursors. `offset_of` gets each stream of the wake with its link, as that is now and as it was listed.
    fn acknowledge(&mut self, generation: u64, offset_of: impl Fn(&str, &Link, &Link) -> Option<u64>) {
        let wake = self.wakes.get_mut(&generation).expect("it is in flight");
        for (path, listed) in &wake.listed {
            let link = self.links.get_mut(path).expect("no link is removed");
            let offset = offset_of(path, link, listed).filter(|_| link.version == listed.version);
            if let Some(offset) = offset.filter(|offset| *offset > link.acked) {
                (link.acked, link.failures) = (offset, Failures::default());
                wake.has_progress = true;
            }
        }
    }

    /// Ends a wake on which its consumer has reported.
    fn finish(&mut self, generation: u64, failed: &Value, acks_closes: bool) {
        let wake = self.wakes.get_mut(&generation).expect("it is in flight");
        for (path, listed) in wake.listed.iter().filter(|(_, listed)| listed.has_pending_close) {
            let link = self.links.get_mut(path).expect("no link is removed");
            let is_finished = link.version == listed.version && link.acked == link.tail;
            if acks_closes && is_finished && entry_of(failed, path).is_none() {
                (link.has_pending_close, link.failures) = (false, Failures::default());
                wake.has_progress = true;
            }
        }
        self.end(generation, failed, Some(json!({})));
    }

    /// Ends a wake with a failure that may have another cause than its streams.
    pub(super) fn interrupt(&mut self, generation: u64) {
        self.end(generation, &Value::Null, Some(json!({ "interrupted": true })));
    }

    /// Whether an interruption of a wake may count, because a stream may be a suspect by then.
    pub(super) fn may_have_suspect(&self, wake: &Wake) -> bool {
        wake.listed
            .keys()
            .any(|path| self.links[path].failures.interruptions > 0)
    }

    /// Ends a wake. If it has neither progress nor a report, its only unfinished stream has the `implied` failure.
    fn end(&mut self, generation: u64, failed: &Value, implied: Option<Value>) {
        let wake = self.wakes.remove(&generation).expect("it is in flight");
        let mut left = wake.listed;
        left.retain(|path, listed| self.links[path].is_pending() && self.links[path].version == listed.version);
        let mut unfinished = left.clone();
        unfinished.retain(|path, listed| self.links[path].acked < listed.tail || listed.has_pending_close);
        let is_silent = items(failed).is_empty() && !wake.has_progress;
        self.silent_failures += u64::from(is_silent);
        let implied = implied.filter(|_| is_silent && unfinished.len() == 1);
        for path in left.keys() {
            let applies = |failure: &&Value| unfinished.contains_key(path) || path_of(failure).is_some();
            if let Some(failure) = entry_of(failed, path).or(implied.as_ref()).filter(applies) {
                self.fail(path, failure);
            }
        }
    }

    fn fail(&mut self, path: &str, failure: &Value) {
        let (now_ms, max_attempts) = (self.now_ms, self.config["max_attempts"].as_u64());
        // The first retry of a pull-wake is immediate.
        let free = u64::from(!self.is_webhook());
        let failures = &mut self.link(path).failures;
        let counts = failure["interrupted"] != true;
        failures.own += u64::from(counts);
        failures.interruptions += u64::from(!counts);
        failures.error = failure["error"].as_str().map(|text| text.chars().take(256).collect());
        let is_exhausted = counts && max_attempts.is_some_and(|limit| failures.own >= limit);
        let retries = failures.own + failures.interruptions - free;
        failures.wait = match (failure["delay_ms"].as_u64(), retries) {
            _ if is_exhausted || failure["park"] == true => Wait::Parked,
            (Some(0), _) | (None, 0) => Wait::None,
            (Some(LONG_DELAY_MS), _) => Wait::LongDelay,
            (Some(delay_ms), _) => Wait::Backoff(now_ms + delay_ms),
            (None, count) => Wait::Backoff(now_ms + (BACKOFF_MS_MIN << (count - 1).min(5))),
        };
    }

    pub(super) fn link(&mut self, path: &str) -> &mut Link {
        self.links.get_mut(path).expect("no link is removed")
    }

    pub(super) fn close(&mut self, path: &str) {
        let wakes_on_close = self.config["wake_on_close"] == true;
        let link = self.link(path);
        (link.is_closed, link.has_pending_close) = (true, wakes_on_close);
    }

    /// A seek, or a position that is set.
    pub(super) fn seek(&mut self, path: &str, offset: u64, acks_close: bool) {
        let wakes_on_close = self.config["wake_on_close"] == true;
        let link = self.link(path);
        let is_finished = acks_close && offset >= link.tail;
        link.restart(offset.min(link.tail), wakes_on_close && link.is_closed && !is_finished);
        link.is_suspended = false;
    }

    /// An entry of a `POST` to `positions`. A release advances only a pending stream: another may have no link yet.
    pub(super) fn position(&mut self, path: &str, action: &str, offset: u64, acks_close: bool) {
        let link = self.links[path].clone();
        match action {
            "suspend" => {
                self.link(path).restart(link.acked, link.has_pending_close);
                self.link(path).is_suspended = true;
            }
            "set" => self.seek(path, offset, acks_close),
            "release" if link.is_suspended => {
                self.seek(path, offset.max(link.acked), acks_close || !link.has_pending_close)
            }
            "cancel" if link.is_suspended && !link.is_pending() => self.seek(path, link.acked, true),
            _ => {}
        }
    }

    /// A `retry` of these streams, or of all that wait. Returns their number.
    pub(super) fn retry(&mut self, streams: &Value) -> usize {
        (self.backoff_ms, self.silent_failures) = (None, 0);
        let is_retried = |(path, link): &(&String, &mut Link)| match streams.as_array() {
            Some(streams) => link.has_failed() && streams.contains(&json!(path)),
            None => link.failures.wait != Wait::None,
        };
        let retried = self.links.iter_mut().filter(is_retried);
        retried.map(|(_, link)| link.failures = Failures::default()).count()
    }

    /// A `PATCH`. A new URL ends every backoff.
    pub(super) fn change(&mut self, changes: &Value) {
        if changes.get("webhook").is_some_and(|new| *new != self.config["webhook"]) {
            (self.backoff_ms, self.silent_failures) = (None, 0);
            let waits = self.links.values_mut().map(|link| &mut link.failures.wait);
            waits
                .filter(|wait| **wait != Wait::Parked)
                .for_each(|wait| *wait = Wait::None);
        }
        merge(&mut self.config, changes.clone());
    }

    /// The pattern of the configuration, in which defaults are omitted.
    fn configuration(&self) -> Value {
        let mut pattern = json!({ "http": 200, "has_more": false, "paused": self.is_paused.then_some(true) });
        let defaults = [json!("now"), json!(false)];
        for name in [
            "type",
            "pattern",
            "webhook",
            "wake_stream",
            "lease_ttl_ms",
            "max_streams",
            "max_attempts",
        ] {
            pattern[name] = self.config[name].clone();
        }
        for name in ["description", "start", "wake_on_close"] {
            pattern[name] = json!(Some(&self.config[name]).filter(|value| !defaults.contains(value)));
        }
        pattern
    }

    /// The pattern of `GET {id}`, or of `GET {id}/positions`.
    pub(super) fn description(&self, has_positions: bool) -> Value {
        let entry = |(path, link): (&String, &Link)| {
            let mut entry = link.entry(path);
            if has_positions {
                let has_close = link.is_closed && self.config["wake_on_close"] == true;
                entry["acked_offset"] = offset_text(link.acked).into();
                entry["incarnation"] = link.incarnation.as_str().into();
                entry["close_acked"] = (has_close && !link.has_pending_close).into();
            }
            entry
        };
        let mut pattern = self.configuration();
        pattern["streams"] = self.links.iter().map(entry).collect();
        pattern["concurrency"] = json!(Some(self.concurrency()).filter(|concurrency| *concurrency > 1));
        let has_failed = self.count(Link::has_failed) > 0;
        pattern["status"] = json!(if has_failed { "failed" } else { ANY });
        pattern
    }

    /// The pattern of `GET {id}/status`. The client adds `lease_ms` to each wake.
    pub(super) fn status(&self) -> Value {
        let stream = |(path, link): (&String, &Link)| {
            json!({
                "path": path, "acked_offset": link.printed(link.acked), "tail_offset": link.printed(link.tail),
                "pending_bytes": link.tail - link.acked, "closed": link.has_pending_close.then_some(true),
                "failed_attempts": link.failures.own, "parked": link.wait() == Wait::Parked,
                "interruptions": link.has_failed().then_some(link.failures.interruptions),
                "last_error": link.failures.error.as_deref().unwrap_or(ANY),
            })
        };
        let wake = |(generation, wake): (&u64, &Wake)| {
            json!({
                "generation": generation, "worker": wake.claim["worker"], "streams": wake.listed.len(),
                "lease_ms": wake.lease_ms / LEASE_STEP_MS * LEASE_STEP_MS,
            })
        };
        let mut pattern = self.configuration();
        pattern["concurrency"] = self.concurrency().into();
        pattern["pending_streams"] = self.count(|_| true).into();
        pattern["pending_bytes"] = json!(self.pending().map(|(_, it)| it.tail - it.acked).sum::<u64>());
        pattern["failing_streams"] = self.count(Link::has_failed).into();
        pattern["parked_streams"] = self.count(|link| link.wait() == Wait::Parked).into();
        pattern["wakes_in_flight"] = self.wakes.len().into();
        pattern["wakes"] = self.wakes.iter().map(wake).collect();
        pattern["oldest_streams"] = self.pending().map(stream).collect();
        if !self.has_backoffs() {
            let deferred = self.pending().filter(|(_, link)| link.wait() != Wait::None);
            pattern["deferred_streams"] = deferred.map(stream).collect();
        }
        pattern
    }
}

impl Wake {
    /// Whether an entry of `acks` or `failed` names a stream that it does not list.
    fn is_outside(&self, entries: &[Value]) -> bool {
        let mut paths = entries.iter().filter_map(path_of);
        paths.any(|path| !self.listed.contains_key(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A subscription with two pending messages in the stream `a`.
    fn model(kind: &str) -> Model {
        let link = Link {
            incarnation: "7".into(),
            tail: 4,
            ..Link::default()
        };
        Model {
            config: json!({ "type": kind, "lease_ttl_ms": 1000, "max_attempts": 2 }),
            links: [("a".to_owned(), link)].into(),
            ..Model::default()
        }
    }

    fn wake(generation: u64, attempt: u64) -> Value {
        let link = Link {
            incarnation: "7".into(),
            ..Link::default()
        };
        let mut stream = json!({ "tail_offset": link.printed(4), "has_pending": true });
        merge(&mut stream, link.entry("a"));
        stream["attempt"] = attempt.into();
        json!({
            "wake_id": "w", "generation": generation, "fence": format!("f{generation:040}"), "streams": [stream],
            "lease_ttl_ms": 1000, "max_attempts": 2,
        })
    }

    #[test]
    fn a_response_with_entries_replaces_a_provisional_result() {
        let failed = json!([{ "stream": "a" }]);
        let acks = json!([{ "stream": "a", "offset": "now" }]);
        for (if_response, status, body, acked) in [
            ("done", 200, json!({ "done": true, "acks": [] }), 2),
            ("done", 200, json!({ "done": true, "failed": failed }), 0),
            ("done", 200, json!({ "done": true, "acks": acks }), 4),
            ("done", 200, json!("ok"), 0),
            ("2xx", 200, json!("ok"), 2),
            ("2xx", 500, json!({ "done": true }), 0),
        ] {
            let mut model = model("webhook");
            assert_eq!(model.begin(&wake(1, 1), &Value::Null), Ok(0));
            let result = json!({
                "wake_id": "w", "generation": 1, "done": true, "if_response": if_response, "failed": failed,
                "acks": [{ "stream": "a", "offset": "2" }],
            });
            assert_eq!(model.report(1, false, &result)["http"], 200);
            model.respond(1, status, None, &body);
            assert_eq!(model.links["a"].acked, acked, "{if_response} {status} {body}");
        }
    }

    #[test]
    fn a_wake_needs_a_free_stream_that_is_not_parked_and_its_attempt_number() {
        let mut model = model("pull-wake");
        for attempt in 1..=2 {
            assert!(model.begin(&wake(attempt, attempt + 1), &Value::Null).is_err());
            assert_eq!(model.begin(&wake(attempt, attempt), &Value::Null), Ok(0));
            assert!(model.begin(&wake(9, attempt), &Value::Null).is_err());
            let release = json!({ "wake_id": "w", "generation": attempt });
            assert_eq!(model.report(attempt, true, &release)["http"], 204);
            assert_eq!(model.report(attempt, true, &release), error(409, "FENCED"));
        }
        assert!(model.begin(&wake(3, 3), &Value::Null).is_err());
        assert_eq!(model.retry(&Value::Null), 1);
        assert_eq!(model.begin(&wake(3, 1), &Value::Null), Ok(0));
    }

    #[test]
    fn a_pattern_fixes_its_fields_and_the_items_of_an_array() {
        let pattern = json!({ "absent": null, "any": ANY, "items": [1, 2] });
        assert!(matches(&json!({ "items": [2, 1], "other": 0 }), &pattern));
        for value in [
            json!({ "items": [1, 2], "absent": 0 }),
            json!({ "items": [1, 1] }),
            json!({ "items": [1, 2, 3] }),
        ] {
            assert!(!matches(&value, &pattern), "{value}");
        }
    }
}
