//! Durable creation of folders, and their entries.

use std::{fs, io, path::Path};

use rustix::io::Errno;

/// The errors of a file system that lacks an operation. The first two are distinct on macOS.
pub(super) const UNSUPPORTED: [Errno; 4] = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL];

/// Creates a folder and its missing parents, and makes their names durable. Blocks.
pub(super) fn create_durably(folder: &Path) -> io::Result<()> {
    create(folder, &mut sync)
}

/// Syncs the parent of each folder that it creates, and of the lowest existing one: an earlier process may have been killed between
/// the creation and the sync.
#[expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]
fn create(folder: &Path, sync: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let parent = match folder.parent() {
        // The root of the file system.
        None => return Ok(()),
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
    };
    if folder.is_dir() {
        return match sync(parent) {
            // The parent may be unreadable for this user, or on a file system that can't sync folders.
            Err(error) if is_refusal(&error) => Ok(()),
            synced => synced,
        };
    }
    if parent != Path::new(".") {
        create(parent, sync)?;
    }
    match fs::create_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && folder.is_dir() => {}
        created => created?,
    }
    sync(parent)
}

/// Moves a folder durably, if it exists. Creates the parent of the new place. Blocks.
///
/// # Errors
/// If it can't be moved, for example to another disk.
#[expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]
pub fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(parent) = to.parent() {
        create_durably(parent)?;
    }
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        moved => moved?,
    }
    [to, from].into_iter().filter_map(Path::parent).try_for_each(sync)
}

/// Gives each file below `from` a second name below `to`, durably. That takes no space until the first is removed.
/// Blocks.
///
/// # Errors
/// If the file system has no hard links, or the folders are on different ones.
#[expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]
pub fn link_folder(from: &Path, to: &Path) -> io::Result<()> {
    create_durably(to)?;
    for entry in entries(from)? {
        let link = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => link_folder(&entry.path(), &link)?,
            false => fs::hard_link(entry.path(), link)?,
        }
    }
    sync(to)
}

/// The entries of a folder; none if it doesn't exist.
#[expect(clippy::disallowed_methods, reason = "callers sort the names")]
pub(super) fn entries(folder: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

fn is_refusal(error: &io::Error) -> bool {
    let refusals = [Errno::ACCESS, Errno::PERM, Errno::ROFS];
    Errno::from_io_error(error).is_some_and(|errno| refusals.contains(&errno) || UNSUPPORTED.contains(&errno))
}

#[expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]
fn sync(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test checks the real folders")]
mod tests {
    use super::*;

    #[test]
    fn the_parent_of_each_new_folder_is_synced_after_its_creation() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let synced = |folder: &str| {
            let mut synced = Vec::new();
            let mut sync = |parent: &Path| {
                let below = |child: &str| parent.join(child).is_dir();
                let holds_the_next = parent != root || below("a");
                assert!(
                    holds_the_next,
                    "{} is synced before there is anything new",
                    parent.display()
                );
                synced.push(parent.to_path_buf());
                Ok(())
            };
            create(&root.join(folder), &mut sync).unwrap();
            assert!(root.join(folder).is_dir());
            synced.retain(|parent| parent.starts_with(root));
            synced
        };
        assert_eq!(synced("a/b/c"), [root.to_path_buf(), root.join("a"), root.join("a/b")]);
        assert_eq!(synced("a/b/c"), [root.join("a/b")], "it may not have been synced yet");
        assert_eq!(synced("a/b/d"), [root.join("a"), root.join("a/b")]);
    }

    #[test]
    fn a_folder_that_cannot_be_synced_is_an_error_if_it_is_new() {
        let root = tempfile::tempdir().unwrap();
        let mut refuse = |parent: &Path| {
            if parent == root.path() {
                return Err(Errno::ACCESS.into());
            }
            Ok(())
        };
        let new = root.path().join("new");
        assert_eq!(
            create(&new, &mut refuse).unwrap_err().kind(),
            io::ErrorKind::PermissionDenied
        );
        create(&new, &mut refuse).expect("it is there by now");
    }
}
