//! `follow-exactly-once`: a client of `/v1/follow` that reconnects to other nodes, and creates a stream whenever it connects.
//! It resumes with event ids, or tracks its positions and changes its list.

use std::time::Duration;

use futures_util::future::join;
use http::StatusCode;
use rand::RngExt;
use serde_json::Value;
use sim::cluster::Exemption;

use super::client::{Call, Client, EventStream};
use super::followed::{Selection, Start, Subscription};
use super::records::{FORKS, LEN_MIN, PERMANENT, RECREATED, ROOMS};
use super::violation::{CheckError, CheckResult, FOLLOW};
use crate::fault_scope::may_delay_reads;

/// How many of the streams that it has created exist at a time.
const ROOMS_MAX: usize = 2;

/// How many it deletes in one turn. A long outage leaves hundreds that may exist, and a client stops only between turns.
const DELETIONS_MAX: usize = 16;

/// By how much at most the creation precedes or follows the connection, in microseconds.
const RACE_US: u64 = 8000;

impl Client {
    /// One connection of a subscription, which is sometimes replaced by a new one.
    pub(super) async fn follow_any(&mut self, subscription: &mut Option<Subscription>) -> CheckResult {
        let room = self.new_room();
        if self.rng.random_bool(0.2) {
            *subscription = None;
        }
        let subscription = subscription.get_or_insert_with(|| self.new_subscription(&room));
        if self.rng.random_bool(0.3) {
            subscription.toggle(self.one_of(&[&PERMANENT[..], &RECREATED, &[&room]].concat()));
        }
        let mut events = self.connect_and_create(subscription, &room).await?;
        let span_ms = self.one_of(&[100, 1000, 2500, 4000]);
        let until_ns = self.now_ns() + span_ms * 1_000_000;
        while self.receive(subscription, &mut events, until_ns).await? {}
        if subscription.tracks_positions && subscription.matches(&room) && self.rng.random_bool(0.3) {
            self.recreate_room(subscription, &room, &mut events).await?;
        }
        drop(events);
        let rooms = self.observations().existing(ROOMS);
        for old in rooms.iter().rev().skip(ROOMS_MAX - 1).take(DELETIONS_MAX) {
            self.delete(old).await?;
        }
        Ok(())
    }

    /// Recreates a room that may be closed and read to its end, while the connection stays open.
    async fn recreate_room(
        &mut self,
        subscription: &mut Subscription,
        room: &str,
        events: &mut EventStream,
    ) -> CheckResult {
        let recreated = self.recreate(room).await;
        self.observations().stream(room).was_deleted = false;
        recreated?;
        let until_ns = self.now_ns() + 500_000_000;
        while self.receive(subscription, events, until_ns).await? {}
        Ok(())
    }

    /// A subscription must catch up with all streams, also after a reconnection.
    pub(super) async fn follow_conclusively(&mut self) -> CheckResult {
        let outside = serde_json::json!({ "prefix": "reads/r", "streams": { PERMANENT[0]: "-1" } });
        let call = Call::new(FOLLOW, "POST", "/v1/follow".to_owned()).body("application/json", outside.to_string());
        let rejection = self.call_any(call).await?;
        rejection.require(rejection.code() == "bad_follow")?;
        let groups = self.cluster.shape().groups;
        let mut subscription = Subscription::new(Selection::Prefix("reads/"), Start::Tail(2), true, groups);
        subscription.tracks_positions = self.rng.random();
        for _ in 0..2 {
            let room = self.new_room();
            let mut events = self.connect_and_create(&mut subscription, &room).await?;
            let until_ns = self.deadline_ns();
            loop {
                let undelivered = subscription.undelivered(&self.observations(), self.epoch());
                if undelivered.is_empty() {
                    break;
                }
                if !self.receive(&mut subscription, &mut events, until_ns).await? {
                    let reason = format!("{undelivered:?} not delivered");
                    return match self.now_ns() < until_ns {
                        true => events.head.interrupt(reason),
                        false => events.head.fail(reason),
                    };
                }
            }
        }
        Ok(())
    }

    fn new_room(&self) -> String {
        format!("{ROOMS}{:04}-json", self.observations().next_number())
    }

    fn new_subscription(&mut self, room: &str) -> Subscription {
        let selection = if self.rng.random_bool(0.6) {
            Selection::Prefix(self.one_of(&["reads/", "reads/", "reads/r"]))
        } else {
            let mut streams = self.observations().existing(FORKS);
            streams.extend(PERMANENT.iter().chain(&RECREATED).map(|name| (*name).to_owned()));
            streams.retain(|_| self.rng.random_bool(0.7));
            streams.push(room.to_owned());
            Selection::List(streams)
        };
        let start = self.one_of(&[Start::Beginning, Start::Now, Start::Tail(1), Start::Tail(5)]);
        let mut subscription = Subscription::new(selection, start, self.rng.random(), self.cluster.shape().groups);
        subscription.tracks_positions = self.rng.random();
        subscription
    }

    async fn connect_and_create(&mut self, subscription: &mut Subscription, room: &str) -> CheckResult<EventStream> {
        (subscription.is_compact, subscription.has_inline_errors) = self.cluster.random_stream(room).random();
        let call = match (subscription.connect(), &subscription.last_id) {
            ((target, Some(body)), _) => Call::new(FOLLOW, "POST", target).body("application/json", body.to_string()),
            ((target, None), Some(id)) if self.rng.random_bool(0.3) => {
                Call::new(FOLLOW, "GET", format!("{target}&last_event_id={id}"))
            }
            ((target, None), id) => Call::new(FOLLOW, "GET", target).header_if("Last-Event-ID", id.clone()),
        };
        let mut append = subscription.matches(room).then(|| self.new_append(room, LEN_MIN));
        if let Some(append) = &mut append {
            append.closes = self.rng.random();
        }
        let [connection, creation] = [(); 2].map(|()| {
            let delay = Duration::from_micros(self.rng.random_range(0..RACE_US));
            (self.any_node(), delay)
        });
        let client = &*self;
        let connect = async {
            client.cluster.sleep(connection.1).await;
            client.open(connection.0, call).await
        };
        let create = async {
            client.cluster.sleep(creation.1).await;
            match &append {
                Some(append) => client.create(creation.0, append).await.map(drop),
                None => Ok(()),
            }
        };
        match join(connect, create).await {
            (_, Err(violation @ CheckError::Violation(_))) => Err(violation),
            (Ok(events), _) if events.head.status != StatusCode::OK => Err(events.head.unexpected()),
            (events, _) => events,
        }
    }

    /// Checks the next block. Returns whether there was one.
    async fn receive(
        &self,
        subscription: &mut Subscription,
        events: &mut EventStream,
        until_ns: u64,
    ) -> CheckResult<bool> {
        let Some(block) = self.next_block(events, until_ns).await? else {
            return Ok(false);
        };
        let Some(data) = &block.data else {
            return Ok(true);
        };
        let items = serde_json::from_str::<Vec<Value>>(data);
        let ("data", Ok(items)) = (block.event.as_str(), items) else {
            return events.head.fail(format!("unexpected {block:?}"));
        };
        let response = events.head.about_incarnation("", "");
        let cluster = &self.cluster;
        let has_slow_reads = || {
            let faults = cluster.injected_faults();
            !cluster.is_healed() && faults.iter().any(|(_, fault)| may_delay_reads(fault))
        };
        // In the first two cases, tiered data cannot be read at all.
        let is_delayed = || cluster.has_node_with_other_store() || cluster.has_vanished_cold_data() || has_slow_reads();
        let may_lag = || {
            let is_mirrored = cluster.shape().is_spread() && !cluster.is_healed();
            cluster.exempt_if(is_mirrored, Exemption::MirrorDelay)
                || cluster.exempt_if(is_delayed(), Exemption::FollowedReadDelay)
        };
        let may_be_stale = || {
            let has_faults = !cluster.injected_faults().is_empty();
            cluster.exempt_if(has_faults, Exemption::ResumptionWithoutQuorum)
        };
        subscription.receive(
            &mut self.observations(),
            &response,
            block.id,
            &items,
            may_lag,
            may_be_stale,
        )?;
        Ok(true)
    }
}
