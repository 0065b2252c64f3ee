//! The directory of a cluster's files. Nothing in it is ever overwritten, and all of it is private to its owner.
#![expect(clippy::disallowed_methods, reason = "a directory that the command line names")]

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use crate::cli::failure::Failure;

/// A directory to be created, with its files by name. Its parent comes earlier in the list, or exists.
pub(super) type Planned = (PathBuf, Vec<(&'static str, String)>);

pub(super) fn node_directory(directory: &Path, node: u64) -> PathBuf {
    directory.join(format!("node{node}"))
}

pub(super) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| Failure::misused(format!("{} cannot be read: {error}", path.display())))
}

/// The numbers of the nodes that have a directory, in ascending order.
pub(super) fn nodes(directory: &Path) -> Vec<u64> {
    let names = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    let mut nodes: Vec<u64> = names
        .filter_map(|name| name.to_str()?.strip_prefix("node")?.parse().ok())
        .collect();
    nodes.sort_unstable();
    nodes
}

/// Creates all directories with their files. After an error, it removes those that it has created.
pub(super) fn create(planned: &[Planned]) -> Result<(), Failure> {
    let mut created = Vec::new();
    for (directory, files) in planned {
        let made = DirBuilder::new().mode(0o700).create(directory);
        let written = made.and_then(|()| {
            created.push(directory);
            files
                .iter()
                .try_for_each(|(name, content)| write_new(&directory.join(name), content))
        });
        if let Err(error) = written {
            for directory in created.iter().rev() {
                // The first error is the one to report.
                let _ = fs::remove_dir_all(directory);
            }
            return Err(Failure::refused(
                "input_output",
                format!("{} cannot be written: {error}", directory.display()),
            ));
        }
    }
    Ok(())
}

fn write_new(path: &Path, content: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}
