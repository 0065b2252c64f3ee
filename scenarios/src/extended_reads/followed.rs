//! What a client of `/v1/follow` has received over all its connections, and whether the next event continues it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use node::stream::{StreamName, group_of};
use serde_json::{Value, json};
use sim::actor::Violation;

use super::observations::{Observations, Source};
use super::records::{Position, envelopes, is_json, parse_offset};

/// How often a stream with undelivered data may be overtaken on one connection, each time by a record of its group that was sent after
/// the previous one had arrived. Such a record shows that the node has the data, and streams are served in turn.
const OVERTAKEN_MAX: u32 = 3;

/// The streams to follow.
pub(super) enum Selection {
    List(Vec<String>),
    Prefix(&'static str),
}

/// Where the streams that exist at first are read from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Beginning,
    Now,
    Tail(usize),
}

/// An incarnation that was announced.
struct Followed {
    stream: String,
    /// `None` once it is reported as deleted.
    position: Option<Position>,
    /// Whether its last item has arrived.
    is_closed: bool,
}

/// A stream with undelivered data.
struct Backlog {
    since_ns: u64,
    overtaken: u32,
}

/// See the [module](self).
pub(super) struct Subscription {
    selection: Selection,
    start: Start,
    envelope: bool,
    groups: u32,
    /// Whether it sends its positions, instead of the id of an event.
    pub(super) tracks_positions: bool,
    /// Whether its next connection asks for `compact=true`, and for `errors=inline`.
    pub(super) is_compact: bool,
    pub(super) has_inline_errors: bool,
    /// The streams whose last item on the current connection was `stream_unavailable`.
    unavailable: BTreeSet<String>,
    /// The id of the last event.
    pub(super) last_id: Option<String>,
    /// Whether an event has arrived.
    has_started: bool,
    /// The streams that were added to the list since the last event, or have been unavailable since their start.
    added: BTreeSet<String>,
    /// By token.
    followed: BTreeMap<String, Followed>,
    /// On the current connection, by stream.
    backlogs: BTreeMap<String, Backlog>,
}

impl Subscription {
    pub(super) fn new(selection: Selection, start: Start, envelope: bool, groups: u32) -> Self {
        Self {
            selection,
            start,
            envelope,
            groups,
            tracks_positions: false,
            is_compact: false,
            has_inline_errors: false,
            unavailable: BTreeSet::new(),
            last_id: None,
            has_started: false,
            added: BTreeSet::new(),
            followed: BTreeMap::new(),
            backlogs: BTreeMap::new(),
        }
    }

    /// Begins a connection, and returns the target of its request, and the body if it is a `POST`.
    pub(super) fn connect(&mut self) -> (String, Option<Value>) {
        self.backlogs.clear();
        self.unavailable.clear();
        let start = match self.start {
            // A stream without a position was created since.
            _ if self.tracks_positions && self.has_started && self.added.is_empty() => "-1".to_owned(),
            Start::Beginning => "-1".to_owned(),
            Start::Now => "now".to_owned(),
            Start::Tail(count) => format!("-1&tail={count}"),
        };
        let mut target = format!("/v1/follow?offset={start}&envelope={}", self.envelope);
        target.extend((self.envelope && self.is_compact).then_some("&compact=true"));
        target.extend(self.has_inline_errors.then_some("&errors=inline"));
        match &self.selection {
            _ if self.tracks_positions => (target, Some(self.positions())),
            Selection::List(streams) => (format!("{target}&stream={}", streams.join("&stream=")), None),
            Selection::Prefix(prefix) => (format!("{target}&prefix={prefix}"), None),
        }
    }

    fn positions(&self) -> Value {
        let mut body = match &self.selection {
            Selection::List(streams) => {
                let start = |stream: &String| (stream.clone(), json!((!self.is_new(stream)).then_some("-1")));
                json!({ "streams": streams.iter().map(start).collect::<Value>() })
            }
            Selection::Prefix(prefix) => json!({ "prefix": prefix }),
        };
        for (token, known) in &self.followed {
            match &known.position {
                Some(_) if self.is_finished(known) => body["closed"][&known.stream] = json!(token),
                Some(position) => body["streams"][&known.stream] = json!(format!("{}~{token}", position.next)),
                None => {}
            }
        }
        body
    }

    /// Whether the start parameters apply to a stream.
    fn is_new(&self, stream: &str) -> bool {
        !self.has_started || self.added.contains(stream)
    }

    /// Whether the client reports a stream as `closed`.
    fn is_finished(&self, known: &Followed) -> bool {
        known.is_closed && self.tracks_positions && matches!(self.selection, Selection::Prefix(_))
    }

    /// Adds a stream to the list of a client that tracks its positions, or removes it.
    pub(super) fn toggle(&mut self, stream: &str) {
        let (Selection::List(streams), true) = (&mut self.selection, self.tracks_positions) else {
            return;
        };
        match streams.iter().position(|listed| listed == stream) {
            Some(_) if streams.len() == 1 => {}
            Some(index) => {
                streams.remove(index);
                self.followed.retain(|_, known| known.stream != stream);
            }
            None => {
                streams.push(stream.to_owned());
                self.added.insert(stream.to_owned());
            }
        }
    }

    pub(super) fn matches(&self, stream: &str) -> bool {
        match &self.selection {
            Selection::List(streams) => streams.iter().any(|listed| listed == stream),
            Selection::Prefix(prefix) => stream.starts_with(prefix),
        }
    }

    /// The matching streams that cannot have been deleted, and have a known record that was not delivered.
    pub(super) fn undelivered(&self, observations: &Observations, epoch: usize) -> Vec<String> {
        let is_behind = |stream: &str| {
            let token = observations.token(stream, epoch)?;
            let (offset, record) = observations.records(token).next_back()?;
            let position = self.followed.get(token).and_then(|known| known.position.as_ref());
            Some(position.is_none_or(|position| position.next < offset + record.len))
        };
        let lasting = observations.streams.iter().filter(|(_, known)| !known.may_be_deleted);
        let names = lasting.map(|(name, _)| name);
        let behind = names.filter(|name| self.matches(name) && is_behind(name) == Some(true));
        behind.cloned().collect()
    }

    /// Checks an event. `response` has no stream and no token. `may_lag` is asked whether a stream that was overtaken too often is
    /// exempt, and `may_be_stale` whether the resumption of a deleted incarnation is.
    pub(super) fn receive(
        &mut self,
        observations: &mut Observations,
        response: &Source,
        id: Option<String>,
        items: &[Value],
        may_lag: impl Fn() -> bool,
        may_be_stale: impl Fn() -> bool,
    ) -> Result<(), Violation> {
        if id.is_some() == self.tracks_positions {
            return Err(response.violation(format!("an event has the id {id:?}")));
        }
        // When the newest record of each group was sent.
        let mut newest = BTreeMap::new();
        for item in items {
            let token = item["incarnation"].as_str().unwrap_or_default();
            let announced = self.followed.get(token).map(|known| known.stream.as_str());
            let mut source = response.about(item["stream"].as_str().or(announced).unwrap_or_default(), token);
            self.backlogs.remove(&source.stream);
            if item["error"] == "stream_unavailable" && self.has_inline_errors {
                self.unavailable.insert(source.stream);
                continue;
            }
            self.unavailable.remove(&source.stream);
            if item["error"] == "stream_deleted" {
                if self.tracks_positions && item["stream"].as_str() != announced {
                    return Err(source.violation(format!("unexpected item {item}")));
                }
                self.end(observations, &source)?;
                continue;
            }
            // Without a quorum, this is a local read. See "Outages at the start of a response" in
            // `docs/internals/client-api.md`.
            let may_lack_quorum = announced.is_some() && (item["upToDate"] != true || item["streamClosed"] == true);
            if may_lack_quorum && observations.end_before(&source).is_some() && may_be_stale() {
                source.sent_ns = 0;
            }
            let end = self.advance(observations, &source, item)?;
            if let Some(record) = observations.record_before(token, end) {
                let sent_ns = newest.entry(self.group(&source.stream)).or_default();
                *sent_ns = record.sent_ns.max(*sent_ns);
            }
        }
        let added = self.unavailable.iter().filter(|stream| self.is_new(stream));
        self.added = added.cloned().collect();
        (self.last_id, self.has_started) = (id, true);
        self.check_backlogs(observations, response, &newest, may_lag)
    }

    fn end(&mut self, observations: &mut Observations, source: &Source) -> Result<(), Violation> {
        let known = self.followed.get_mut(&source.token);
        match known.and_then(|known| known.position.take()) {
            Some(_) => observations.see_end(source),
            None => Err(source.violation("reported as deleted, but not being followed")),
        }
    }

    /// Checks an item with data or a trim, and returns its next offset.
    fn advance(&mut self, observations: &mut Observations, source: &Source, item: &Value) -> Result<u64, Violation> {
        let offsets = ["offset", "streamNextOffset"].map(|key| item[key].as_str().and_then(parse_offset));
        let [Some(offset), Some(next)] = offsets else {
            return Err(source.violation(format!("malformed item {item}")));
        };
        if !self.followed.contains_key(&source.token) {
            self.announce(observations, source, offset)?;
        }
        if self.is_finished(&self.followed[&source.token]) {
            return Err(source.violation("an item follows the end of the stream"));
        }
        let known = self.followed.get_mut(&source.token).expect("it was announced");
        known.is_closed = item["streamClosed"] == true;
        let Some(position) = known.position.as_mut() else {
            return Err(source.violation("an item follows the deletion"));
        };
        if offset != position.next {
            return Err(source.violation(format!("an item starts at {offset}, expected {}", position.next)));
        }
        if item["error"] == "offset_trimmed" && next > offset {
            *position = Position::at(next);
            return observations.see_trim(source, next).map(|()| next);
        }
        let envelope = self.envelope && is_json(&source.stream);
        let data = match envelope && self.is_compact {
            true => &envelopes(item, offset).ok_or_else(|| source.violation(format!("malformed item {item}")))?,
            false => &item["data"],
        };
        let messages = position.consume_value(&source.stream, data, envelope);
        let messages = messages.map_err(|reason| source.violation(reason))?;
        if next != position.next {
            return Err(source.violation(format!("an item has {offset}..{}, but says {next}", position.next)));
        }
        observations.counts.followed_records += messages.len() as u64;
        observations.see_messages(source, &messages).map(|()| next)
    }

    /// Checks where the first item of an incarnation starts.
    fn announce(&mut self, observations: &mut Observations, source: &Source, offset: u64) -> Result<(), Violation> {
        let mut current = self.followed.values().filter(|known| known.position.is_some());
        if current.any(|known| known.stream == source.stream) {
            return Err(source.violation("announced before the deletion of its predecessor"));
        }
        if !self.matches(&source.stream) {
            return Err(source.violation("this stream was not requested"));
        }
        let tail = observations.tail_before(source);
        let later = observations.records(&source.token);
        let skipped = later.filter(|(at, _)| (offset..tail).contains(at)).count();
        match self.start {
            _ if !self.is_new(&source.stream) => observations.see_trim(source, offset)?,
            Start::Beginning => observations.see_trim(source, offset)?,
            Start::Now if offset < tail => return Err(source.violation(format!("starts at {offset}, before {tail}"))),
            Start::Tail(count) if skipped > count => {
                return Err(source.violation(format!("starts at {offset}, {skipped} records before {tail}")));
            }
            Start::Now | Start::Tail(_) => {}
        }
        let followed = Followed {
            stream: source.stream.clone(),
            position: Some(Position::at(offset)),
            is_closed: false,
        };
        self.followed.insert(source.token.clone(), followed);
        Ok(())
    }

    fn check_backlogs(
        &mut self,
        observations: &Observations,
        response: &Source,
        newest: &BTreeMap<u32, u64>,
        may_lag: impl Fn() -> bool,
    ) -> Result<(), Violation> {
        for stream in self.undelivered(observations, response.epoch) {
            let sent_ns = newest.get(&self.group(&stream)).copied().unwrap_or(0);
            let backlog = self.backlogs.entry(stream.clone()).or_insert(Backlog {
                since_ns: response.received_ns,
                overtaken: 0,
            });
            if sent_ns > backlog.since_ns {
                backlog.since_ns = response.received_ns;
                backlog.overtaken += 1;
            }
            if backlog.overtaken > OVERTAKEN_MAX {
                if self.unavailable.contains(&stream) || may_lag() {
                    backlog.overtaken = 0;
                    continue;
                }
                let token = observations.token(&stream, response.epoch).unwrap_or_default();
                let source = response.about(&stream, token);
                return Err(source.violation("not delivered, although later records of its group are"));
            }
        }
        Ok(())
    }

    fn group(&self, stream: &str) -> u32 {
        let name = StreamName::flat(stream).expect("the stream was requested");
        group_of(&name, self.groups).0
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::{JSON, LEN_MIN, Message, RECREATED, TRIMMED, Time};
    use super::super::violation::FOLLOW;
    use super::*;

    /// A subscription, and a clock that advances with each step.
    struct Fixture {
        subscription: Subscription,
        observations: Observations,
        now_ns: u64,
        /// When the request of the current connection was sent.
        sent_ns: u64,
        has_faults: bool,
    }

    impl Fixture {
        fn new() -> Self {
            let mut observations = Observations::default();
            observations.stream(RECREATED[0]).may_be_deleted = true;
            Self {
                subscription: Subscription::new(Selection::Prefix("reads/"), Start::Beginning, false, 1),
                observations,
                now_ns: 0,
                sent_ns: 0,
                has_faults: false,
            }
        }

        fn response(&mut self) -> Source {
            self.now_ns += 1;
            Source {
                property: FOLLOW,
                sent_ns: self.sent_ns,
                received_ns: self.now_ns,
                ..Source::default()
            }
        }

        /// An item with one new record.
        fn item(&mut self, stream: &str, token: &str, offset: u64) -> Value {
            self.now_ns += 1;
            let content = self.observations.new_record(stream, LEN_MIN, self.now_ns);
            json!({
                "stream": stream, "incarnation": token, "data": [content],
                "offset": offset.to_string(), "streamNextOffset": (offset + LEN_MIN).to_string(),
            })
        }

        fn accepts(&mut self, item: Value) -> bool {
            let response = self.response();
            let (subscription, observations) = (&mut self.subscription, &mut self.observations);
            let (id, may_be_stale) = (Some("id".into()), || self.has_faults);
            let received = subscription.receive(observations, &response, id, &[item], || false, may_be_stale);
            received.is_ok()
        }

        fn accepts_record(&mut self, stream: &str, token: &str, offset: u64) -> bool {
            let item = self.item(stream, token, offset);
            self.accepts(item)
        }
    }

    #[test]
    fn items_leave_no_gap_and_repeat_nothing() {
        for (offsets, is_valid) in [([0, 16], true), ([0, 0], false), ([0, 32], false), ([16, 32], false)] {
            let mut fixture = Fixture::new();
            let is_accepted = |offset| fixture.accepts_record(JSON, "a", offset);
            assert_eq!(offsets.into_iter().all(is_accepted), is_valid);
        }
    }

    #[test]
    fn a_deletion_lies_between_two_incarnations() {
        for (is_reported, token, offset, is_valid) in
            [(true, "b", 0, true), (false, "b", 0, false), (true, "a", 16, false)]
        {
            let mut fixture = Fixture::new();
            assert!(fixture.accepts_record(RECREATED[0], "a", 0));
            assert!(!is_reported || fixture.accepts(json!({"incarnation": "a", "error": "stream_deleted"})));
            assert_eq!(fixture.accepts_record(RECREATED[0], token, offset), is_valid);
        }
    }

    #[test]
    fn only_a_resumption_after_a_fault_may_serve_a_deleted_incarnation_and_not_as_up_to_date() {
        // Whether the client resumes, whether there were faults, `upToDate`, `streamClosed`, and the verdict.
        let table = [
            (true, true, false, false, true),
            (true, true, true, true, true),
            (true, true, true, false, false),
            (true, false, false, false, false),
            (false, true, false, false, false),
        ];
        for row @ (resumes, has_faults, is_up_to_date, is_closed, is_valid) in table {
            let mut fixture = Fixture::new();
            assert!(fixture.accepts_record(RECREATED[0], "a", 0));
            let deletion = fixture.response().about(RECREATED[0], "a");
            assert_eq!(fixture.observations.see_end(&deletion), Ok(()));
            if !resumes {
                fixture.subscription = Fixture::new().subscription;
            }
            (fixture.sent_ns, fixture.has_faults) = (fixture.now_ns + 1, has_faults);
            let offset = if resumes { LEN_MIN } else { 0 }.to_string();
            let item = json!({
                "stream": RECREATED[0], "incarnation": "a", "data": [], "offset": offset, "streamNextOffset": offset,
                "upToDate": is_up_to_date, "streamClosed": is_closed,
            });
            assert_eq!(fixture.accepts(item), is_valid, "{row:?}");
        }
    }

    #[test]
    fn a_stream_is_not_overtaken_indefinitely() {
        let mut fixture = Fixture::new();
        let acknowledged = Message {
            offset: 0,
            content: fixture.observations.new_record(TRIMMED, LEN_MIN, 0),
            time: Time::Unknown,
        };
        let source = fixture.response().about(TRIMMED, "t");
        assert_eq!(fixture.observations.see_messages(&source, &[acknowledged]), Ok(()));
        let accepted = (0..10).take_while(|number| fixture.accepts_record(JSON, "a", number * LEN_MIN));
        assert_eq!(accepted.count(), OVERTAKEN_MAX as usize + 1);
    }
}
