//! What precedes or replaces the start of the groups: checks that write nothing, and the quarantine of corrupt data.

use std::sync::Arc;

use net::{encryption::Encryption, rng::RngSource};
use node_api::listener::Listener;
use node_membership::cluster::{ClusterMembership, IdentityError, MembershipSettings, quarantine::QuarantineError};
use node_membership::peer::{PeerOptions, Peers};
use node_policy::config::{BODY_MAX, Config};
use node_policy::decision_row::DecisionRow;
use storage::disk::Disk;

use super::error::StartError;

fn peer_options(encryption: Option<Arc<dyn Encryption>>) -> PeerOptions {
    // Not this node's `http.max_body`: it must accept the entries of a leader with a higher limit.
    let body_max = usize::try_from(BODY_MAX).unwrap_or(usize::MAX);
    PeerOptions {
        encryption,
        ..PeerOptions::for_bodies_up_to(body_max)
    }
}

/// Checks the identity of a data directory against the nodes that are running. Writes nothing.
async fn start_peers(
    config: &Config,
    membership: &ClusterMembership,
    options: PeerOptions,
    rng: &RngSource,
) -> Result<Peers, IdentityError> {
    membership.declare(config);
    let peers = membership.start_peers(options, rng);
    membership.check_before_opening().await?;
    Ok(peers)
}

/// During an unfinished recovery the index and the journal may disagree, which a start would take for damage.
fn check_recovery(membership: &ClusterMembership) -> Result<(), StartError> {
    if membership.pending_recovery().is_some_and(|it| it.importing.is_some()) {
        DecisionRow::RecoveryInterrupted.record();
        return Err(StartError::RecoveryInterrupted);
    }
    Ok(())
}

/// A node that has passed the checks that precede any write.
pub struct Preflight {
    pub(super) config: Config,
    pub(super) membership: ClusterMembership,
    pub(super) peers: Peers,
}

/// The first part of [`Node::start`](super::Node::start), for callers whose index writes when it is opened: they open it between this and
/// [`Preflight::start`].
///
/// # Errors
/// When the node would not start.
pub async fn preflight(
    config: &Config,
    disk: Arc<dyn Disk>,
    encryption: Option<Arc<dyn Encryption>>,
    rng: &RngSource,
) -> Result<Preflight, StartError> {
    config.validate().map_err(StartError::Config)?;
    let membership = ClusterMembership::open(disk, MembershipSettings::of(config)).await?;
    let peers = start_peers(config, &membership, peer_options(encryption), rng).await?;
    check_recovery(&membership)?;
    membership.check_access().await?;
    Listener::check_addresses(config).await.map_err(StartError::listen)?;
    Ok(Preflight {
        config: config.clone(),
        membership,
        peers,
    })
}

/// Marks the data of a node for quarantine at its next start, after [`StartError::is_damage`]. Waits up to 20 seconds for a peer to
/// confirm that a healthy quorum has every group without this node. A flipped bit in a small file is corrected instead.
///
/// # Errors
/// When the data must stay in place.
pub async fn request_quarantine(
    config: &Config,
    disk: Arc<dyn Disk>,
    encryption: Option<Arc<dyn Encryption>>,
    rng: &RngSource,
) -> Result<(), QuarantineError> {
    let (settings, options) = (MembershipSettings::of(config), peer_options(encryption));
    let membership = match ClusterMembership::open(disk.clone(), settings.clone()).await {
        Err(error) if error.is_damage() => ClusterMembership::open_damaged(disk, settings, &options).await?,
        opened => Some(opened?),
    };
    let Some(membership) = membership else { return Ok(()) };
    let peers = start_peers(config, &membership, options, rng).await?;
    let ordered = membership.order_quarantine(&peers).await;
    peers.shutdown();
    ordered
}
