//! Coverage of properties: a property that only some calls concern holds trivially if a history has none of them.

use crate::history::{BucketOp, History, Op};

/// Whether the history has a request that is relevant to the property, given by either of its names.
#[must_use]
pub fn is_exercised(property: &str, history: &History) -> bool {
    let is_concerned: fn(&Op) -> bool = match property {
        "producer-idempotence" => |op| matches!(op, Op::Append(append) if append.producer.is_some()),
        "close-finality" => |op| match op {
            Op::Create(create) => create.closed,
            Op::Append(append) => append.close,
            _ => false,
        },
        "delete-finality" => |op| matches!(op, Op::Delete),
        "snapshot-consistency" => |op| matches!(op, Op::Publish(_)),
        "consistent-prefix-reads" => |op| matches!(op, Op::Read(read) if read.local),
        "ttl-expiry" => |op| matches!(op, Op::Create(create) if create.ttl_s.is_some()),
        "absolute-expiry" => |op| matches!(op, Op::Create(create) if create.expires_ms.is_some()),
        "retention-enforced" => |op| match op {
            Op::Create(create) => create.keeps.is_some(),
            Op::Trim { .. } | Op::Bucket(BucketOp::MakeKeeping(_)) => true,
            _ => false,
        },
        "bucket-linearizability" => |op| matches!(op, Op::Bucket(op) if !matches!(op, BucketOp::OfSoleUser(_))),
        "listing-consistency" => |op| matches!(op, Op::Bucket(BucketOp::List { .. })),
        "fork-isolation" => |op| matches!(op, Op::Fork(_)),
        "api-conformance" => |op| matches!(op, Op::Bucket(BucketOp::OfSoleUser(_))),
        "live-read-delivery" | "live-read-freshness" => |op| matches!(op, Op::Read(read) if read.live.is_some()),
        // All calls concern the others.
        _ => return true,
    };
    history.all_events().any(|event| is_concerned(&event.op))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each of the thirteen names must be that of a property, or a history without calls would exercise more.
    #[test]
    fn a_history_without_calls_exercises_only_properties_that_all_calls_concern() {
        let exercised = crate::checker::PROPERTIES.map(|property| is_exercised(property.name, &History::default()));
        assert_eq!(exercised.iter().filter(|exercised| !**exercised).count(), 13);
    }
}
