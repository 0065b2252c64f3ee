//! The directory of a cluster's files. It is private to its owner, and nothing in it is replaced without a copy.
#![expect(clippy::disallowed_methods, reason = "a directory that the command line names")]

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, chown},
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
    crate::text_file::read_secret(path)
        .map_err(|error| Failure::misused(format!("{} cannot be read: {error}", path.display())))
}

/// The numbers of the nodes that have a directory, in ascending order. There is at least one.
pub(super) fn nodes(directory: &Path) -> Result<Vec<u64>, Failure> {
    let names = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    let mut nodes: Vec<u64> = names
        .filter_map(|name| name.to_str()?.strip_prefix("node")?.parse().ok())
        .collect();
    if nodes.is_empty() {
        let dir = directory.display();
        return Err(Failure::misused(format!(
            "{dir} has no nodes; name the directory that init wrote with --dir"
        )));
    }
    nodes.sort_unstable();
    Ok(nodes)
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

/// Replaces files in `directory` and its subdirectories, each atomically. First it copies all of them to a new
/// directory `previous-N`, which it returns. The paths in `planned` are relative, and the first is empty.
pub(super) fn replace(directory: &Path, planned: &[Planned]) -> Result<PathBuf, Failure> {
    let mut number = 1;
    let previous = loop {
        match directory.join(format!("previous-{number}")) {
            taken if exists(&taken) => number += 1,
            free => break free,
        }
    };
    let mut copies = Vec::new();
    for (path, files) in planned {
        let old = files
            .iter()
            .map(|(name, _)| Ok((*name, read(&directory.join(path).join(name))?)));
        copies.push((previous.join(path), old.collect::<Result<_, Failure>>()?));
    }
    create(&copies)?;
    for path in copies.iter().map(|(path, _)| path.as_path()).chain([directory]) {
        File::open(path)
            .and_then(|opened| opened.sync_all())
            .map_err(Failure::local)?;
    }
    for (path, files) in planned {
        for (name, content) in files {
            let file = directory.join(path).join(name);
            replace_file(&file, content).map_err(|error| {
                let (file, previous) = (file.display(), previous.display());
                let message = format!("{file} cannot be written: {error}; the previous files are in {previous}");
                Failure::refused("input_output", message)
            })?;
        }
    }
    Ok(previous)
}

/// Keeps the owner and mode, so that a node of another user can still read the file.
fn replace_file(path: &Path, content: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let (old, new) = (fs::metadata(&path)?, path.with_extension("renewing"));
    if exists(&new) {
        fs::remove_file(&new)?;
    }
    write_new(&new, content)?;
    chown(&new, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(&new, old.permissions())?;
    fs::rename(new, path)
}

/// Excludes other processes that lock the directory, until the result is dropped.
pub(super) fn lock(directory: &Path) -> Result<File, Failure> {
    let opened = File::open(directory).map_err(Failure::local)?;
    match opened.lock() {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(Failure::local(error)),
        _ => Ok(opened),
    }
}

fn write_new(path: &Path, content: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}
