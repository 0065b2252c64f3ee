//! Buckets: the registry, and deletions that race creates in other groups.

use proptest::prelude::*;

use super::*;

/// The registry of group 0, for one bucket.
#[derive(Default)]
struct Registry {
    row: Option<BucketRow>,
    buckets: u64,
    index: u64,
}

impl Registry {
    fn apply(&mut self, op: BucketOp) -> BucketOutcome {
        self.index += 1;
        let read = BucketStateRead {
            row: self.row.as_ref(),
            buckets: self.buckets,
            ..BucketStateRead::default()
        };
        let log_position = LogPosition {
            index: self.index,
            last_now_ms: 0,
        };
        let transition = apply_bucket(read, &command(Op::Bucket(op)), op, log_position);
        match transition.row {
            BucketChange::Keep => {}
            BucketChange::Put(row) => self.row = Some(row),
            BucketChange::Delete => self.row = None,
        }
        outcome(&transition.outcome)
    }

    fn is_live(&self) -> bool {
        self.row.as_ref().is_some_and(|row| row.deleting.is_none())
    }
}

/// Creates a bucket without retention.
const CREATE: BucketOp = BucketOp::Create {
    retention: Retention {
        age_ms: None,
        bytes: None,
    },
};

fn exists(registry_index: u64) -> BucketOutcome {
    BucketOutcome::Exists {
        registry_index,
        retention: Retention::default(),
    }
}

fn outcome(outcome: &Outcome) -> BucketOutcome {
    match outcome {
        Outcome::Bucket(outcome) => *outcome,
        other => panic!("no answer to a bucket's command: {other:?}"),
    }
}

#[test]
fn a_bucket_is_created_once_and_deleted_in_steps() {
    use BucketOp as Op;
    use BucketOutcome as O;
    let table = [
        (Op::BeginDelete, O::NotFound),
        (CREATE, O::Created { registry_index: 2 }),
        (CREATE, exists(3)),
        (Op::FinishDelete { begun: 3 }, O::AlreadyEnded),
        (Op::BeginDelete, O::Begun { begun: 5 }),
        (Op::BeginDelete, O::Busy),
        (CREATE, O::Busy),
        (Op::AbortDelete { begun: 4 }, O::AlreadyEnded),
        (Op::AbortDelete { begun: 5 }, O::Aborted),
        // Repeated steps have no effect.
        (Op::AbortDelete { begun: 5 }, O::AlreadyEnded),
        (Op::FinishDelete { begun: 5 }, O::AlreadyEnded),
        (CREATE, exists(12)),
        (Op::BeginDelete, O::Begun { begun: 13 }),
        // Steps of the earlier deletion have no effect.
        (Op::FinishDelete { begun: 5 }, O::AlreadyEnded),
        (Op::FinishDelete { begun: 13 }, O::Deleted),
        (Op::FinishDelete { begun: 13 }, O::AlreadyEnded),
        (Op::BeginDelete, O::NotFound),
        (CREATE, O::Created { registry_index: 18 }),
    ];
    let mut registry = Registry::default();
    for (row, (op, expected)) in table.into_iter().enumerate() {
        assert_eq!(registry.apply(op), expected, "row {row}: {op:?}");
    }
}

#[test]
fn the_retention_of_a_bucket_never_changes() {
    let first = Retention {
        age_ms: Some(1_000),
        bytes: None,
    };
    let second = Retention {
        age_ms: None,
        bytes: Some(7),
    };
    let mut registry = Registry::default();
    registry.apply(BucketOp::Create { retention: first });
    for retention in [second, Retention::default()] {
        let outcome = registry.apply(BucketOp::Create { retention });
        assert!(matches!(outcome, BucketOutcome::Exists { retention, .. } if retention == first));
    }
    registry.apply(BucketOp::BeginDelete);
    registry.apply(BucketOp::AbortDelete { begun: 4 });
    assert_eq!(registry.row.as_ref().map(|row| row.retention), Some(first));
    registry.apply(BucketOp::BeginDelete);
    registry.apply(BucketOp::FinishDelete { begun: 6 });
    registry.apply(BucketOp::Create { retention: second });
    assert_eq!(registry.row.map(|row| row.retention), Some(second));
}

#[test]
fn the_number_of_buckets_is_bounded() {
    let mut registry = Registry {
        buckets: BUCKETS_MAX,
        ..Registry::default()
    };
    assert_eq!(registry.apply(CREATE), BucketOutcome::TooMany);
    registry.buckets -= 1;
    assert_eq!(registry.apply(CREATE), BucketOutcome::Created { registry_index: 2 });
    registry.buckets += 1;
    // An existing bucket does not count.
    assert_eq!(registry.apply(CREATE), exists(3));
}

#[test]
fn a_group_that_holds_a_stream_is_not_sealed() {
    let op = BucketOp::Seal { begun: 7 };
    let log_position = LogPosition {
        index: 1,
        last_now_ms: 0,
    };
    for (streams, sealed, expected, then) in [
        (0, 0, BucketOutcome::Sealed, 7),
        (0, 9, BucketOutcome::Sealed, 9),
        (2, 0, BucketOutcome::NotEmpty { streams: 2 }, 0),
    ] {
        let read = BucketStateRead {
            streams,
            sealed,
            ..BucketStateRead::default()
        };
        let transition = apply_bucket(read, &command(Op::Bucket(op)), op, log_position);
        assert_eq!((outcome(&transition.outcome), transition.sealed), (expected, then));
        assert_eq!(transition.row, BucketChange::Keep);
    }
}

#[test]
fn a_sealed_group_refuses_only_creates_with_an_older_view_of_the_registry() {
    let log_position = LogPosition {
        index: 1,
        last_now_ms: 0,
    };
    let state = TestStream::stream("text/plain");
    let outcome_of = |row, sealed, registry_index| {
        let mut command = create("text/plain");
        if let Op::Create(create) = &mut command.op {
            create.registry_index = registry_index;
        }
        let read = StateRead {
            row,
            producer_state: None,
            sealed,
            ..StateRead::default()
        };
        short(&apply(read, &command, log_position).outcome)
    };
    assert_eq!(outcome_of(None, 7, 6), "refused: sealed at 7");
    assert_eq!(outcome_of(None, 7, 7), "created 0");
    assert_eq!(outcome_of(None, 0, 0), "created 0");
    // An existing stream keeps its bucket.
    assert_eq!(outcome_of(state.row.as_ref(), 7, 6), "exists 0");
}

#[test]
fn a_bucket_row_is_written_as_it_was_by_the_first_release() {
    let row = BucketRow {
        created_ms: 1_000,
        deleting: Some(300),
        retention: Retention {
            age_ms: Some(2),
            bytes: None,
        },
    };
    assert_eq!(row.encode(), [1, 0xe8, 7, 1, 0xac, 2, 1, 2, 0]);
    assert_eq!(BucketRow::decode(&row.encode()), Ok(row));
}

const GROUPS: usize = 3;

/// One step, in any order.
#[derive(Debug, Clone, Copy)]
enum Step {
    CreateBucket,
    /// A sender reads the registry, and remembers, in one of two slots, the index at which the bucket was live.
    Look(usize),
    /// A create arrives with the index from that slot, however old.
    Create(usize, usize),
    Drop(usize),
    Begin,
    Seal(usize),
    End,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        Just(Step::CreateBucket),
        (0..2usize).prop_map(Step::Look),
        (0..2usize, 0..GROUPS).prop_map(|(memory, group)| Step::Create(memory, group)),
        (0..2usize, 0..GROUPS).prop_map(|(memory, group)| Step::Create(memory, group)),
        (0..GROUPS).prop_map(Step::Drop),
        Just(Step::Begin),
        (0..GROUPS).prop_map(Step::Seal),
        (0..GROUPS).prop_map(Step::Seal),
        Just(Step::End),
    ]
}

proptest! {
    #[test]
    fn a_deleted_bucket_has_no_streams_in_any_order_of_steps(steps in prop::collection::vec(any_step(), 1..80)) {
        let mut registry = Registry::default();
        let mut memories: [Option<u64>; 2] = [None; 2];
        let mut groups = [(0u64, 0u64); GROUPS];
        let mut deletion: Option<(u64, [Option<bool>; GROUPS])> = None;
        for step in steps {
            match step {
                Step::CreateBucket => drop(registry.apply(CREATE)),
                Step::Look(memory) if registry.is_live() => memories[memory] = Some(registry.index),
                Step::Look(_) => {}
                Step::Create(memory, group) => {
                    let Some(registry_index) = memories[memory] else { continue };
                    let (streams, sealed) = &mut groups[group];
                    if bucket_admits(*sealed, registry_index) {
                        *streams += 1;
                    }
                }
                Step::Drop(group) => groups[group].0 = groups[group].0.saturating_sub(1),
                Step::Begin => {
                    if let BucketOutcome::Begun { begun } = registry.apply(BucketOp::BeginDelete) {
                        deletion = Some((begun, [None; GROUPS]));
                    }
                }
                Step::Seal(group) => {
                    let Some((begun, seals)) = &mut deletion else { continue };
                    let op = BucketOp::Seal { begun: *begun };
                    let (streams, sealed) = groups[group];
                    let read = BucketStateRead { streams, sealed, ..BucketStateRead::default() };
                    let log_position = LogPosition { index: 1, last_now_ms: 0 };
                    let transition = apply_bucket(read, &command(Op::Bucket(op)), op, log_position);
                    groups[group].1 = transition.sealed;
                    seals[group] = Some(transition.outcome == Outcome::Bucket(BucketOutcome::Sealed));
                }
                Step::End => {
                    let Some((begun, seals)) = deletion else { continue };
                    if seals.iter().all(|seal| *seal == Some(true)) {
                        prop_assert_eq!(registry.apply(BucketOp::FinishDelete { begun }), BucketOutcome::Deleted);
                        deletion = None;
                    } else if seals.contains(&Some(false)) {
                        prop_assert_eq!(registry.apply(BucketOp::AbortDelete { begun }), BucketOutcome::Aborted);
                        deletion = None;
                    }
                }
            }
            if registry.row.is_none() {
                prop_assert!(groups.iter().all(|(streams, _)| *streams == 0), "{step:?}: {groups:?}");
            }
        }
    }
}

/// The check of a create.
fn bucket_admits(sealed: u64, registry_index: u64) -> bool {
    super::super::apply::check_registry_index(sealed, registry_index).is_ok()
}

#[test]
fn the_default_retention_changes_unless_the_bucket_is_missing_or_being_deleted() {
    let set = |age_ms, bytes| BucketOp::SetRetention {
        change: RetentionChange { age_ms, bytes },
    };
    let has = |registry_index, age_ms, bytes| BucketOutcome::Exists {
        registry_index,
        retention: Retention { age_ms, bytes },
    };
    let table = [
        (set(Some(Some(5)), None), BucketOutcome::NotFound),
        (CREATE, BucketOutcome::Created { registry_index: 2 }),
        (set(Some(Some(5)), None), has(3, Some(5), None)),
        (set(None, Some(Some(7))), has(4, Some(5), Some(7))),
        (set(Some(None), None), has(5, None, Some(7))),
        (BucketOp::BeginDelete, BucketOutcome::Begun { begun: 6 }),
        (set(None, Some(None)), BucketOutcome::Busy),
        (BucketOp::AbortDelete { begun: 6 }, BucketOutcome::Aborted),
        (CREATE, has(9, None, Some(7))),
    ];
    let mut registry = Registry::default();
    for (op, expected) in table {
        assert_eq!(registry.apply(op), expected, "{op:?}");
    }
}

#[test]
fn a_fence_raises_the_seal_of_a_group_that_holds_streams() {
    for (at, expected) in [(9, 9), (3, 5)] {
        let state = BucketStateRead {
            streams: 2,
            sealed: 5,
            ..BucketStateRead::default()
        };
        let position = LogPosition {
            index: 1,
            last_now_ms: 0,
        };
        let op = BucketOp::Fence { at };
        let transition = apply_bucket(state, &command(Op::Bucket(op)), op, position);
        assert_eq!((transition.sealed, transition.row), (expected, BucketChange::Keep));
    }
}

#[test]
fn a_command_without_a_stream_does_not_change_the_stream_that_it_names() {
    let mut stream = TestStream::stream("text/plain");
    let before = stream.row.clone();
    for op in [Op::Bucket(BucketOp::BeginDelete), Op::StartHistory { restores: 1 }] {
        assert_eq!(stream.apply(&command(op)), Outcome::Refused(Refusal::NotFound));
        assert_eq!(stream.row, before);
    }
}
