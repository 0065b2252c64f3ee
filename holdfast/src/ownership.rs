//! Files that `restore` and `recover` create as root are private to root, so they are handed to the node's user.
#![expect(
    clippy::disallowed_methods,
    reason = "the owners of files, which a disk does not model"
)]

use std::{
    fs,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::{self, Path, PathBuf},
};

use node::cluster::IDENTITY;
use rustix::{
    fs::{Dir, FileType, Gid, Mode, OFlags, Uid, fchown, fstat, open, openat},
    io::{Errno, Result},
    process::geteuid,
};
use tracing::Level;

use crate::log::Notice;

/// A user id and a group id.
type Owner = (u32, u32);

/// The user may change the directory meanwhile, so no link is followed, and a pipe does not block.
const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// Changes the owner of root's files in a data directory when it is dropped, so also after a failure.
pub(crate) struct Handover {
    /// The data directory, or the first of its ancestors that the command will create.
    root: PathBuf,
    owner: Owner,
}

impl Handover {
    /// Call it before the directory is written to. `None`: this process is not root, or the node runs as root.
    pub(crate) fn of(data_dir: impl AsRef<Path>) -> Option<Self> {
        let data_dir = path::absolute(data_dir).ok().filter(|_| geteuid().is_root())?;
        if let Some(missing) = data_dir.ancestors().take_while(|path| !path.exists()).last() {
            let owner = missing.parent().and_then(user_of).or_else(packaged_user)?;
            let root = missing.to_owned();
            return Some(Self { root, owner });
        }
        let root = data_dir.canonicalize().ok()?;
        // A directory such as /tmp has unrelated files of root, and anyone can put an identity there.
        if root.metadata().ok()?.mode() & 0o1000 != 0 {
            return None;
        }
        let is_empty = root.read_dir().ok()?.flatten().all(|it| it.file_name() == "lost+found");
        let owner = user_of(&root).or_else(|| user_of(&root.join(IDENTITY)));
        let owner = owner.or_else(|| packaged_user().filter(|_| is_empty))?;
        Some(Self { root, owner })
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        if let Err(error) = hand_over(open(&self.root, FLAGS, Mode::empty()), self.owner) {
            let ((user, group), path) = (self.owner, self.root.display());
            let message = format!("cannot change the owner of {path}: {error}; run: chown -R {user}:{group} {path}");
            Notice::new(Level::WARN, "warning", message).print();
        }
    }
}

/// The owner of a file, unless that is root.
fn user_of(path: &Path) -> Option<Owner> {
    let metadata = path.metadata().ok()?;
    (metadata.uid() != 0).then(|| (metadata.uid(), metadata.gid()))
}

/// The user of the packaged service, if that is installed.
fn packaged_user() -> Option<Owner> {
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let entry = users.lines().find_map(|line| line.strip_prefix("holdfast:"))?;
    let mut ids = entry.split(':').skip(1).map(|id| id.parse().ok());
    Some((ids.next()??, ids.next()??))
}

fn hand_over(opened: Result<OwnedFd>, owner: Owner) -> Result<()> {
    let file = match opened {
        // Missing, or a symbolic link.
        Err(Errno::NOENT | Errno::LOOP) => return Ok(()),
        opened => opened?,
    };
    let stat = fstat(&file)?;
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => {
            for entry in Dir::read_from(&file)? {
                let entry = entry?;
                if ![c".", c"..", c"lost+found"].contains(&entry.file_name()) {
                    hand_over(openat(&file, entry.file_name(), FLAGS, Mode::empty()), owner)?;
                }
            }
        }
        // Another link to the file may be outside the directory.
        FileType::RegularFile if stat.st_nlink == 1 => {}
        _ => return Ok(()),
    }
    match stat.st_uid {
        0 => fchown(&file, Some(Uid::from_raw(owner.0)), Some(Gid::from_raw(owner.1))),
        _ => Ok(()),
    }
}
