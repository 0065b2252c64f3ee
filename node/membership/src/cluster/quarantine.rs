//! Quarantine: a node whose data is corrupt beyond repair moves it aside, begins with an empty directory, and is rebuilt from its peers.
//!
//! The identity file records the steps. [`ClusterMembership::order_quarantine`] marks the directory once a peer has confirmed a quorum
//! without it. [`set_aside`] moves the data at the next start, and writes the identity of a new directory that names the old one. The
//! other nodes learn of that when the node asks to join, and one of them replaces the old member, as an operator would.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::select_ok;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use storage::disk::Disk;

use super::identity_file::{Identity, IdentityError, JOURNAL, NAME, Refill};
pub use super::startup::Denied;
use super::startup::{Data, Responses, Step};
use super::{ClusterMembership, join::refusal, marker_file, starts};
use crate::peer::{Message, Peers};

/// How long a peer may take to collect the reports of all members.
const CONFIRM_DEADLINE: Duration = Duration::from_secs(8);

/// The pause between two rounds of requests.
const CONFIRM_PAUSE: Duration = Duration::from_millis(250);

/// The folder that damaged data is moved to.
pub const FOLDER: &str = "damaged";

/// Where a corrupt index is kept after it was replaced. It does not prevent a quarantine.
pub const REPLACED_INDEX: &str = "damaged/replaced-index";

/// An empty file that records across restarts that the index is corrupt.
pub const INDEX_MARKER: &str = "index.corrupt";

/// Why corrupt data stays in place.
#[derive(Debug, thiserror::Error)]
pub enum QuarantineError {
    /// It may be needed.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The identity cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl ClusterMembership {
    /// Marks corrupt data for quarantine at the next start, if a peer confirms that the cluster does not need it.
    ///
    /// # Errors
    /// When the data must stay, or the disk fails.
    pub async fn order_quarantine(&self, peers: &Peers) -> Result<(), QuarantineError> {
        let data = self.corrupt_data().await?;
        let began = Instant::now();
        let mut responses = Responses::default();
        loop {
            responses.waited = began.elapsed();
            match self.next_step(data, &responses) {
                Step::ConfirmQuorum => responses.quorum = Some(self.confirm_quorum(peers).await?),
                Step::Quarantine => break,
                Step::Keep(denied) => return Err(denied.into()),
                step => return Err(refusal(step).into()),
            }
        }
        let refill = Some(Refill::Ordered);
        let marked = self.replace(|identity| Identity { refill, ..identity }).await;
        Ok(marked.map_err(IdentityError::Io)?)
    }

    /// Checks on a running node that [`ClusterMembership::order_quarantine`] would succeed now.
    ///
    /// # Errors
    /// When the data must stay, or the disk fails.
    pub async fn check_quarantine(&self, peers: &Peers) -> Result<(), QuarantineError> {
        match self.next_step(self.corrupt_data().await?, &Responses::default()) {
            Step::ConfirmQuorum => Ok(ask_for_quorum(peers).await.map_err(Denied::Unconfirmed)?),
            Step::Keep(denied) => Err(denied.into()),
            step => Err(refusal(step).into()),
        }
    }

    async fn corrupt_data(&self) -> Result<Data, IdentityError> {
        let has_quarantine = has_file(self.0.disk.clone(), FOLDER, NAME)
            .await
            .map_err(IdentityError::Io)?;
        Ok(Data::Corrupt { has_quarantine })
    }

    /// Connects to the other members, and asks them to confirm a quorum.
    async fn confirm_quorum(&self, peers: &Peers) -> Result<Result<(), String>, IdentityError> {
        self.persist().await?;
        if let Some(record) = self.bootstrap_record() {
            self.connect(peers, &record);
        }
        rt::sleep(CONFIRM_PAUSE).await;
        if let Some(excluded) = self.excluded() {
            return Err(IdentityError::Rejected(excluded.into()));
        }
        let confirmed = ask_for_quorum(peers).await;
        if confirmed.is_err() {
            // This node does not listen, so members that have moved cannot tell it.
            self.find_moved(peers, self.0.settings.other_routes()).await;
        }
        Ok(confirmed)
    }
}

/// Returns the first confirmation of a peer, or the last reason against it.
async fn ask_for_quorum(peers: &Peers) -> Result<(), String> {
    let ask = |member| {
        Box::pin(async move {
            let response = peers
                .request(member, Message::ConfirmQuorum, GroupId(0), Vec::new(), CONFIRM_DEADLINE)
                .await;
            response.map_err(|error| format!("node {}: {error}", member.node()))
        })
    };
    let members = peers.known();
    if members.is_empty() {
        return Err("no peer is known yet".to_owned());
    }
    select_ok(members.into_keys().map(ask)).await.map(drop)
}

async fn has_file(disk: Arc<dyn Disk>, folder: &'static str, name: &str) -> io::Result<bool> {
    let listed = rt::offload(async move { disk.list(folder).await }).await;
    Ok(listed.map_err(io::Error::other)??.iter().any(|file| file == name))
}

/// Whether the index is recorded as corrupt.
///
/// # Errors
/// If the disk fails.
pub async fn is_index_marked(disk: Arc<dyn Disk>) -> io::Result<bool> {
    has_file(disk, "", INDEX_MARKER).await
}

/// Records durably whether the index is corrupt. Calls the disk, so it must run where that may block.
///
/// # Errors
/// If the disk fails.
pub async fn mark_index(disk: Arc<dyn Disk>, is_corrupt: bool) -> io::Result<()> {
    marker_file::set(&*disk, INDEX_MARKER, is_corrupt).await
}

/// Whether the data of a node is to be set aside before it starts.
///
/// # Errors
/// If the disk fails.
pub async fn is_ordered(disk: &dyn Disk) -> io::Result<bool> {
    match Identity::read(disk).await {
        Ok(Some(identity)) => Ok(identity.refill == Some(Refill::Ordered)),
        // The node reports what is wrong with the file.
        _ => Ok(false),
    }
}

/// Moves the damaged data to the folder [`FOLDER`], and begins a new directory. The index must have been set aside before. May be repeated.
///
/// # Errors
/// If the disk fails.
pub async fn set_aside(disk: Arc<dyn Disk>) -> io::Result<()> {
    let Ok(Some(damaged)) = Identity::read(&*disk).await else {
        return Ok(());
    };
    mark_index(disk.clone(), false).await?;
    let aside = format!("{FOLDER}/{JOURNAL}");
    for segment in disk.list(JOURNAL).await? {
        disk.rename(&format!("{JOURNAL}/{segment}"), &format!("{aside}/{segment}"))
            .await?;
    }
    match disk.rename(starts::NAME, &format!("{FOLDER}/{}", starts::NAME)).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let new = Identity {
        refill: Some(Refill::Replaces(damaged.data)),
        ..Identity::unused(damaged.member_id.node(), damaged.cluster_name.clone(), damaged.groups)
    };
    let old = Identity {
        refill: None,
        ..damaged
    };
    old.copy_to(&*disk, &format!("{FOLDER}/{NAME}")).await?;
    for folder in [&aside, JOURNAL, FOLDER, ""] {
        disk.sync_dir(folder).await?;
    }
    // Last: until then, all of this is repeated after a crash.
    new.write(disk).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use node_model::ids::{MemberId, NodeId};
    use storage::memory::MemoryDisk;

    use super::*;
    use crate::cluster::MembershipSettings;
    use crate::identity::{BootstrapRecord, Member, UniqueId};
    use crate::peer::PeerOptions;

    fn member(members: u64) -> Identity {
        let record = |number| {
            let address = format!("n{number}:1");
            let data = UniqueId(u128::from(number));
            (MemberId(number), Member { address, data })
        };
        Identity {
            data: UniqueId(1),
            bootstrap: Some(BootstrapRecord {
                cluster: UniqueId(7),
                members: (1..=members).map(record).collect::<BTreeMap<_, _>>(),
            }),
            bootstrapped: true,
            log_format: Some(5),
            ..Identity::unused(NodeId(1), "prod".into(), 4)
        }
    }

    /// Why the data of a member stays, where no peer needs to be asked.
    async fn denial(disk: &Arc<dyn Disk>) -> Denied {
        let settings = MembershipSettings {
            cluster_name: "prod".into(),
            ..MembershipSettings::alone(NodeId(1), "n1:1")
        };
        let membership = ClusterMembership::open(disk.clone(), settings).await.unwrap();
        let peers = membership.start_peers(PeerOptions::default(), &net::rng::RngSource::from_seed(1));
        match membership.order_quarantine(&peers).await {
            Err(QuarantineError::Denied(denied)) => denied,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn damaged_data_is_set_aside_once_and_the_new_directory_names_the_old_one() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            member(3).write(disk.clone()).await.unwrap();
            let segment = disk.create("journal/1.seg").await.unwrap();
            segment.write_at(0, vec![Bytes::from_static(b"damaged")]).await.unwrap();
            assert!(!is_ordered(&*disk).await.unwrap());
            let refill = Some(Refill::Ordered);
            Identity { refill, ..member(3) }.write(disk.clone()).await.unwrap();
            assert!(is_ordered(&*disk).await.unwrap());
            set_aside(disk.clone()).await.unwrap();
            assert!(!is_ordered(&*disk).await.unwrap());
            assert_eq!(disk.list("damaged/journal").await.unwrap(), ["1.seg"]);
            assert!(disk.list(JOURNAL).await.unwrap().is_empty());
            let new = Identity::read(&*disk).await.unwrap().unwrap();
            assert_eq!((new.refill, new.bootstrap), (Some(Refill::Replaces(UniqueId(1))), None));
            assert_ne!(new.data, UniqueId(1));
            // It joins, and is damaged again.
            member(3).write(disk.clone()).await.unwrap();
            assert_eq!(denial(&disk).await, Denied::Occupied);
        });
    }

    #[test]
    fn a_node_that_others_cannot_fill_again_keeps_its_data_in_place() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            member(1).write(disk.clone()).await.unwrap();
            assert_eq!(denial(&disk).await, Denied::NoPeers);
            assert_eq!(disk.list("").await.unwrap(), [NAME]);
            assert!(!is_ordered(&*disk).await.unwrap());
        });
    }

    #[test]
    fn a_directory_that_does_not_match_the_configuration_is_not_quarantined() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            let settings = MembershipSettings::alone(NodeId(2), "n2:1");
            let membership = ClusterMembership::open(disk.clone(), settings).await.unwrap();
            membership.replace(|_| member(3)).await.unwrap();
            let peers = membership.start_peers(PeerOptions::default(), &net::rng::RngSource::from_seed(1));
            let error = membership.order_quarantine(&peers).await.unwrap_err();
            assert!(
                matches!(error, QuarantineError::Identity(IdentityError::Mismatch(_))),
                "{error}"
            );
            assert!(!is_ordered(&*disk).await.unwrap());
        });
    }
}
