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
    let open_files = highest_accepted(current, permitted, |files| {
        let current = Some(files);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
    });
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

/// Sets the highest limit up to `permitted` that the system accepts, by bisection. macOS reports no hard limit, but may
/// reject a soft limit above `kern.maxfilesperproc`.
fn highest_accepted(current: u64, permitted: u64, mut try_set: impl FnMut(u64) -> bool) -> u64 {
    let (mut accepted, mut rejected, mut next) = (current, permitted, permitted);
    while next > accepted {
        if try_set(next) {
            accepted = next;
        } else {
            rejected = next;
        }
        next = accepted.midpoint(rejected);
    }
    accepted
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
    fn the_limit_rises_as_far_as_the_system_accepts() {
        for ceiling in [0, 256, 257, 10_240, 19_999, 20_000, u64::MAX] {
            let mut in_effect = 256;
            let reported = highest_accepted(256, 20_000, |files| {
                if files <= ceiling {
                    in_effect = files;
                }
                files <= ceiling
            });
            assert_eq!([reported, in_effect], [ceiling.clamp(256, 20_000); 2]);
        }
    }

    #[test]
    fn the_files_of_the_node_take_precedence_over_clients() {
        let table = [(20_000, 17_184), (5_000, 2_184), (1_024, 85), (768, 1), (0, 1)];
        for (open_files, clients) in table {
            assert_eq!(clients_within(open_files), clients, "{open_files} files");
        }
    }
}
