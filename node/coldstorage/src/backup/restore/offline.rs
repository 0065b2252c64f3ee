//! Groups that run without a node, to be filled from a backup or from another data directory.

use std::sync::Arc;

use futures_util::future::ready;
use net::clock::Clock;
use node_model::ids::MemberId;
use node_policy::config::Config;
use node_raftstore::objects::Store;
use node_raftstore::replication::{
    Dependencies, Groups, IgnoreChanges, NoCluster, OpenedGroups, Settings, StartError, Transport, WithoutCopy,
};
use storage::disk::Disk;
use storage::index::Index;

/// The settings of such groups. `member_id` must be in no membership, or it would campaign.
pub fn settings(config: &Config, member_id: MemberId, groups: u32, identity: [u8; 16]) -> Settings {
    Settings {
        member_id,
        groups,
        identity,
        raft: config.raft.clone(),
        journal: config.journal.clone(),
        index: config.index.clone(),
        cache: config.cache.clone(),
        hot_max: u64::MAX,
        bodies_max: u64::MAX,
        was_member: false,
    }
}

/// Starts the groups. `transport` leads to the copies from which they repair corrupt records.
///
/// # Errors
/// If their data cannot be used.
pub async fn start(
    settings: Settings,
    disk: Arc<dyn Disk>,
    index: Arc<dyn Index>,
    cold: Option<Arc<Store>>,
    clock: Arc<dyn Clock>,
    transport: Arc<dyn Transport>,
) -> Result<Groups, StartError> {
    let dependencies = Dependencies {
        disk,
        index,
        cold,
        former_cold: None,
        clock,
        transport,
        observer: Arc::new(IgnoreChanges),
        cluster: Arc::new(NoCluster),
    };
    let opened = OpenedGroups::open(settings, dependencies).await?;
    opened.start(WithoutCopy::Start, ready(Ok(()))).await
}
