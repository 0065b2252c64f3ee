//! Checks that the objects still belong to this cluster, before its backup is continued or any of it is deleted.

use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::{Owner, Store, StoreError, is_taken_over};

use super::BackupFiles;

/// Returns the generation of this cluster, and rewrites its ownership record if that is missing. `known` is the
/// generation of the last check.
pub(super) async fn check_owner(
    service: &Service,
    store: &Store,
    cluster: u128,
    known: Option<u64>,
    files: &BackupFiles,
) -> Result<u64, StoreError> {
    let membership = &service.membership;
    let own = membership.restore_count().max(known.unwrap_or(0));
    match store.owner(cluster).await? {
        Some((generation, owner)) if generation >= own => {
            return match is_taken_over(generation, &owner, |data| membership.is_member_directory(data)) {
                true => Err(StoreError::TakenOver { generation }),
                false => Ok(generation),
            };
        }
        // Nothing shows that this store was ever ours, and a claim would stop its owner.
        Some((generation, _)) if known.is_none() && !files.has_generation(own) => {
            return Err(StoreError::EarlierOwner { generation });
        }
        _ => {}
    }
    tracing::error!(
        event = "backup_lost",
        "the ownership record is missing from the object store; rewriting it"
    );
    let status = membership.status();
    let owner = Owner {
        data: membership
            .last_restore()
            .map_or(status.data, |restore| restore.origin)
            .0,
        cluster_name: status.cluster_name,
        groups: membership.groups(),
        at_ms: service.groups.now_ms(GroupId(0)),
    };
    // If the name is taken, another leader has rewritten it.
    store.claim_generation(cluster, own, &owner).await?;
    Ok(own)
}
