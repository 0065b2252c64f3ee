//! Coverage of properties: a property that only some calls concern holds trivially if a history has none of them.

use crate::history::{BucketOp, History, Op};

/// Whether the history has a call that the property concerns.
pub(crate) fn is_exercised(property: &str, history: &History) -> bool {
    let is_concerned: fn(&Op) -> bool = match property {
        "producer-stores-once" => |op| matches!(op, Op::Append(append) if append.producer.is_some()),
        "closed-stays-closed" => |op| match op {
            Op::Create(create) => create.closed,
            Op::Append(append) => append.close,
            _ => false,
        },
        "deleted-stays-deleted" => |op| matches!(op, Op::Delete),
        "snapshots-stand-for-what-came-before" => |op| matches!(op, Op::Publish(_)),
        "local-reads-are-prefixes" => |op| matches!(op, Op::Read(read) if read.local),
        "lives-while-used" => |op| matches!(op, Op::Create(create) if create.ttl_s.is_some()),
        "ends-at-its-moment" => |op| matches!(op, Op::Create(create) if create.expires_ms.is_some()),
        "forgets-as-agreed" => |op| match op {
            Op::Create(create) => create.keeps.is_some(),
            Op::Trim { .. } | Op::Bucket(BucketOp::MakeKeeping(_)) => true,
            _ => false,
        },
        "buckets-linearizable" => |op| matches!(op, Op::Bucket(op) if !matches!(op, BucketOp::OfSoleUser(_))),
        "listings-are-true" => |op| matches!(op, Op::Bucket(BucketOp::List { .. })),
        "forks-part-ways" => |op| matches!(op, Op::Fork(_)),
        "answers-as-documented" => |op| matches!(op, Op::Bucket(BucketOp::OfSoleUser(_))),
        "waiting-readers-are-told" | "readers-keep-up" => |op| matches!(op, Op::Read(read) if read.live.is_some()),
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
