//! A member whose `identity` or `starts` is damaged. Without them it cannot show that its directory is the latest, so it only
//! gets far enough to ask its peers for a [quarantine](super::quarantine).

use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use storage::disk::Disk;
use storage::journal::inspect::identity_of;

use super::identity_file::{Identity, IdentityError, JOURNAL};
use super::quarantine::{Denied, QuarantineError};
use super::startup::CONFIRM_WITHIN;
use super::{ClusterMembership, MembershipSettings, SmallFiles};
use crate::identity::UniqueId;
use crate::peer::PeerOptions;

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);

impl ClusterMembership {
    /// Opens a directory after [`IdentityError::is_damage`]. `None`: only a bit had flipped, and the files are intact again.
    ///
    /// # Errors
    /// If the node has no peers, none of them knows the directory, or the disk fails.
    pub async fn open_damaged(
        disk: Arc<dyn Disk>,
        settings: MembershipSettings,
        options: &PeerOptions,
    ) -> Result<Option<Self>, QuarantineError> {
        let mut files = SmallFiles::read(disk.clone()).await?;
        if files.lacks_identity() {
            files.set_identity(identity_from_peers(disk, &settings, options).await?);
        }
        if !files.has_peers() {
            return Err(Denied::NoPeers.into());
        }
        let membership = files.for_quarantine(settings)?;
        if files.needs_new_member() {
            return Ok(Some(membership));
        }
        files.write_corrected().await.map_err(IdentityError::Io)?;
        Ok(None)
    }
}

/// The journal names its directory, and each peer has the record of the cluster.
async fn identity_from_peers(
    disk: Arc<dyn Disk>,
    settings: &MembershipSettings,
    options: &PeerOptions,
) -> Result<Identity, QuarantineError> {
    let routes = settings.other_routes();
    let data = rt::offload(identity_of(disk.clone(), JOURNAL)).await;
    let (Ok(Ok(Some(data))), false) = (data, routes.is_empty()) else {
        return Err(Denied::NoPeers.into());
    };
    let unused = Identity {
        data: UniqueId(u128::from_be_bytes(data)),
        ..Identity::new(settings)
    };
    let asking = ClusterMembership::with_files(disk, settings.clone(), Some(unused.clone()), Default::default())?;
    let began = Instant::now();
    while began.elapsed() < CONFIRM_WITHIN {
        for route in &routes {
            if let Ok(peer) = asking.probe_with(route, options.clone()).await
                && let Some(identity) = unused.as_member_beside(&peer)
            {
                return Ok(identity);
            }
        }
        rt::sleep(PAUSE).await;
    }
    Err(Denied::Unconfirmed("no running node knows this data directory".into()).into())
}
