//! Rare events that matter, and how often a run met them. A sweep names those that never happened.
//!
//! All of this is read from what nodes show anyway: events in their logs, their status, and the clients' history.

use std::collections::{BTreeMap, BTreeSet};

use jepsen::history::{Answer, Ending, Event, History, Op, Refusal, Stored};
use jepsen::record::Tag;
use sim::cluster::{Rare, Span, SpanKind};
use sim::log_capture::LogEvent;

/// What is known of a finished run.
pub(crate) struct Evidence<'a> {
    /// Events in the nodes' logs.
    pub logged: &'a [LogEvent],
    /// When nodes ran and led.
    pub spans: &'a [Span],
    /// What the clients saw.
    pub history: &'a History,
    /// What happened to logs and journals.
    pub rare: Rare,
    /// Reads of the object store.
    pub object_reads: u64,
    /// Compressed objects.
    pub compressed_puts: u64,
    /// The events that actors have counted.
    pub of_actors: &'a BTreeMap<&'static str, u64>,
}

/// The event that a node has deleted its replica of a group.
pub(crate) const REPLICA_RELEASED: &str = "replica released";

/// A name, and how often it happened.
type RareEvent = (&'static str, fn(&Evidence<'_>) -> u64);

const ALL: &[RareEvent] = &[
    ("torn journal tail truncated", |e| e.logged("journal_tail_cut")),
    ("log entries replaced after a conflict", |e| e.rare.replaced),
    ("journal truncated behind its index", |e| e.rare.truncated),
    ("journal segment freed", |e| e.rare.freed),
    ("journal segments skipped at startup", |e| e.logged("segments_skipped")),
    ("journal compacted", |e| e.logged("journal_compacted")),
    ("Raft snapshot installed", |e| e.logged(SNAPSHOT)),
    ("Raft snapshot installed during an append", |e| {
        let during = e.times(SNAPSHOT).filter(|at| e.in_flight(*at, is_append));
        during.count() as u64
    }),
    ("Raft snapshot transfer interrupted", |e| {
        e.logged("snapshot_started").saturating_sub(e.logged(SNAPSHOT))
    }),
    ("Raft snapshot transfer restarted", |e| e.logged("snapshot_restarted")),
    ("incomplete Raft snapshot discarded", |e| e.logged("snapshot_discarded")),
    ("leader changed during an append", |e| {
        e.leader_changed_during(is_append)
    }),
    ("leader changed during a delete", |e| e.leader_changed_during(is_delete)),
    ("leader changed during a fork", |e| {
        e.leader_changed_during(|event| matches!(event.op, Op::Fork(_)))
    }),
    ("leader changed during the deletion of a fork", |e| {
        e.leader_changed_during(|event| is_delete(event) && e.is_fork(&event.stream))
    }),
    ("failed fork released its source", |e| {
        e.logged("fork_reference_released") + e.logged("fork_abandoned")
    }),
    ("bucket deletion finished by another node", |e| {
        e.logged("bucket_deletion_finished")
    }),
    ("duplicate producer append", |e| {
        e.count(|event| {
            let Ending::Done(Answer::Appended { stored, .. }) = &event.ending else {
                return false;
            };
            matches!(stored, Stored::Before(_))
        })
    }),
    ("producer fenced", |e| {
        e.count(|event| matches!(event.ending, Ending::Refused(Refusal::Fenced { .. })))
    }),
    ("append with an unknown outcome was stored", |e| e.unknown_and_read()),
    (REPLICA_RELEASED, |e| e.logged("replica_released")),
    ("object store read", |e| e.object_reads),
    ("compressed file uploaded", |e| e.compressed_puts),
    ("disk corruption detected", |e| e.logged("disk_damage_found")),
    ("node exited after a failed write or sync", |e| {
        e.logged("journal_failed")
    }),
    ("upload of a stream snapshot abandoned", |e| {
        e.logged("snapshot_upload_abandoned")
    }),
    ("drain timed out", |e| e.logged("drain_timeout")),
];

const SNAPSHOT: &str = "snapshot_installed";

fn of_actors() -> impl Iterator<Item = &'static str> {
    crate::features::all().flat_map(|feature| feature.rare_events.iter().copied())
}

/// How often each of them happened in a run, also those that did not.
#[must_use]
pub(crate) fn count(evidence: &Evidence<'_>) -> BTreeMap<String, u64> {
    let counted = ALL.iter().map(|(name, count)| ((*name).to_owned(), count(evidence)));
    let times = |name| evidence.of_actors.get(name).copied().unwrap_or(0);
    counted
        .chain(of_actors().map(|name| (name.to_owned(), times(name))))
        .collect()
}

fn is_append(event: &Event) -> bool {
    matches!(event.op, Op::Append(_))
}

fn is_delete(event: &Event) -> bool {
    matches!(event.op, Op::Delete)
}

impl Evidence<'_> {
    fn calls(&self) -> impl Iterator<Item = &Event> {
        self.history.events.iter().chain(&self.history.forks)
    }

    /// When an event was logged, by its stable name.
    fn times(&self, event: &str) -> impl Iterator<Item = u64> {
        let logged = self.logged.iter().filter(move |logged| logged.name == event);
        logged.map(|logged| logged.at_ns)
    }

    fn logged(&self, event: &str) -> u64 {
        self.times(event).count() as u64
    }

    fn count(&self, is: impl Fn(&Event) -> bool) -> u64 {
        self.calls().filter(|event| is(event)).count() as u64
    }

    /// Whether a call was in flight at this time.
    fn in_flight(&self, at_ns: u64, is: impl Fn(&Event) -> bool) -> bool {
        let in_flight = |event: &Event| {
            event.invoked.ns < at_ns && event.returned.is_none_or(|returned| at_ns < returned.ns) && is(event)
        };
        self.calls().any(in_flight)
    }

    /// How often a group got another leader while such a call was in flight.
    fn leader_changed_during(&self, is: impl Fn(&Event) -> bool) -> u64 {
        let mut leaders: BTreeMap<u32, u32> = BTreeMap::new();
        let mut times = 0;
        for span in self.spans {
            let SpanKind::Leads { group, .. } = span.what else {
                continue;
            };
            let before = leaders.insert(group, span.node);
            let is_another = before.is_some_and(|before| before != span.node);
            times += u64::from(is_another && self.in_flight(span.from_ns, &is));
        }
        times
    }

    /// Whether a client made a fork of this name: with the last fork its source may be deleted, and the source of that.
    fn is_fork(&self, stream: &str) -> bool {
        let mut forks = self.history.forks.iter();
        forks.any(|event| matches!(event.op, Op::Fork(_)) && *event.stream == *stream)
    }

    fn unknown_and_read(&self) -> u64 {
        let tag_of = |event: &Event| match (&event.op, &event.ending) {
            (Op::Append(append), Ending::Unknown(_)) => append.tag,
            _ => None,
        };
        let unknown: BTreeSet<Tag> = self.history.events.iter().filter_map(tag_of).collect();
        let seen = self.history.events.iter().filter_map(|event| match &event.ending {
            Ending::Done(Answer::Read(seen)) => Some(&seen.tags),
            _ => None,
        });
        let read: BTreeSet<&Tag> = seen.flatten().filter(|tag| unknown.contains(tag)).collect();
        read.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jepsen::history::{Append, Timestamp};

    /// An append that is in flight from time 10 to 20.
    fn appends() -> Vec<Event> {
        let moment = |ns| Timestamp { ns, order: ns };
        vec![Event {
            id: 0,
            client: 1,
            node: 0,
            stream: "log-0".into(),
            invoked: moment(10),
            returned: Some(moment(20)),
            op: Op::Append(Append::default()),
            ending: Ending::Open,
        }]
    }

    fn leads(node: u32, from_ns: u64) -> Span {
        let (term, to_ns) = (from_ns, from_ns + 1);
        let what = SpanKind::Leads { group: 0, term };
        Span {
            node,
            what,
            from_ns,
            to_ns,
        }
    }

    fn counted(logged: &[LogEvent], spans: &[Span], events: Vec<Event>) -> Vec<(String, u64)> {
        let history = History {
            events,
            ..History::default()
        };
        let counted = count(&Evidence {
            logged,
            spans,
            history: &history,
            rare: Rare::default(),
            object_reads: 0,
            compressed_puts: 0,
            of_actors: &BTreeMap::new(),
        });
        assert_eq!(counted.len(), ALL.len() + of_actors().count(), "all events are named");
        counted.into_iter().filter(|(_, times)| *times > 0).collect()
    }

    #[test]
    fn a_new_leader_counts_while_an_append_is_in_flight() {
        // The same node in another term is no new leader.
        assert_eq!(counted(&[], &[leads(1, 5), leads(1, 15)], appends()), []);
        assert_eq!(counted(&[], &[leads(1, 5), leads(2, 25)], appends()), []);
        let name = "leader changed during an append".to_owned();
        assert_eq!(counted(&[], &[leads(1, 5), leads(2, 15)], appends()), [(name, 1)]);
    }

    #[test]
    fn a_transfer_that_installs_nothing_was_interrupted() {
        let logged = ["snapshot_started", "snapshot_started", SNAPSHOT].map(|name| LogEvent {
            at_ns: 1,
            name: name.to_owned(),
        });
        let interrupted = ("Raft snapshot transfer interrupted".to_owned(), 1);
        assert!(counted(&logged, &[], Vec::new()).contains(&interrupted));
        assert_eq!(counted(&logged[1..], &[], Vec::new()).len(), 1);
    }

    #[test]
    fn a_snapshot_during_an_append_counts_twice() {
        let logged = |at_ns| {
            let name = SNAPSHOT.to_owned();
            [LogEvent { at_ns, name }]
        };
        assert_eq!(counted(&logged(30), &[], appends()).len(), 1);
        assert_eq!(counted(&logged(12), &[], appends()).len(), 2);
    }
}
