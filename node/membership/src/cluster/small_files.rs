//! The files `identity` and `starts` of a directory that is recovered or salvaged. They hold no stream data, so their
//! damage must not cost any: a flipped bit is corrected from the checksum, and a lost file is replaced.

use std::{io, sync::Arc};

use bytes::Bytes;
use net::rt;
use node_model::ids::MemberId;
use node_model::stream::LOG_FORMAT;
use storage::disk::Disk;

use super::{
    ClusterMembership, MembershipSettings,
    identity_file::{self, Identity, IdentityError, is_rebuilding},
    starts::{self, Starts},
    text_file::write_new,
};
use crate::identity::{BootstrapRecord, Member, Restore, UniqueId};

/// What can be read of the files.
#[derive(Clone)]
pub struct SmallFiles {
    disk: Arc<dyn Disk>,
    /// `None` in a new directory, or if it is lost.
    identity: Option<Identity>,
    starts: Starts,
    /// Present if `starts` is lost.
    substitute: Option<Starts>,
    damaged: Vec<DamagedFile>,
    is_rebuilding: bool,
}

#[derive(Clone)]
struct DamagedFile {
    name: &'static str,
    cause: String,
    /// Its stored bytes, if they could be corrected. Otherwise its content is lost.
    corrected: Option<Bytes>,
}

/// What the data of a node without peers says about its lost identity.
pub struct InferredIdentity {
    pub member: MemberId,
    pub data: UniqueId,
    pub cluster: UniqueId,
    pub groups: u32,
    pub restore: Option<Restore>,
}

impl SmallFiles {
    /// Reads the files. Writes nothing.
    ///
    /// # Errors
    /// If the directory must not be started or is of a later version, or the disk fails for another reason than damage.
    pub async fn read(disk: Arc<dyn Disk>) -> Result<Self, IdentityError> {
        rt::offload(Self::read_now(disk)).await.map_err(io::Error::other)?
    }

    async fn read_now(disk: Arc<dyn Disk>) -> Result<Self, IdentityError> {
        let mut damaged = Vec::new();
        let mut note = |name, cause, corrected| damaged.push(DamagedFile { name, cause, corrected });
        let identity = match Identity::read(&*disk).await {
            Err(error @ (IdentityError::Damaged(_) | IdentityError::Missing | IdentityError::Newer { .. })) => {
                // The checksum does not cover the version, but a later version comes with a later log format.
                let corrected = identity_file::FILE.correct::<Identity>(&*disk).await;
                let corrected = corrected.filter(|(identity, _)| identity.log_format <= Some(LOG_FORMAT));
                let cause = match error {
                    IdentityError::Damaged(how) => how,
                    IdentityError::Missing => "it is missing".to_owned(),
                    _ if corrected.is_some() => "invalid format version".to_owned(),
                    newer => return Err(newer),
                };
                let (identity, stored) = corrected.unzip();
                note(identity_file::NAME, cause, stored);
                identity
            }
            read => read?,
        };
        let mut substitute = None;
        let starts = match Starts::read(&*disk, identity.as_ref()).await? {
            Ok(starts) => Some(starts),
            Err(how) => {
                let (starts, stored) = starts::FILE.correct(&*disk).await.unzip();
                if starts.is_none() {
                    substitute = Some(Starts::substitute(
                        starts::FILE.read(&*disk).await?.and_then(Result::ok),
                    ));
                }
                note(starts::NAME, how, stored);
                starts
            }
        };
        Ok(Self {
            is_rebuilding: is_rebuilding(&*disk, identity.as_ref()).await?,
            disk,
            identity,
            starts: starts.unwrap_or_default(),
            substitute,
            damaged,
        })
    }

    /// The damage, in words.
    #[must_use]
    pub fn damage(&self) -> Vec<String> {
        let describe = |DamagedFile { name, cause, corrected }: &DamagedFile| match corrected {
            Some(_) => format!("the file `{name}` has a flipped bit, which its checksum corrects"),
            None => format!("the file `{name}` is lost ({cause}); it holds no stream data"),
        };
        self.damaged.iter().map(describe).collect()
    }

    fn is_lost(&self, name: &str) -> bool {
        let is_lost = |file: &DamagedFile| file.name == name && file.corrected.is_none();
        self.damaged.iter().any(is_lost)
    }

    /// Whether the identity is lost. See [`SmallFiles::infer`].
    #[must_use]
    pub fn lacks_identity(&self) -> bool {
        self.is_lost(identity_file::NAME)
    }

    /// Whether a file is lost without which the node cannot continue as the same member. Only peers need `starts`.
    #[must_use]
    pub fn needs_new_member(&self) -> bool {
        self.lacks_identity() || self.has_peers() && self.is_lost(starts::NAME)
    }

    pub(super) fn has_peers(&self) -> bool {
        self.identity.as_ref().is_some_and(Identity::has_peers)
    }

    /// Replaces a lost identity in memory.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    /// The membership with which the directory asks for its quarantine.
    pub(super) fn for_quarantine(&self, settings: MembershipSettings) -> Result<ClusterMembership, IdentityError> {
        let starts = self.substitute.as_ref().unwrap_or(&self.starts).clone().next();
        ClusterMembership::with_files(self.disk.clone(), settings, self.identity.clone(), starts)
    }

    /// Writes both files again, of which none is lost.
    pub(super) async fn write_corrected(self) -> io::Result<()> {
        let identity = self.identity.expect("a member has an identity");
        let writing = rt::offload(async move {
            self.starts.store(self.disk.clone()).await?;
            identity.write(self.disk).await
        });
        writing.await.map_err(io::Error::other)?
    }

    /// The recovery that was interrupted before its new journal was in place, if there is one.
    #[must_use]
    pub fn interrupted_rebuild(&self) -> Option<Restore> {
        self.identity.as_ref()?.restore.filter(|_| self.is_rebuilding)
    }

    /// Replaces a lost identity in memory. Only [`ClusterMembership::recover`] writes it, so the node does not start
    /// with it.
    pub fn infer(&mut self, settings: &MembershipSettings, inferred: &InferredIdentity) {
        debug_assert!(self.identity.is_none(), "a readable identity is replaced");
        let (address, data) = (settings.advertise.clone(), inferred.data);
        let record = BootstrapRecord {
            cluster: inferred.cluster,
            members: [(inferred.member, Member { address, data })].into(),
        };
        self.identity = Some(Identity {
            member_id: inferred.member,
            data,
            bootstrap: Some(record),
            bootstrapped: true,
            restore: inferred.restore,
            ..Identity::unused(inferred.member.node(), settings.cluster_name.clone(), inferred.groups)
        });
    }

    /// The membership of the directory. It must not be [persisted](ClusterMembership::persist): this is no start.
    ///
    /// # Errors
    /// If the directory does not match the configuration, or its identity is lost.
    pub fn membership(&self, settings: MembershipSettings) -> Result<ClusterMembership, IdentityError> {
        if self.identity.is_none() && self.lacks_identity() {
            return Err(IdentityError::Missing);
        }
        ClusterMembership::with_files(self.disk.clone(), settings, self.identity.clone(), self.starts.clone())
    }

    /// Keeps the damaged files in a folder, and writes what is known of them. May be repeated after a crash.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn repair(&self, keep_in: &str) -> io::Result<()> {
        for file in self.damaged.clone() {
            let repairing = rt::offload(self.clone().repair_file(file, keep_in.to_owned()));
            repairing.await.map_err(io::Error::other)??;
        }
        Ok(())
    }

    async fn repair_file(self, file: DamagedFile, keep_in: String) -> io::Result<()> {
        let (disk, kept) = (&*self.disk, format!("{keep_in}/{}", file.name));
        match file.corrected.clone() {
            // Copied, because its content would be lost in a crash before the corrected file is written.
            Some(stored) => write_new(disk, &kept, stored).await?,
            None => match disk.rename(file.name, &kept).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                renamed => renamed?,
            },
        }
        disk.sync_dir(&keep_in).await?;
        match self.identity.filter(|_| file.corrected.is_some()) {
            _ if file.name == starts::NAME => self.starts.store(self.disk).await,
            Some(identity) => identity.write(self.disk).await,
            None => Ok(()),
        }
    }
}
