//! Queries: typed reads of one replica, which can be sent to another node.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt;
use node_raftstore::replication::GroupView;
use serde::{Serialize, de::DeserializeOwned};

use super::wire::{self, Malformed};
use crate::service::error::ReadFailure;

/// A read of one replica's index. [`View::query`](super::View::query) runs it, and its [`Handler`] must be given to
/// [`Views::new`](super::Views::new).
///
/// The name and the postcard encodings of the query and its output are part of the peer protocol. To change one, add a new query.
pub trait Query: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Unique among all queries.
    const NAME: &'static str;

    /// Whether it may read many rows. It then runs on a thread that may block, and gets more time.
    const SCANS: bool = false;

    /// Its size must be bounded, whatever the arguments are.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Reads the replica. It may be called more than once, and must have no effect.
    ///
    /// # Errors
    /// If the replica cannot be read.
    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure>;
}

/// A [`Query`], or a read that waits for a disk or the object store and has an encoding of its own.
pub(super) trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    const WIRE_NAME: &'static str;
    const IS_SLOW: bool;
    type Reply: Send;

    fn execute(&self, replica: &GroupView) -> impl Future<Output = Result<Self::Reply, ReadFailure>> + Send;

    fn encode(reply: Self::Reply) -> Vec<Bytes>;

    fn decode(&self, reply: Bytes) -> Result<Self::Reply, Malformed>;
}

impl<Q: Query> Call for Q {
    const WIRE_NAME: &'static str = Q::NAME;
    const IS_SLOW: bool = Q::SCANS;
    type Reply = Q::Output;

    async fn execute(&self, replica: &GroupView) -> Result<Q::Output, ReadFailure> {
        if !Q::SCANS {
            return self.run(replica);
        }
        let (query, replica) = (self.clone(), replica.clone());
        rt::blocking(move || query.run(&replica))
            .await
            .map_err(ReadFailure::of)?
    }

    fn encode(reply: Q::Output) -> Vec<Bytes> {
        vec![wire::encode(&reply)]
    }

    fn decode(&self, reply: Bytes) -> Result<Q::Output, Malformed> {
        wire::decode(&reply)
    }
}

/// Yields the encoded output of a query.
type Execution = BoxFuture<'static, Result<Vec<Bytes>, ReadFailure>>;

/// Runs one type of query for other nodes.
#[derive(Clone, Copy)]
pub struct Handler {
    pub(super) name: &'static str,
    /// Decodes the arguments.
    pub(super) start: fn(GroupView, &[u8]) -> Result<Execution, Malformed>,
}

impl Handler {
    /// The handler of `Q`.
    pub const fn of<Q: Query>() -> Self {
        Self::of_call::<Q>()
    }

    pub(super) const fn of_call<C: Call>() -> Self {
        Self {
            name: C::WIRE_NAME,
            start: start::<C>,
        }
    }
}

fn start<C: Call>(replica: GroupView, arguments: &[u8]) -> Result<Execution, Malformed> {
    let call: C = wire::decode(arguments)?;
    Ok(Box::pin(async move { call.execute(&replica).await.map(C::encode) }))
}
