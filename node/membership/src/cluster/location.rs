//! The file `location`, by which a data directory tells itself from a copy where no peer can.
//!
//! - It contains its own [identity](FileIdentity), which no copy of a file has. It is a new file after each start, so
//!   even an older content that is written over it names another file.
//! - It has the directory's latest claims of the object store. A claim that it lacks was made after it was copied.
//!
//! The file is separate from `starts`, because version 0.6.0 would drop these fields when it rewrites that.

use std::{io, sync::Arc};

use bytes::Bytes;
use net::rt;
use serde::{Deserialize, Serialize};
use storage::disk::{Disk, FileIdentity};

use super::ClusterMembership;
use super::text_file::{TextFile, create_anew};
use crate::identity::UniqueId;

const FILE: TextFile = TextFile {
    name: "location",
    new_name: "location.new",
    magic: "holdfast location ",
    version: 1,
};

/// For how many starts the claims are kept. A store that is itself an older copy has one of those.
const CLAIMS_MAX: usize = 8;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Location {
    /// [`FileIdentity::stored`] of this very file.
    file: Option<String>,
    /// Present from when a copy is noticed until a start has dealt with that: the origin of the recovery that it causes.
    relocation: Option<UniqueId>,
    /// Who may still be using the object store under the last claim.
    holder: Holder,
    /// The last claim of each start, the oldest first. Each is recorded before it is attempted.
    claims: Vec<Claim>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Holder {
    #[default]
    Nobody,
    /// A process that had locked the directory on this [mount](FileIdentity::mount). Whoever has that lock now has outlived it.
    On(String),
    /// A process that may run elsewhere.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    /// The token of the start.
    start: u64,
    number: u64,
}

impl Location {
    /// Reads the file. `has_served`: the directory has been a member of the present generation of its cluster.
    pub(super) async fn read(disk: &dyn Disk, has_served: bool) -> io::Result<Self> {
        let unknown = || Self {
            holder: Holder::Unknown,
            ..Self::default()
        };
        let mut location = match FILE.read::<Self>(disk).await? {
            Some(Ok(location)) => location.found_as(disk.open(FILE.name).await?.identity().await?),
            // Nothing shows that this is the original.
            Some(Err(_)) => unknown().relocated(),
            None => unknown(),
        };
        if !has_served {
            (location.holder, location.relocation) = (Holder::Nobody, None);
        }
        Ok(location)
    }

    /// What the content means in a file with this identity.
    fn found_as(mut self, identity: Option<FileIdentity>) -> Self {
        let (stored, mount) = identity.map_or((None, None), |it| (Some(it.stored), it.mount));
        let is_copy = self.file.is_some() && self.file != stored;
        self.holder = match self.holder {
            Holder::On(held) if !is_copy && mount.as_ref() == Some(&held) => Holder::Nobody,
            Holder::On(_) => Holder::Unknown,
            other => other,
        };
        if is_copy { self.relocated() } else { self }
    }

    fn relocated(mut self) -> Self {
        self.relocation.get_or_insert_with(UniqueId::generate);
        self
    }

    /// Whether this directory has made a claim. `start` is `None` if that is unreadable.
    fn has_made(&self, number: u64, start: Option<u64>) -> bool {
        let is_it = |claim: &Claim| claim.number >= number && start.is_none_or(|start| start == claim.start);
        self.claims.iter().any(is_it)
    }

    /// `stored` is the start of the store's last claim. It must stay known, however many attempts fail.
    fn add(&mut self, claim: Claim, stored: Option<u64>) {
        match self.claims.last_mut().filter(|last| last.start == claim.start) {
            Some(last) => last.number = last.number.max(claim.number),
            None => self.claims.push(claim),
        }
        if self.claims.len() > CLAIMS_MAX {
            self.claims.remove(usize::from(Some(self.claims[0].start) == stored));
        }
    }

    /// Replaces the file, durably. `holds`: this process becomes the holder.
    async fn write(mut self, disk: Arc<dyn Disk>, holds: bool) -> io::Result<Self> {
        let file = create_anew(&*disk, FILE.new_name).await?;
        let identity = file.identity().await?;
        self.file = identity.as_ref().map(|it| it.stored.clone());
        if holds {
            self.holder = identity.and_then(|it| it.mount).map_or(Holder::Unknown, Holder::On);
        }
        file.write_at(0, vec![Bytes::from(FILE.render(&self)?)]).await?;
        file.sync().await?;
        FILE.commit(&*disk).await?;
        Ok(self)
    }
}

impl ClusterMembership {
    /// If this node has no peers, and its directory was copied since its last start: the origin of the forced recovery that
    /// tells readers of that. The copy may lack writes that they have seen.
    pub async fn relocation(&self) -> Option<UniqueId> {
        let origin = self.0.location.lock().await.relocation;
        origin.filter(|_| self.is_alone())
    }

    /// Whether this node is the only member of its cluster.
    pub fn is_alone(&self) -> bool {
        self.bootstrap_record().is_some_and(|record| record.members.len() == 1)
    }

    /// Whether this directory has made a claim of the object store, by its number and, if that is known, its start.
    pub async fn has_made_claim(&self, number: u64, start: Option<u64>) -> bool {
        self.0.location.lock().await.has_made(number, start)
    }

    /// Whether the process that has last claimed the object store for this directory may still run, with its original.
    pub async fn may_run_elsewhere(&self) -> bool {
        self.0.location.lock().await.holder == Holder::Unknown
    }

    /// Records the claim that this start is about to attempt. `stored` is the start of the last one in the store.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_claim(&self, number: u64, stored: Option<u64>) -> io::Result<()> {
        let start = self.start().token;
        let add = |location: &mut Location| location.add(Claim { start, number }, stored);
        self.change_location(add, true).await
    }

    /// Records that this process has stopped using the object store, so that the next one need not wait for its silence.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_release(&self) -> io::Result<()> {
        self.change_location(|it| it.holder = Holder::Nobody, false).await
    }

    /// Records that the directory is served where it is now.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn record_location(&self) -> io::Result<()> {
        self.change_location(|it| it.relocation = None, false).await
    }

    /// Completes even if the caller is dropped, so that no two changes write the file at once.
    async fn change_location(&self, change: impl FnOnce(&mut Location), holds: bool) -> io::Result<()> {
        let mut location = self.0.location.clone().lock_owned().await;
        let (mut changed, disk) = (location.clone(), self.0.disk.clone());
        change(&mut changed);
        let writing = rt::spawn("location", async move {
            *location = rt::offload(changed.write(disk, holds))
                .await
                .map_err(io::Error::other)??;
            Ok(())
        });
        writing.await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held() -> Location {
        Location {
            file: Some("7 1000".into()),
            relocation: None,
            holder: Holder::On("boot 1".into()),
            claims: vec![Claim { start: 20, number: 3 }],
        }
    }

    /// Golden.
    #[test]
    fn the_file_keeps_its_first_format() {
        let body = r#"{"file":"7 1000","relocation":null,"holder":{"on":"boot 1"},"claims":[{"start":20,"number":3}]}"#;
        let text = format!(
            "holdfast location 1\ncrc32c {:08x}\n{body}",
            crc32c::crc32c(body.as_bytes())
        );
        assert_eq!(FILE.parse(text.as_bytes()), Ok(held()));
    }

    #[test]
    fn only_the_same_file_on_the_same_mount_has_outlived_the_holder() {
        net_testkit::run(async {
            for (stored, mount, holder, is_copy) in [
                ("7 1000", Some("boot 1"), Holder::Nobody, false),
                ("7 1000", Some("boot 2"), Holder::Unknown, false),
                ("7 1000", None, Holder::Unknown, false),
                ("7 2000", Some("boot 1"), Holder::Unknown, true),
            ] {
                let (stored, mount) = (stored.into(), mount.map(Into::into));
                let found = held().found_as(Some(FileIdentity { stored, mount }));
                assert_eq!((found.holder, found.relocation.is_some()), (holder, is_copy));
            }
        });
    }

    #[test]
    fn the_stored_claim_stays_known_through_any_number_of_failed_starts() {
        let mut location = held();
        for start in 21..50 {
            location.add(Claim { start, number: 4 }, Some(20));
        }
        assert_eq!(location.claims.len(), CLAIMS_MAX);
        assert!(location.has_made(3, Some(20)) && location.has_made(4, Some(49)) && location.has_made(4, None));
        assert!(!location.has_made(4, Some(20)) && !location.has_made(4, Some(50)) && !location.has_made(5, None));
    }
}
