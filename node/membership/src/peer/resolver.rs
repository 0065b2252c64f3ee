//! Name resolution for peers. A slow name server delays only the first connection to a name.
//!
//! Every attempt to connect looks its name up, since a peer may have moved. While the lookup is slow, the result of the previous one is used,
//! and the next attempt gets the new result.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt, Shared};
use net::rt::{self, Mutex};

/// How long a lookup may take. The system's resolver tries up to three name servers, for 5 s each, twice.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(35);

/// How long an attempt waits for a lookup if it has the result of the previous one.
const STALE_AFTER: Duration = Duration::from_millis(250);

/// The most names that are remembered. A peer may advertise any.
const NAMES_MAX: usize = 1024;

/// The addresses of a name, or why there are none.
type Resolved = Result<Vec<SocketAddr>, String>;

/// Resolves the addresses of peers, with one lookup at a time for each. Clones share their results.
#[derive(Clone, Debug, Default)]
pub struct Resolver(Arc<Mutex<BTreeMap<String, Name>>>);

#[derive(Debug, Default)]
struct Name {
    lookup: Option<Shared<BoxFuture<'static, Resolved>>>,
    /// The result of the lookup before that, if it succeeded.
    previous: Option<Vec<SocketAddr>>,
}

impl Resolver {
    /// The addresses of `host:port`.
    pub(super) async fn resolve(&self, address: &str) -> Resolved {
        let name = address.to_owned();
        let resolving = async move { rt::resolve(&name).await };
        self.resolve_by(address, lookup(resolving, LOOKUP_TIMEOUT)).await
    }

    /// `new_lookup` is dropped if one is in flight.
    async fn resolve_by(&self, address: &str, new_lookup: impl Future<Output = Resolved> + Send + 'static) -> Resolved {
        let (mut lookup, previous, is_new) = {
            let mut names = self.0.acquire();
            if names.len() >= NAMES_MAX && !names.contains_key(address) {
                names.clear();
            }
            let name = names.entry(address.to_owned()).or_default();
            if let Some(resolved) = name.lookup.as_ref().and_then(Shared::peek).cloned() {
                (name.lookup, name.previous) = (None, resolved.ok());
            }
            let is_new = name.lookup.is_none();
            let lookup = name.lookup.get_or_insert_with(|| new_lookup.boxed().shared());
            (lookup.clone(), name.previous.clone(), is_new)
        };
        // An IP address is resolved at once, without a task.
        if let Some(resolved) = (&mut lookup).now_or_never() {
            return resolved;
        }
        if is_new {
            drop(rt::spawn("peer: lookup", lookup.clone()));
        }
        match previous {
            Some(previous) => rt::timeout(STALE_AFTER, lookup).await.unwrap_or(Ok(previous)),
            None => lookup.await,
        }
    }
}

async fn lookup(resolving: impl Future<Output = io::Result<Vec<SocketAddr>>>, timeout: Duration) -> Resolved {
    match rt::timeout(timeout, resolving).await {
        Ok(resolved) => resolved.map_err(|error| error.to_string()),
        Err(rt::Elapsed) => Err("name lookup timed out".into()),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn the_previous_result_is_used_only_while_a_lookup_is_pending() {
        let at = |port: u16| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        net_testkit::run(async {
            let resolver = Resolver::default();
            assert_eq!(resolver.resolve_by("a:1", ready(Ok(at(1)))).await, Ok(at(1)));
            assert_eq!(resolver.resolve_by("a:1", ready(Ok(at(2)))).await, Ok(at(2)));

            let (respond, slow) = oneshot::channel::<Resolved>();
            assert_eq!(resolver.resolve_by("a:1", slow.map(Result::unwrap)).await, Ok(at(2)));
            let beside = resolver.resolve_by("a:1", ready(Ok(at(9)))).await;
            assert_eq!(beside, Ok(at(2)), "no second lookup begins");
            respond.send(Ok(at(3))).unwrap();
            while resolver.resolve_by("a:1", pending()).await != Ok(at(3)) {}

            assert_eq!(resolver.resolve_by("b:1", ready(Ok(at(1)))).await, Ok(at(1)));
            let failed = resolver.resolve_by("b:1", ready(Err("no such name".into()))).await;
            assert_eq!(failed, Err("no such name".into()));
            assert_eq!(resolver.resolve_by("b:1", pending()).now_or_never(), None);
        });
    }

    #[test]
    fn a_lookup_that_hangs_times_out_and_does_not_block_the_next() {
        net_testkit::run(async {
            let resolver = Resolver::default();
            let hanging = lookup(pending(), Duration::from_millis(1));
            let timed_out = resolver.resolve_by("a:1", hanging).await;
            assert_eq!(timed_out, Err("name lookup timed out".into()));
            assert_eq!(resolver.resolve_by("a:1", ready(Ok(Vec::new()))).await, Ok(Vec::new()));
        });
    }
}
