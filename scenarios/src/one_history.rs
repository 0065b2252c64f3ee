//! The property `one-history`: no two nodes serve different bytes at one offset.
//!
//! Checked when a node may lose what it acknowledged ([`Fault::OlderDisk`](sim::fault::Fault::OlderDisk)). A majority may have lost it
//! then, and new data replaces what was served before. From then on the earlier history must not be served again: a node that still has
//! it must find out, and end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jepsen::client::Client;
use jepsen::history::{Answer, Ending, Recorder};
use jepsen::record::Tag;
use jepsen::verdict::CheckResult;
use jepsen::workload::RunState;
use sim::cluster::Cluster;
use sim::environment::EngineHandle;

use crate::finding::holds_unless;
use crate::transport::SimTransport;

const PROPERTY: &str = "one-history";

/// Between two rounds of reads.
const INTERVAL: Duration = Duration::from_millis(300);

/// The deadline of a read. A slower one doesn't show what other nodes serve at the same time.
const DEADLINE: Duration = Duration::from_millis(500);

/// What successive reads returned of each stream.
#[derive(Default)]
pub(crate) struct OneHistory {
    streams: BTreeMap<Arc<str>, Served>,
    reads: u64,
    violation: Option<String>,
}

#[derive(Default)]
struct Served {
    /// The longest read of the present history.
    present: Vec<Tag>,
    /// The histories that it replaced.
    replaced: Vec<Vec<Tag>>,
}

impl OneHistory {
    /// Adds a linearizable read that began after the one before was answered: all records of a stream, or bytes that no client wrote.
    pub(crate) fn add(&mut self, stream: &Arc<str>, node: usize, read: Result<Vec<Tag>, String>) {
        self.reads += 1;
        let tags = match read {
            Ok(tags) => tags,
            Err(garbage) => {
                let violation = format!("{stream}: n{} serves bytes that no client wrote: {garbage}", node + 1);
                self.violation.get_or_insert(violation);
                return;
            }
        };
        let served = self.streams.entry(stream.clone()).or_default();
        let Some(at) = served.present.iter().zip(&tags).position(|(one, other)| one != other) else {
            if served.present.len() < tags.len() {
                served.present = tags;
            }
            return;
        };
        let returned = served.replaced.iter().any(|it| it.get(..=at) == tags.get(..=at));
        if returned && self.violation.is_none() {
            self.violation = Some(format!(
                "record {at} of {stream}: n{} serves {:?}, although another node has served {:?} at that position",
                node + 1,
                tags[at],
                served.present[at]
            ));
        }
        served.replaced.push(std::mem::replace(&mut served.present, tags));
    }

    /// The result; `None` without any read.
    pub(crate) fn check(&self) -> Option<CheckResult> {
        (self.reads > 0).then(|| holds_unless(PROPERTY, self.violation.clone()))
    }
}

/// Reads all streams on all nodes, one after the other, again and again.
pub(crate) async fn watch(
    control: EngineHandle,
    cluster: Cluster,
    state: RunState,
    add: impl Fn(&Arc<str>, usize, Result<Vec<Tag>, String>),
) {
    let transport = Arc::new(SimTransport::new(&control, &cluster));
    // With a recorder of its own: these reads are no part of the clients' history.
    let mut client = Client::new(u32::MAX, transport, Recorder::new(true), DEADLINE);
    // A rollback may replace data, and a later one may bring it back.
    while cluster.rollbacks().is_empty() {
        for stream in state.logs() {
            for node in 0..state.nodes {
                if cluster.node(node).is_some()
                    && let Some(read) = read_all(&mut client, node, &stream).await
                    && cluster.rollbacks().is_empty()
                {
                    add(&stream, node, read);
                }
            }
        }
        cluster.sleep(INTERVAL).await;
    }
}

/// All records of a stream, if a node serves them; or what it serves instead of records.
async fn read_all(client: &mut Client, node: usize, stream: &Arc<str>) -> Option<Result<Vec<Tag>, String>> {
    let (mut cursor, mut tags) = (client.from_the_beginning(), Vec::new());
    loop {
        let Ending::Done(Answer::Read(seen)) = client.read(node, stream, &mut cursor, false).await else {
            return None;
        };
        if let Some(garbage) = seen.garbage {
            return Some(Err(garbage));
        }
        tags.extend(&seen.tags);
        if seen.up_to_date {
            return Some(Ok(tags));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(reads: &[(usize, &[u32])]) -> Option<bool> {
        let mut history = OneHistory::default();
        for (node, numbers) in reads {
            let tags = numbers.iter().map(|&number| Tag { client: 1, number });
            history.add(&"log".into(), *node, Ok(tags.collect()));
        }
        history.check().map(|result| result.verdict.passes())
    }

    #[test]
    fn nodes_may_be_behind_each_other() {
        let reads = holds(&[(0, &[1, 2]), (1, &[1]), (2, &[1, 2, 3]), (0, &[1, 2, 3])]);
        assert_eq!(reads, Some(true));
        assert_eq!(holds(&[]), None, "there was no read");
    }

    #[test]
    fn data_that_a_majority_lost_may_be_replaced_once() {
        let reads = holds(&[(0, &[1, 2, 3]), (1, &[1]), (1, &[1, 7]), (2, &[1, 7, 8])]);
        assert_eq!(reads, Some(true));
    }

    #[test]
    fn replaced_data_must_not_return() {
        assert_eq!(holds(&[(0, &[1, 2, 3]), (1, &[1, 7]), (0, &[1, 2, 3])]), Some(false));
        assert_eq!(holds(&[(0, &[1, 2, 3]), (1, &[1, 7]), (0, &[1, 2])]), Some(false));
    }
}
