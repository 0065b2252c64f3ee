//! What comes before and after the workloads: logs are created; every stream is read to its tail on every node.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{RECREATED_SNAPSHOTS, RunState, SNAPSHOTS, forkers, model_clients, retention};
use crate::client::Client;
use crate::history::Ending;
use crate::record::LEN_MIN;
use crate::single_client::PREFIX;

/// Attempts to create a log.
const ATTEMPTS: usize = 40;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Creates the logs. Returns whether all exist; if not, there is no cluster to check.
pub async fn create_streams(client: &mut Client, state: &RunState) -> bool {
    'logs: for log in state.logs() {
        for attempt in 0..ATTEMPTS {
            let create = client.new_create(&log, LEN_MIN);
            if let Ending::Done(_) = client.create(attempt % state.nodes, &log, create).await {
                continue 'logs;
            }
            client.transport.sleep(RETRY_PAUSE).await;
        }
        return false;
    }
    true
}

/// Appends to every log through every node, then reads every stream to its tail on every node. Each call is made once: in the recovery
/// phase the first answer counts.
pub fn final_reads<'a>(client: &'a mut Client, state: &'a RunState) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        for log in state.logs() {
            for node in state.present_nodes() {
                let append = client.new_append(&log, LEN_MIN);
                client.append(node, &log, append).await;
            }
        }
        forkers::final_reads(client, state).await;
        model_clients::final_reads(client, state).await;
        for stream in client.recorder.streams() {
            if stream.starts_with(PREFIX) {
                continue;
            }
            for node in state.present_nodes() {
                if stream.starts_with(SNAPSHOTS) || stream.starts_with(RECREATED_SNAPSHOTS) {
                    client.bootstrap(node, &stream, false).await;
                } else if retention::has_retention(&stream) {
                    retention::read_from_earliest(client, node, &stream, retention::ZERO).await;
                } else {
                    let mut cursor = client.from_the_beginning();
                    client.read_to_tail(node, &stream, &mut cursor, false).await;
                }
                client.head(node, &stream).await;
            }
        }
    })
}
