//! `pagination-completeness`: pages backwards from the tail, each on another node, and then the same range forwards.

use http::StatusCode;
use rand::RngExt;

use super::client::{Call, Client, Reply};
use super::observations::Source;
use super::records::{FORKS, PERMANENT, Position, RECREATED, is_json};
use super::violation::{CheckResult, PAGES};

/// How many pages are read in a row.
const PAGES_MAX: usize = 4;

/// The size of a forward read. Each append may be an object of its own, which takes a request.
const FORWARD_BYTES: u64 = 2000;

/// The parameters that all pages of one reader share.
struct Paging {
    count: usize,
    max_bytes: Option<u64>,
    envelope: bool,
}

/// A response with data.
pub(super) struct Page {
    pub(super) source: Source,
    pub(super) earliest: u64,
    pub(super) start: u64,
    pub(super) end: Position,
    records: usize,
}

impl Client {
    /// Any stream that may exist, with a preference for forks.
    pub(super) fn any_stream(&mut self) -> String {
        let forks = self.observations().existing(FORKS);
        let others = PERMANENT.iter().chain(&RECREATED).map(|name| (*name).to_owned());
        self.one_of(&[others.collect(), forks.clone(), forks].concat())
    }

    pub(super) async fn read_pages(&mut self, stream: &str) -> CheckResult {
        let paging = Paging {
            count: self.one_of(&[1, 2, 3, 7, 20]),
            max_bytes: self.rng.random_bool(0.3).then(|| self.rng.random_range(1..600)),
            envelope: is_json(stream) && self.rng.random_bool(0.8),
        };
        let mut oldest: Option<Page> = None;
        for _ in 0..PAGES_MAX {
            let Some(page) = self.read_page(stream, &paging, oldest.as_ref()).await? else {
                break;
            };
            let is_first = page.start == page.earliest;
            oldest = Some(page);
            if is_first {
                break;
            }
        }
        let Some(Page { start, source, .. }) = oldest else {
            return Ok(());
        };
        let node = self.any_node();
        self.read_forward(node, stream, start, Some(source.token)).await
    }

    /// The page before `newer`, or the last one; `None` if it is gone.
    async fn read_page(&mut self, stream: &str, paging: &Paging, newer: Option<&Page>) -> CheckResult<Option<Page>> {
        let mut target = format!("{stream}?tail={}", paging.count);
        target.extend(newer.map(|newer| format!("&before={:020}", newer.start)));
        target.extend(paging.max_bytes.map(|limit| format!("&max_bytes={limit}")));
        target.extend(paging.envelope.then_some("&envelope=true"));
        let token = newer.map(|newer| newer.source.token.as_str());
        let call = Call::to(PAGES, "GET", &target);
        let reply = self.call_any(call.header_if("Stream-Incarnation", token)).await?;
        if self.is_gone(&reply, stream, token, newer.map(|newer| newer.start))? {
            return Ok(None);
        }
        let page = self.parse_page(&reply, stream, None, paging.envelope)?;
        let problem = self.problem_of(&page, paging, newer).or_else(|| {
            let is_complete = reply.header("Stream-Up-To-Date").is_some();
            (!is_complete).then(|| "it lacks Stream-Up-To-Date".into())
        });
        if let Some(problem) = problem {
            let (start, end, records) = (page.start, page.end.next, page.records);
            let reason = format!("the page {start}..{end} has {records} records, but {problem}");
            return Err(page.source.violation(reason).into());
        }
        self.observations().counts.pages += 1;
        Ok(Some(page))
    }

    fn problem_of(&self, page: &Page, paging: &Paging, newer: Option<&Page>) -> Option<String> {
        let observations = self.observations();
        let (end, len) = (page.end.next, page.end.next - page.start);
        let tail = observations.tail_before(&page.source);
        let limit = paging.max_bytes.unwrap_or(self.cluster.shape().config.http.max_read);
        let is_short = page.records < paging.count && page.start > page.earliest;
        let previous = observations.record_before(&page.source.token, page.start);
        match newer {
            Some(newer) if end != newer.start => Some(format!("the next page starts at {}", newer.start)),
            None if end < tail => Some(format!("the tail had reached {tail}")),
            _ if page.end.is_within_record() => Some("it ends within another".into()),
            _ if page.records > paging.count => Some("fewer were requested".into()),
            _ if page.records > 1 && len > limit => Some(format!("the limit is {limit} bytes")),
            _ if is_short && (page.records == 0 || previous.is_some_and(|record| len + record.len <= limit)) => {
                Some("it has room for the previous one".into())
            }
            _ => None,
        }
    }

    /// Reads from an offset of the incarnation with this token to the tail. Offset 0 stands for the earliest one.
    pub(super) async fn read_forward(
        &self,
        node: usize,
        stream: &str,
        from: u64,
        mut token: Option<String>,
    ) -> CheckResult {
        let mut position = (from > 0).then(|| Position::at(from));
        let envelope = is_json(stream);
        loop {
            let next = position.as_ref().map(|position| position.next);
            let offset = next.map_or("-1".to_owned(), |next| next.to_string());
            let target = format!("{stream}?offset={offset}&max_bytes={FORWARD_BYTES}&envelope={envelope}");
            let call = Call::to(PAGES, "GET", &target).header_if("Stream-Incarnation", token.clone());
            let reply = self.call(node, call).await?;
            // A snapshot has replaced the beginning.
            if reply.status == StatusCode::GONE && next.is_none() && reply.header("Stream-Snapshot-Offset").is_some() {
                position = Some(Position::at(reply.offset("Stream-Earliest-Offset")?));
                token = Some(reply.about(stream)?.token);
                continue;
            }
            if self.is_gone(&reply, stream, token.as_deref(), next)? {
                return Ok(());
            }
            let page = self.parse_page(&reply, stream, position, envelope)?;
            if reply.header("Stream-Up-To-Date").is_some() {
                return Ok(self.observations().see_up_to_date(&page.source, page.end.next)?);
            }
            (position, token) = (Some(page.end), Some(page.source.token));
        }
    }

    /// Whether a response says that the stream, the incarnation with `token`, or the data at `offset` no longer exists.
    pub(super) fn is_gone(
        &self,
        reply: &Reply,
        stream: &str,
        token: Option<&str>,
        offset: Option<u64>,
    ) -> CheckResult<bool> {
        let mut observations = self.observations();
        match (reply.status, token, offset) {
            (StatusCode::OK | StatusCode::NO_CONTENT, ..) => {
                if token.is_some_and(|token| reply.header("Stream-Incarnation") != Some(token)) {
                    return Err(reply.about(stream)?.violation("this is another incarnation").into());
                }
                return Ok(false);
            }
            _ if reply.is_missing() => observations.see_absence(&reply.about_incarnation(stream, ""))?,
            (StatusCode::PRECONDITION_FAILED, Some(token), _) => {
                let current = reply.about(stream)?;
                if current.token == token {
                    return Err(current.violation("412 with the token of the request").into());
                }
                observations.see_end(&reply.about_incarnation(stream, token))?;
                observations.see_incarnation(&current)?;
            }
            (StatusCode::GONE, Some(token), Some(offset)) if reply.offset("Stream-Earliest-Offset")? > offset => {
                observations.see_trim(&reply.about_incarnation(stream, token), offset + 1)?;
            }
            _ => return Err(reply.unexpected()),
        }
        Ok(true)
    }

    /// Checks a successful catch-up read or long-poll, which continues `from` if that is known.
    pub(super) fn parse_page(
        &self,
        reply: &Reply,
        stream: &str,
        from: Option<Position>,
        envelope: bool,
    ) -> CheckResult<Page> {
        let source = reply.about(stream)?;
        let (start, next) = (reply.offset("Stream-Offset")?, reply.offset("Stream-Next-Offset")?);
        let earliest = reply.offset("Stream-Earliest-Offset")?;
        let mut end = from.unwrap_or(Position::at(start));
        if start != end.next || start < earliest {
            let reason = format!("it starts at {start}, and the earliest offset is {earliest}");
            return Err(source.violation(reason).into());
        }
        let messages = end.consume(stream, &reply.body, envelope);
        let messages = messages.map_err(|reason| source.violation(reason))?;
        if end.next != next {
            let reason = format!("the data ends at {}, but the next offset is {next}", end.next);
            return Err(source.violation(reason).into());
        }
        let mut observations = self.observations();
        observations.see_earliest(&source, earliest)?;
        observations.see_messages(&source, &messages)?;
        Ok(Page {
            source,
            earliest,
            start,
            end,
            records: messages.len(),
        })
    }
}
