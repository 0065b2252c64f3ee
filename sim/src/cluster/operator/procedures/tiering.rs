//! When data moves to the object store: the three limits in `docs/operations/cold.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use node::Node;
use node::ids::GroupId;
use node::stream::Offset;

use super::probe::{Probe, WRITE_TIMEOUT};
use crate::cluster::operator::{Operator, Outcome, POLL, Skipped, require};
use crate::cluster::{Cluster, Exemption};
use crate::engine::HostId;

/// The property that data is tiered once it exceeds a limit, and not before.
const TIERING_THRESHOLDS: &str = "tiering-thresholds";

/// How long it may take to find, upload and commit data that is due, besides the pause between two rounds.
const MOVES_WITHIN: Duration = Duration::from_secs(2);

/// The size of each append.
const APPEND: u64 = 16 << 10;

/// The largest `cold.hot_group` that the operator fills.
const FILLED_MAX: u64 = 1 << 20;

/// The group, the incarnation of the stream, and the offset.
type Byte = (GroupId, u64, Offset);

/// Writes to one group until it exceeds each limit in turn.
pub(crate) async fn exceed_tiering_limits(operator: Operator) -> Outcome {
    let cold = &operator.settings().cold;
    require(operator.has_backup(), "the cluster has no S3 bucket")?;
    let moves_within = MOVES_WITHIN + cold.every * 2;
    require(cold.hot_age >= moves_within * 2, "age would hide the other limits")?;
    let are_small = cold.hot_group <= FILLED_MAX && (APPEND..cold.hot_group / 2).contains(&cold.hot_stream);
    require(are_small, "the size limits are too large or too close")?;
    require(!(1..=APPEND).contains(&cold.reference), "appends bypass the journal")?;
    // The time of a group does not go back with its leader's clock.
    require(operator.has_right_clocks(), "a clock was changed")?;
    operator.quiesce().await;
    let group = operator.any_group();
    let limits = journal_limits(&operator);
    let aged = cold.hot_age + (cold.hot_age / 2).max(cold.every * 12) + moves_within;
    let small = fill(&operator, group, "by-age", 1).await?;
    operator.sleep(moves_within).await;
    if is_tiered(&operator, small)
        && !operator.exempt_if(has_reached(&operator, &limits), Exemption::TieringOfLargeJournal)
    {
        let because = format!("a byte was tiered within {moves_within:?}, below every limit");
        operator.report(TIERING_THRESHOLDS, because);
    }
    expect_tiered(&operator, small, aged - moves_within, "cold.hot_age").await;

    let large = fill(&operator, group, "by-size", cold.hot_stream + 1).await?;
    expect_tiered(&operator, large, moves_within, "cold.hot_stream").await;

    let oldest = fill(&operator, group, "by-group", cold.hot_stream).await?;
    for number in 0..cold.hot_group / cold.hot_stream {
        fill(&operator, group, &format!("by-group-{number}"), cold.hot_stream).await?;
    }
    expect_tiered(&operator, oldest, moves_within, "cold.hot_group").await;
    Ok(())
}

/// Appends so many bytes to a stream of a group. Returns the first of them.
async fn fill(cluster: &Cluster, group: u32, prefix: &str, len: u64) -> Result<Byte, Skipped> {
    let probe = Probe::new(cluster, prefix, group);
    let mut first = None;
    for written in (0..len).step_by(APPEND as usize) {
        let leader = cluster.leaders()[group as usize].ok_or(Skipped("the group has no leader"))?;
        let part = APPEND.min(len - written);
        let write = |node| probe.clone().write(node, part as usize, WRITE_TIMEOUT);
        let Some(Ok(position)) = cluster.on_node(leader, "probe", write).await else {
            return Err(Skipped("the leader of the group has changed"));
        };
        first.get_or_insert((GroupId(group), position.incarnation, Offset(position.tail.0 - part)));
    }
    Ok(first.expect("at least one byte is written"))
}

fn is_tiered(cluster: &Cluster, (group, incarnation, offset): Byte) -> bool {
    let mut views = cluster.others(0).into_iter().map(|(_, node)| node.groups().view(group));
    views.any(|view| view.is_cold(incarnation, offset).unwrap_or(false))
}

/// For each node, the total of written bytes up to which its journal stays smaller than `cold.hot_group`, so that no
/// group exceeds that. The size at a later time would not tell: tiering lets the journal shrink again.
fn journal_limits(cluster: &Cluster) -> BTreeMap<HostId, u64> {
    let limit = |node: &Node| {
        let journal = node.groups().journal();
        let size: u64 = journal.segments().iter().map(|segment| segment.bytes).sum();
        journal.totals().bytes + cluster.settings().cold.hot_group.saturating_sub(size)
    };
    BTreeMap::from_iter(cluster.others(0).iter().map(|(host, node)| (*host, limit(node))))
}

/// Whether a journal may have reached its limit. That of a node which has started since then may have any size.
fn has_reached(cluster: &Cluster, limits: &BTreeMap<HostId, u64>) -> bool {
    cluster.others(0).iter().any(|(host, node)| {
        let journal = node.groups().journal();
        let written = journal.totals().bytes + journal.queued_bytes();
        limits.get(host).is_none_or(|limit| written >= *limit)
    })
}

async fn expect_tiered(operator: &Operator, byte: Byte, within: Duration, limit: &str) {
    for _ in 0..within.as_millis() / POLL.as_millis() {
        operator.agenda().waiting_for = format!("data beyond `{limit}` is not tiered");
        operator.sleep(POLL).await;
        if is_tiered(operator, byte) {
            return;
        }
    }
    let because = format!("data beyond `{limit}` was not tiered within {within:?}");
    operator.report(TIERING_THRESHOLDS, because);
}
