//! Changes of retention: nothing is deleted early, and at most an eighth more is kept than the new policy asks for.

use proptest::prelude::*;

use super::retention::{by_age, by_size, trim};
use super::*;

/// A stream, and the ends and times of its appends as its chunk rows hold them.
#[derive(Default)]
struct Recorded {
    state: TestStream,
    appends: Vec<(Offset, u64)>,
    /// How many appends are from before the group stored times, and when it began to.
    untimed: (usize, Option<u64>),
}

impl Recorded {
    fn new(retention: Retention) -> Self {
        let mut stream = Self::default();
        stream
            .state
            .apply(&create("text/plain").with_retention(retention).at(0));
        stream
    }

    fn row(&self) -> &StreamRow {
        self.state.row.as_ref().expect("there")
    }

    fn append(&mut self, len: u64, now_ms: u64) {
        self.state.apply(&append(&"x".repeat(len as usize)).at(now_ms));
        self.appends.push((self.row().tail, now_ms));
    }

    fn start_history(&mut self, now_ms: u64) {
        self.untimed = (self.appends.len(), Some(now_ms));
    }

    /// The command for a new policy, and the number of lookups that it took.
    fn sample(&self, retention: Retention, now_ms: u64) -> (Command, usize) {
        let (row, mut lookups) = (self.row(), 0);
        let marks = sample_marks(row, retention, now_ms, self.untimed.1, |offset| {
            lookups += 1;
            let at = self.appends.partition_point(|(end, _)| *end <= offset);
            let (end, ms) = self.appends[at];
            Ok::<_, ()>(Some((end, (at >= self.untimed.0).then_some(ms))))
        });
        let marks = marks.unwrap();
        let set = SetRetention {
            incarnation: row.incarnation,
            previous: row.retention,
            retention,
            marks,
            if_match: None,
        };
        (command(Op::SetRetention(Box::new(set))).at(now_ms), lookups)
    }

    /// Returns the earliest offset after the change.
    fn set(&mut self, retention: Retention, now_ms: u64) -> u64 {
        self.state.apply(&self.sample(retention, now_ms).0);
        self.row().earliest.0
    }

    /// The end of the last append that a policy deletes, if it is applied exactly.
    fn deletable(&self, retention: Retention, now_ms: u64) -> Offset {
        let is_due = |(end, ms): &&(Offset, u64)| {
            retention.age_ms.is_some_and(|age_ms| ms + age_ms <= now_ms)
                || retention.bytes.is_some_and(|bytes| end.0 + bytes <= self.row().tail.0)
        };
        self.appends.iter().rfind(is_due).map_or(Offset(0), |(end, _)| *end)
    }
}

/// Ten appends of ten bytes, one a second.
fn ten(retention: Retention) -> Recorded {
    let mut stream = Recorded::new(retention);
    (1..=10).for_each(|second| stream.append(10, second * 1_000));
    stream
}

#[test]
fn a_new_limit_applies_to_existing_appends_at_once() {
    assert_eq!(ten(Retention::default()).set(by_size(35), 10_000), 60);
    let mut stream = ten(Retention::default());
    assert_eq!(stream.set(by_age(8_000), 10_000), 20);
    assert_eq!(stream.row().deadline_key_ms, Some(11_000));
    stream.state.apply(&command(Op::Expire).at(13_500));
    assert_eq!(stream.row().earliest.0, 50);
}

#[test]
fn a_raised_or_removed_limit_cancels_the_deadline() {
    let mut stream = ten(by_age(20_000));
    assert_eq!(
        (stream.set(by_age(80_000), 10_000), stream.row().deadline_key_ms),
        (0, Some(90_000))
    );
    assert_eq!(
        (stream.set(Retention::default(), 10_000), stream.row().deadline_key_ms),
        (0, None)
    );
    assert_eq!(stream.row().marks, []);
    check_outcomes(
        &mut stream.state,
        &[
            (create("text/plain").with_retention(by_age(20_000)), "refused: conflict"),
            (command(Op::Expire).at(999_000), "alive 100 since 0"),
        ],
    );
}

#[test]
fn untimed_appends_count_as_late_as_they_can_be() {
    let mut stream = ten(Retention::default());
    stream.start_history(50_000);
    assert_eq!(stream.set(by_age(45_000), 54_000), 0, "the last write is 44 s old");
    assert_eq!(stream.row().deadline_key_ms, Some(55_000));

    let mut stream = ten(Retention::default());
    stream.start_history(50_000);
    stream.append(10, 60_000);
    assert_eq!(stream.set(by_age(11_000), 60_000), 0);
    assert_eq!(stream.set(by_age(10_000), 60_000), 100);

    let mut stream = ten(by_age(16_000));
    stream.start_history(10_000);
    assert_eq!(
        stream.set(by_age(6_000), 10_000),
        40,
        "the former marks still bound the times"
    );
}

#[test]
fn a_change_is_refused_if_the_stream_is_not_as_it_was_read() {
    let mut stream = ten(Retention::default());
    let (first, second) = (stream.sample(by_size(50), 0).0, stream.sample(by_age(9), 0).0);
    let tag = stream.state.tag();
    check_outcomes(
        &mut stream.state,
        &[
            (first.clone().if_match("\"1:0:5\""), "refused: if-match"),
            (first.clone().if_match(&tag), "trimmed to 50"),
            (second, "refused: stale"),
            (delete(), "deleted"),
            (first.clone(), "refused: not found"),
            (create("text/plain"), "created 0"),
            (first, "refused: stale"),
        ],
    );
}

#[test]
fn a_trim_during_the_change_is_kept() {
    let mut stream = ten(Retention::default());
    let (set, _) = stream.sample(by_size(80), 10_000);
    check_outcomes(
        &mut stream.state,
        &[(trim(1, 55), "trimmed to 55"), (set, "trimmed to 55")],
    );
    assert_eq!(stream.row().marks[0].end, Offset(60));
}

#[test]
fn sampling_is_logarithmic_and_accepts_the_largest_limits() {
    let mut stream = Recorded::new(Retention::default());
    stream.appends = (1..=1 << 16).map(|number| (Offset(number << 4), number)).collect();
    stream.state.row.as_mut().expect("there").tail = Offset(1 << 20);
    let (_, lookups) = stream.sample(by_age(1 << 15).or(by_size(1 << 19)), 1 << 16);
    assert!(lookups <= 17 * 21, "{lookups} lookups");
    assert_eq!(ten(by_size(500)).set(by_age(u64::MAX).or(by_size(u64::MAX)), 10_000), 0);
}

/// Golden: these bytes are in journals and on wires.
#[test]
fn changes_of_retention_keep_their_format() {
    let mut stream = Recorded::new(Retention::default());
    stream.append(3, 5);
    let change = RetentionChange {
        age_ms: Some(None),
        bytes: Some(Some(9)),
    };
    let table = [
        (stream.sample(by_size(9), 1_000).0, "0d0100000001090103000500"),
        (command(Op::Bucket(BucketOp::SetRetention { change })), "06050100010109"),
        (command(Op::Bucket(BucketOp::Fence { at: 7 })), "060607"),
    ];
    for (command, golden) in table {
        assert_reads(&format!("06000000e807085f64656661756c74036c6f67{golden}"), &command);
    }
}

fn policy() -> impl Strategy<Value = Retention> {
    let limits = (prop::option::of(1..4_000_u64), prop::option::of(1..600_u64));
    limits.prop_map(|(age_ms, bytes)| Retention { age_ms, bytes })
}

/// Appends, each with its length and the time since the previous one.
fn appends(max: usize) -> impl Strategy<Value = Vec<(u64, u64)>> {
    prop::collection::vec((1..=LEN_MAX, 0..100_u64), 0..max)
}

const LEN_MAX: u64 = 12;

proptest! {
    /// In each phase, appends may race the change; more follow it.
    #[test]
    fn changing_policies_delete_neither_early_nor_much_too_late(
        untimed in prop_oneof![Just(Vec::new()), appends(30)],
        first in policy(),
        phases in prop::collection::vec((policy(), prop_oneof![Just(Vec::new()), appends(4)], appends(80)), 1..5),
    ) {
        let (mut stream, mut now_ms, mut allowed) = (Recorded::new(first), 0, Offset(0));
        let mut grow = |stream: &mut Recorded, len: u64, now_ms: u64| {
            if len > 0 {
                stream.append(len, now_ms);
            }
            stream.state.apply(&command(Op::Expire).at(now_ms));
            allowed = allowed.max(stream.deletable(stream.row().retention, now_ms));
            assert!(stream.row().earliest <= allowed, "deleted early: {:?}", stream.row());
            assert!(stream.row().marks.len() <= 32);
        };
        for (len, pause_ms) in &untimed {
            now_ms += pause_ms;
            grow(&mut stream, *len, now_ms);
        }
        stream.start_history(now_ms);
        for (policy, racing, later) in phases {
            let (set, _) = stream.sample(policy, now_ms);
            for (len, pause_ms) in &racing {
                now_ms += pause_ms;
                grow(&mut stream, *len, now_ms);
            }
            prop_assert!(matches!(stream.state.apply(&set), Outcome::Trimmed { .. }), "refused");
            for (len, pause_ms) in [(0, 0)].into_iter().chain(later) {
                now_ms += pause_ms;
                grow(&mut stream, len, now_ms);
                // Untimed and racing appends have only upper bounds for their times.
                if untimed.is_empty() && racing.is_empty() {
                    let lenient = Retention {
                        age_ms: policy.age_ms.map(|age_ms| age_ms + age_ms.div_ceil(8)),
                        bytes: policy.bytes.map(|bytes| bytes + bytes.div_ceil(8) + LEN_MAX),
                    };
                    prop_assert!(stream.row().earliest >= stream.deletable(lenient, now_ms), "{:?}", stream.row());
                }
            }
        }
    }
}
