//! Limit of open files. Each connection takes one, and a node that cannot open its own files must stop.

use node::{config::Config, objects::READS_MAX};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files of the node itself: index, journal, connections to peers, to the cold store and to some webhook receivers.
const NODE_FILES: u64 = 512 + READS_MAX as u64;

/// The webhook requests that [`NODE_FILES`] includes.
const DELIVERIES_MIN: u64 = 256;

/// The slots of both listeners for pending connections, in addition to those that clients leave free.
const SILENT_CONNECTIONS: u64 = 2 * 1024;

/// Raises the limit as far as `http.max_connections` and `subscriptions.max_deliveries` need and the system permits, and else lowers
/// these settings: the second one first.
pub(crate) fn raise_limit(config: &mut Config) {
    let clients = config.http.max_connections;
    let deliveries = config.subscriptions.max_deliveries;
    let needed = clients + SILENT_CONNECTIONS + NODE_FILES;
    let wanted = needed + deliveries.saturating_sub(DELIVERIES_MIN);
    let limit = getrlimit(Resource::Nofile);
    let Some(current) = limit.current.filter(|current| *current < wanted) else {
        return;
    };
    let permitted = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
    let raised = Rlimit {
        current: Some(permitted),
        ..limit
    };
    let open_files = setrlimit(Resource::Nofile, raised).map_or(current, |()| permitted);
    let deliveries_max = DELIVERIES_MIN + open_files.saturating_sub(needed);
    if deliveries_max < deliveries {
        tracing::info!(
            open_files,
            deliveries = deliveries_max,
            "lowered subscriptions.max_deliveries to fit the open file limit"
        );
        config.subscriptions.max_deliveries = deliveries_max;
    }
    let clients_max = clients_within(open_files);
    if clients_max < clients {
        tracing::warn!(
            open_files,
            clients = clients_max,
            "lowered http.max_connections to fit the open file limit: raise the limit (ulimit -n, LimitNOFILE)"
        );
        config.http.max_connections = clients_max;
    }
}

/// How many clients fit into a limit of open files, beside the node's own files and silent connections.
fn clients_within(open_files: u64) -> u64 {
    let for_connections = open_files.saturating_sub(NODE_FILES);
    let beside_silent = for_connections.saturating_sub(SILENT_CONNECTIONS);
    beside_silent.max(for_connections / 3).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_node_take_precedence_over_clients() {
        let table = [(20_000, 17_184), (5_000, 2_184), (1_024, 85), (768, 1), (0, 1)];
        for (open_files, clients) in table {
            assert_eq!(clients_within(open_files), clients, "{open_files} files");
        }
    }
}
