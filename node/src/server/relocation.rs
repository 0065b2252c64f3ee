//! The start of a single node whose data directory may be a copy. A member of a cluster has its peers to tell that.

use std::sync::Arc;
use std::time::Duration;

use net::rt;
use node_dataplane::service::Service;
use node_dataplane::service::store_check::{Custody, CustodyError};
use node_membership::cluster::{ClusterMembership, IdentityError};
use node_membership::identity::{Restore, UniqueId};
use node_model::ids::GroupId;
use node_raftstore::objects::{Owner, Store, StoreError, is_taken_over};

use super::error::StartError;

/// How long an outage of the object store may delay a start. The running node repeats the check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Rejects an older copy before its groups run. Their elections would make its logs seem more recent than the backup.
pub(super) async fn check_latest(membership: &ClusterMembership, bucket: &Arc<Store>) -> Result<(), StartError> {
    let custody = Custody::new(membership.clone(), bucket.clone());
    let is_outdated = async { Ok(custody.is_older_copy().await? || is_superseded(membership, bucket).await?) };
    match membership.is_alone() && rt::timeout(CHECK_TIMEOUT, is_outdated).await == Ok(Ok::<_, StoreError>(true)) {
        true => Err(CustodyError::OlderCopy.into()),
        false => Ok(()),
    }
}

/// Whether another directory has been recovered or restored in place of this one.
async fn is_superseded(membership: &ClusterMembership, bucket: &Store) -> Result<bool, StoreError> {
    // The directory may itself be claiming the next generation.
    let is_settled = membership.pending_recovery().is_none() && membership.relocation().await.is_none();
    let Some(cluster) = membership.status().cluster.filter(|_| is_settled) else {
        return Ok(false);
    };
    Ok(bucket.owner(cluster.0).await?.is_some_and(|(generation, owner)| {
        let is_ours = |data| membership.is_member_directory(data);
        generation > membership.restore_count() && is_taken_over(generation, &owner, is_ours)
    }))
}

/// Prepares a forced recovery if the directory was copied, and then fails with the error that restarts the node. A copy may
/// assign offsets again that readers have seen, and the recovery changes the incarnations by which they notice that.
pub(super) async fn renew_if_copied(service: &Service, bucket: Option<&Arc<Store>>) -> Result<(), StartError> {
    let membership = &service.membership;
    let Some(origin) = membership.relocation().await else {
        return Ok(());
    };
    tracing::warn!(
        event = "directory_copied",
        "the data directory was copied since its last start; readers that resume with an incarnation start again"
    );
    let generation = match bucket {
        Some(store) => take_over(service, store, origin).await?,
        None => membership.restore_count(),
    };
    let count = generation + 1;
    let recovered = membership.recover(Restore { count, origin }, generation, &[], None);
    recovered.await.map_err(IdentityError::Io)?;
    Err(StartError::Relocated)
}

/// Claims the next generation of the S3 bucket, which fences the original. Returns the generation before it.
async fn take_over(service: &Service, store: &Arc<Store>, origin: UniqueId) -> Result<u64, StartError> {
    let (membership, status) = (&service.membership, service.membership.status());
    let cluster = status.cluster.expect("only a member is relocated").0;
    let failed = |error: StoreError| StartError::from(CustodyError::from(error));
    match store.owner(cluster).await.map_err(failed)? {
        // An interrupted start has got this far.
        Some((generation, owner)) if owner.data == origin.0 => return Ok(generation - 1),
        Some(_) => {}
        None if service.groups.has_objects() => return Err(StartError::NotInBucket),
        // The first upload claims it.
        None => return Ok(membership.restore_count()),
    }
    let generation = store.generation(cluster, |data| membership.is_member_directory(data));
    let generation = generation.await.map_err(failed)?;
    Custody::new(membership.clone(), store.clone()).claim(false).await?;
    let owner = Owner {
        data: origin.0,
        cluster_name: status.cluster_name,
        groups: membership.groups(),
        at_ms: service.groups.now_ms(GroupId(0)),
    };
    match store
        .claim_generation(cluster, generation + 1, &owner)
        .await
        .map_err(failed)?
    {
        true => Ok(generation),
        false => Err(CustodyError::OlderCopy.into()),
    }
}
