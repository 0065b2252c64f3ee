//! The calls to one stream, with the settings that most checkers need first.
//!
//! Streams are independent, so nearly every property is checked for one after the other. [`History::by_stream`] groups all calls in one
//! pass.

use std::collections::BTreeMap;

use super::{BucketOp, Event, History, Op, Policy, Read, Seen};

/// The calls to one stream.
#[derive(Clone, Debug)]
pub struct StreamHistory<'a> {
    /// The stream's name.
    pub stream: &'a str,
    /// Its calls, in the order of their beginnings.
    pub events: Vec<&'a Event>,
    /// Its retention policy, of its own or of its bucket.
    pub policy: Option<Policy>,
    /// Its TTL in seconds; the shortest, if it was created with several.
    pub ttl_s: Option<u32>,
    /// Whether it may expire.
    pub is_mortal: bool,
    /// Whether it was created once only. Otherwise offsets and contents may begin again.
    pub lives_once: bool,
}

impl<'a> StreamHistory<'a> {
    fn of(stream: &'a str, events: Vec<&'a Event>, bucket: Option<Policy>) -> Self {
        let creates = || events.iter().filter_map(|event| event.create());
        let own = creates().find_map(|create| create.keeps);
        let policy = own.or(bucket).map(|one| {
            let other = bucket.unwrap_or_default();
            Policy {
                age_s: one.age_s.or(other.age_s),
                bytes: one.bytes.or(other.bytes),
            }
        });
        let ttl_s = creates().filter_map(|create| create.ttl_s).min();
        let is_mortal = ttl_s.is_some() || creates().any(|create| create.expires_ms.is_some());
        let deleted = |event: &&Event| event.op == Op::Delete && !event.is_refused();
        Self {
            stream,
            policy,
            ttl_s,
            is_mortal,
            lives_once: !is_mortal && !events.iter().any(deleted),
            events,
        }
    }

    /// Its calls, in the order of their beginnings.
    pub fn calls(&self) -> impl Iterator<Item = &'a Event> {
        self.events.iter().copied()
    }

    /// Its answered reads, each with its arguments and its answer.
    pub(crate) fn reads(&self) -> impl Iterator<Item = (&'a Event, &'a Read, &'a Seen)> {
        self.calls().filter_map(|event| {
            let (read, seen) = event.seen()?;
            Some((event, read, seen))
        })
    }
}

impl History {
    /// The calls to each stream, in the order of their names.
    #[must_use]
    pub fn by_stream(&self) -> Vec<StreamHistory<'_>> {
        let mut streams: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
        for event in &self.events {
            streams.entry(&event.stream).or_default().push(event);
        }
        let buckets: BTreeMap<&str, Policy> = streams
            .iter()
            .filter_map(|(name, events)| Some((*name, bucket_policy(events.iter().copied())?)))
            .collect();
        let bucket = |stream: &str| buckets.get(stream.split_once('/')?.0).copied();
        streams
            .into_iter()
            .map(|(stream, events)| StreamHistory::of(stream, events, bucket(stream)))
            .collect()
    }

    /// The calls to one stream.
    #[must_use]
    pub fn stream<'a>(&'a self, stream: &'a str) -> StreamHistory<'a> {
        let bucket = stream
            .split_once('/')
            .and_then(|(bucket, _)| bucket_policy(self.of(bucket)));
        StreamHistory::of(stream, self.of(stream).collect(), bucket)
    }
}

/// The default policy of a bucket's streams, if these are the calls to a bucket.
fn bucket_policy<'a>(mut events: impl Iterator<Item = &'a Event>) -> Option<Policy> {
    events.find_map(|event| match &event.op {
        Op::Bucket(BucketOp::MakeKeeping(policy)) => Some(*policy),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, MISSING, unknown};
    use crate::history::Create;

    #[test]
    fn a_stream_has_its_own_policy_or_that_of_its_bucket() {
        let (young, few) = ((Some(60), None), (None, Some(100)));
        let policy = |(age_s, bytes)| Policy { age_s, bytes };
        let (mut run, make) = (HistoryBuilder::new(), BucketOp::MakeKeeping(policy(young)));
        run.on("b").call(Op::Bucket(make), unknown());
        run.on("b/own").create_with(|it| it.keeps = Some(policy(few)));
        let history = run.on("b/plain").create().on("plain").create().history();
        let both = Some(policy((Some(60), Some(100))));
        for (stream, expected) in [("b/own", both), ("b/plain", Some(policy(young))), ("plain", None)] {
            assert_eq!(history.stream(stream).policy, expected, "{stream}");
            let streams = history.by_stream();
            let found = streams.iter().find(|one| one.stream == stream);
            assert_eq!(found.expect("it was called").policy, expected, "{stream}");
        }
    }

    #[test]
    fn a_stream_lives_once_unless_it_may_have_been_deleted_or_expired() {
        let lives_once = |op, ending| HistoryBuilder::new().call(op, ending).history().by_stream()[0].lives_once;
        let expiring = |ttl_s, expires_ms| {
            Op::Create(Create {
                ttl_s,
                expires_ms,
                ..Create::default()
            })
        };
        assert!(lives_once(Op::Delete, MISSING));
        assert!(!lives_once(Op::Delete, unknown()));
        assert!(lives_once(expiring(None, None), unknown()));
        assert!(!lives_once(expiring(Some(3), None), unknown()));
        assert!(!lives_once(expiring(None, Some(9)), unknown()));
    }
}
