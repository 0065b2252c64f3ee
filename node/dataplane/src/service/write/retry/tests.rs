//! Tables of attempts, and the decisions that follow them.

use bytes::Bytes;
use node_model::stream::{
    Append, BucketOp, LastAccepted, Offset, ProducerTuple, RequestId, Retention, StreamName, StreamPosition,
};

use super::*;

type Attempt = Result<Outcome, AttemptError>;

/// The entries that were applied when the write began.
const APPLIED: u64 = 10;

fn append(has_producer: bool, if_match: Option<Condition>) -> Command {
    let producer = has_producer.then(|| ProducerTuple {
        id: "p".to_owned(),
        epoch: 0,
        seq: 1,
    });
    let append = Append {
        content_type: None,
        close: false,
        producer,
        seq: None,
        if_match,
    };
    Command::new(StreamName::from_parts("b", "s"), Op::Append(append), Bytes::new())
}

fn at(second: u64) -> Instant {
    Instant::from_nanos(0) + Duration::from_secs(second)
}

fn position(incarnation: u64) -> StreamPosition {
    StreamPosition {
        incarnation,
        tail: Offset(1),
        earliest: Offset(0),
        closed: false,
        token: None,
        close_reason: None,
        idle_timeout_s: None,
    }
}

fn appended(incarnation: u64) -> Outcome {
    Outcome::Appended {
        position: position(incarnation),
        producer: None,
    }
}

fn duplicate(incarnation: u64) -> Outcome {
    Outcome::Duplicate {
        position: position(incarnation),
        producer: LastAccepted { epoch: 0, seq: 1 },
    }
}

fn gap() -> Outcome {
    Outcome::Refused(Refusal::Gap {
        expected: 0,
        received: 1,
    })
}

fn unknown(because: &str) -> WriteError {
    WriteError::Unknown {
        because: because.to_owned(),
    }
}

fn failed(error: WriteError) -> Attempt {
    Err(AttemptError::Failed(error))
}

fn not_stored() -> Attempt {
    Err(AttemptError::NotStored("no leader".to_owned()))
}

fn retry(because: &str) -> Decision {
    Decision::Retry {
        because: because.to_owned(),
    }
}

/// The policy of a producer append whose first attempt has an unknown outcome.
fn after_unknown() -> RetryPolicy {
    let mut policy = RetryPolicy::new(&append(true, None), || APPLIED);
    assert_eq!(policy.decide(failed(unknown("first")), at(0)), retry("first"));
    policy
}

#[test]
fn an_outcome_or_a_rejection_of_the_first_attempt_is_final() {
    let table = [
        (Ok(appended(APPLIED)), Decision::Finish(Ok(appended(APPLIED)))),
        (Ok(gap()), Decision::Finish(Ok(gap()))),
        (not_stored(), retry("no leader")),
        (
            failed(WriteError::Overloaded),
            Decision::Finish(Err(WriteError::Overloaded)),
        ),
        (
            failed(WriteError::DiskFull),
            Decision::Finish(Err(WriteError::DiskFull)),
        ),
        (
            failed(WriteError::Stopping),
            Decision::Finish(Err(WriteError::Stopping)),
        ),
    ];
    for (attempt, expected) in table {
        for has_producer in [false, true] {
            let mut policy = RetryPolicy::new(&append(has_producer, None), || APPLIED);
            assert_eq!(policy.decide(attempt.clone(), at(0)), expected);
            assert!(!policy.may_be_stored(), "{attempt:?}");
        }
    }
}

#[test]
fn only_an_unconditional_producer_append_is_retried_after_an_unknown_outcome() {
    let gives_up = || Decision::Finish(Err(unknown("first")));
    let table = [
        (append(true, None), retry("first")),
        (append(true, Some(Condition::CreatedBefore(1))), gives_up()),
        (append(false, None), gives_up()),
    ];
    for (command, expected) in table {
        let mut policy = RetryPolicy::new(&command, || APPLIED);
        let decision = policy.decide(failed(unknown("first")), at(0));
        assert_eq!(decision, expected, "{command:?}");
    }
}

#[test]
fn after_an_unknown_outcome_a_write_is_never_reported_as_not_stored() {
    let still_unknown = || Decision::Finish(Err(unknown("first")));
    let table = [
        (Ok(appended(APPLIED - 1)), Decision::Finish(Ok(appended(APPLIED - 1)))),
        (Ok(duplicate(APPLIED - 1)), Decision::Finish(Ok(duplicate(APPLIED - 1)))),
        (Ok(appended(APPLIED)), still_unknown()),
        (Ok(duplicate(APPLIED)), still_unknown()),
        (Ok(Outcome::Refused(Refusal::NotFound)), still_unknown()),
        (Ok(gap()), retry("first")),
        (
            Ok(Outcome::Refused(Refusal::MustStartAtZero { received: 1 })),
            retry("first"),
        ),
        (not_stored(), retry("no leader")),
        (failed(unknown("second")), retry("first")),
        (failed(WriteError::Overloaded), retry("first")),
        (failed(WriteError::ColdBehind), retry("first")),
        (failed(WriteError::DiskFull), retry("first")),
        (failed(WriteError::Stopping), still_unknown()),
    ];
    for (attempt, expected) in table {
        let mut policy = after_unknown();
        assert_eq!(policy.decide(attempt.clone(), at(1)), expected, "{attempt:?}");
        assert_eq!(policy.timed_out("last".to_owned()), unknown("first"), "{attempt:?}");
    }
}

#[test]
fn a_gap_is_retried_with_longer_pauses_until_its_timeout() {
    let mut policy = after_unknown();
    assert_eq!(policy.pause_max(), None);
    let table = [
        (2, retry("first")),
        (6, retry("first")),
        (7, Decision::Finish(Err(unknown("first")))),
    ];
    for (second, expected) in table {
        assert_eq!(policy.decide(Ok(gap()), at(second)), expected, "second {second}");
        assert_eq!(policy.pause_max(), Some(GAP_PAUSE_MAX));
    }
}

#[test]
fn a_retry_is_conditional_only_if_the_command_may_be_stored() {
    let mut command = append(true, None);
    let mut policy = RetryPolicy::new(&command, || APPLIED);
    assert_eq!(policy.decide(not_stored(), at(0)), retry("no leader"));
    policy.prepare_retry(&mut command);
    assert_eq!(command, append(true, None));
    let because = "no leader".to_owned();
    assert_eq!(policy.timed_out(because.clone()), WriteError::NoLeader { because });

    after_unknown().prepare_retry(&mut command);
    assert_eq!(command, append(true, Some(Condition::CreatedBefore(APPLIED))));
}

#[test]
fn a_create_or_a_close_is_repeated_unless_a_deletion_may_have_followed_an_attempt() {
    let mut close = append(false, None);
    let nonce = std::num::NonZeroU64::MIN;
    close.options.lifecycle.request = Some(RequestId {
        nonce,
        first_index: APPLIED,
    });
    let retention = Retention::default();
    let create = Command {
        op: Op::Bucket(BucketOp::Create { retention }),
        ..close.clone()
    };
    let position = StreamPosition {
        closed: true,
        ..position(APPLIED)
    };
    let deleted = || Outcome::Refused(Refusal::DeletedMeanwhile { deleted_at: 20 });
    for (command, outcome, is_final) in [
        (&create, Outcome::Created { position }, true),
        (&create, deleted(), false),
        (&close, appended(APPLIED), true),
        (&close, Outcome::AlreadyClosed { position }, true),
        (&close, Outcome::Refused(Refusal::NotFound), false),
        (&close, deleted(), false),
    ] {
        let (mut policy, mut command) = (RetryPolicy::new(command, || APPLIED), command.clone());
        assert!(policy.skip_earlier_deletion(&Ok(deleted()), &mut command));
        assert_eq!(command.options.lifecycle.request.unwrap().first_index, 21);
        assert_eq!(policy.decide(failed(unknown("first")), at(0)), retry("first"));
        assert!(!policy.skip_earlier_deletion(&Ok(deleted()), &mut command));
        let expected = is_final.then(|| outcome.clone()).ok_or(unknown("first"));
        assert_eq!(policy.decide(Ok(outcome), at(1)), Decision::Finish(expected));
    }
}

#[test]
fn a_deletion_is_not_repeated_despite_its_request_id() {
    let mut delete = append(false, None);
    delete.op = Op::Delete(node_model::stream::Delete { if_match: None });
    let nonce = std::num::NonZeroU64::MIN;
    delete.options.lifecycle.request = Some(RequestId { nonce, first_index: 0 });
    let decision = RetryPolicy::new(&delete, || APPLIED).decide(failed(unknown("first")), at(0));
    assert_eq!(decision, Decision::Finish(Err(unknown("first"))));
}
