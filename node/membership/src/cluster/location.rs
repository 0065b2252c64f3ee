//! The file `location`, by which a data directory tells itself from a copy where no peer can.
//!
//! - It contains its own [identity](FileIdentity), which no copy of a file has. It is a new file after each start, so
//!   even an older content that is written over it names another file.
//! - It has the directory's latest claims of the object store. A claim that it lacks was made after it was copied.
//!
//! The file is separate from `starts`, because version 0.6.0 would drop these fields when it rewrites that.

use std::{io, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::disk::{Disk, FileIdentity};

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
    pub(super) relocation: Option<UniqueId>,
    /// Who may still be using the object store under the last claim.
    pub(super) holder: Holder,
    /// The last claim of each start, the oldest first. Each is recorded before it is attempted.
    claims: Vec<Claim>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Holder {
    #[default]
    Nobody,
    /// A process that had locked the directory on this [mount](FileIdentity::mount). Whoever has that lock now has outlived it.
    On(String),
    /// A process that may run elsewhere.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The token of the start.
    pub(super) start: u64,
    pub(super) number: u64,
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
    pub(super) fn has_made(&self, number: u64, start: Option<u64>) -> bool {
        let is_it = |claim: &Claim| claim.number >= number && start.is_none_or(|start| start == claim.start);
        self.claims.iter().any(is_it)
    }

    /// `stored` is the start of the store's last claim. It must stay known, however many attempts fail.
    pub(super) fn add(&mut self, claim: Claim, stored: Option<u64>) {
        match self.claims.last_mut().filter(|last| last.start == claim.start) {
            Some(last) => last.number = last.number.max(claim.number),
            None => self.claims.push(claim),
        }
        if self.claims.len() > CLAIMS_MAX {
            self.claims.remove(usize::from(Some(self.claims[0].start) == stored));
        }
    }

    /// Replaces the file, durably. `holds`: this process becomes the holder.
    pub(super) async fn write(mut self, disk: Arc<dyn Disk>, holds: bool) -> io::Result<Self> {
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
