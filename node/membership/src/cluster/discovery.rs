//! Discovery: the bootstrap node also asks every address of `cluster.headless_service_host`.
//!
//! Renamed pods have routes only to each other, and no member dials them. Without discovery, they would bootstrap a
//! second cluster behind the Service of the first. The setting's variable ends in `_SERVICE_HOST`, so earlier versions
//! ignore it like those that Kubernetes sets, and one manifest serves them too.

use std::collections::{BTreeMap, BTreeSet};

use net::rt;

use super::{ClusterMembership, startup::Peer};

impl ClusterMembership {
    /// Asks the routes and, unless one of them is a member, the discovered addresses. These count as routes, except
    /// that an unused node is omitted: it joins after the bootstrap.
    pub(super) async fn ask_and_discover(&self, routes: BTreeSet<String>) -> BTreeMap<String, Result<Peer, String>> {
        let mut responses = self.ask(routes).await;
        let has_member = responses.values().flatten().any(|peer| peer.hello.bootstrap.is_some());
        let Some(name) = self.0.settings.discovery.as_ref().filter(|_| !has_member) else {
            return responses;
        };
        let discovered = match rt::resolve(name).await {
            Ok(addresses) => self.ask(addresses.iter().map(ToString::to_string).collect()).await,
            Err(error) => BTreeMap::from([(name.clone(), Err(error.to_string()))]),
        };
        for (address, response) in discovered {
            // A node that does not respond may be a member that is restarting.
            if response.as_ref().ok().is_none_or(Peer::has_history) {
                let explain = |reason| format!("{reason} (from `cluster.headless_service_host`)");
                responses.insert(address, response.map_err(explain));
            }
        }
        responses
    }
}
