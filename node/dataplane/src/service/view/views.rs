//! The views of all groups, and the responses to the queries of other nodes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt;
use node_membership::cluster::ClusterMembership;
use node_membership::peer::NotExecuted;
use node_model::ids::GroupId;
use node_raftstore::replication::{GroupView, Groups};

use super::{
    chunks,
    handle::View,
    lease::{self, Leases},
    query::Handler,
    remote::Replicas,
    rows,
    wire::{self, Head, Request},
};
use crate::service::{error::ReadFailure, leaders::Leaders};

/// How long a replica may take to apply the caller's floor. Then the caller asks another.
const CATCH_UP: Duration = Duration::from_millis(250);

/// The views of all groups.
pub struct Views {
    groups: Groups,
    views: Vec<View>,
    handlers: BTreeMap<&'static str, Handler>,
    leases: Arc<Leases>,
}

impl Views {
    /// `queries` has the handlers of the queries that other modules define.
    pub(in crate::service) fn new(
        leaders: &Arc<Leaders>,
        membership: &ClusterMembership,
        queries: &[&[Handler]],
        now_ms: u64,
    ) -> Self {
        let mut handlers = BTreeMap::new();
        for handler in [rows::QUERIES, chunks::QUERIES, &queries.concat()].concat() {
            let other = handlers.insert(handler.name, handler);
            assert!(other.is_none(), "two queries are named {}", handler.name);
        }
        let view = |group| View::new(Replicas::new(group, leaders.clone(), membership.clone()));
        Self {
            groups: leaders.groups.clone(),
            views: leaders.groups.ids().map(view).collect(),
            handlers,
            leases: Arc::new(Leases::new(now_ms)),
        }
    }

    /// The view of a group.
    pub fn of(&self, group: GroupId) -> View {
        self.views[group.index()].clone()
    }

    /// How many different queries wait for other nodes.
    pub(in crate::service) fn calls_in_flight(&self) -> u64 {
        self.views.iter().map(|view| view.replicas.calls_in_flight()).sum()
    }

    /// Handles [`Message::Query`](node_membership::peer::Message::Query).
    ///
    /// # Errors
    /// If the request is invalid, or this node has no replica that has applied its floor.
    pub async fn answer(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        let request = wire::decode_request(payload)?;
        let no_replica = || NotExecuted(format!("this node has no replica of group {group}"));
        let local = self.groups.begin_local_read(group);
        let local = local
            .filter(|_| self.groups.serves_local_reads(group))
            .ok_or_else(no_replica)?;
        let replica = self.groups.view(group);
        // A lease must not expire because its replica lags.
        if request.name != lease::CHANGE {
            self.wait_for_floor(group, request.floor).await?;
        }
        let result = self.execute(&replica, &request).await?;
        let head = Head {
            history: replica.history(),
            applied_next: replica.applied_next(),
            error: result.as_ref().err().cloned(),
        };
        let result = local.finish(result).ok_or_else(no_replica)?;
        Ok(wire::encode_response(&head, result.unwrap_or_default()))
    }

    async fn wait_for_floor(&self, group: GroupId, floor: u64) -> Result<(), NotExecuted> {
        let Some(index) = floor.checked_sub(1) else {
            return Ok(());
        };
        match rt::timeout(CATCH_UP, self.groups.wait_applied(group, index)).await {
            Ok(Ok(())) if self.groups.view(group).applied_next() >= floor => Ok(()),
            _ => Err(NotExecuted(format!("the replica of group {group} is behind"))),
        }
    }

    async fn execute(
        &self,
        replica: &GroupView,
        request: &Request,
    ) -> Result<Result<Vec<Bytes>, ReadFailure>, NotExecuted> {
        let arguments = &request.arguments;
        match request.name.as_str() {
            lease::TAKE if self.leases.is_full() => Err(NotExecuted("too many retention leases".to_owned())),
            lease::TAKE => {
                let grant = self.leases.grant(replica, &wire::decode(arguments)?);
                Ok(grant.map(|grant| vec![wire::encode(&grant)]))
            }
            lease::CHANGE => {
                self.leases.change(wire::decode(arguments)?);
                Ok(Ok(Vec::new()))
            }
            name => {
                let unknown = || NotExecuted("unknown query; run the same version on all nodes".to_owned());
                let handler = self.handlers.get(name).ok_or_else(unknown)?;
                Ok((handler.start)(replica.clone(), arguments)?.await)
            }
        }
    }
}
