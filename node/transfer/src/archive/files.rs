//! Archives in the file system: files, pipes, unpacked directories, and symbolic links to them.

#![expect(clippy::disallowed_methods, reason = "files of the user")]

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, OFlags, flock};
use tempfile::TempPath;

use super::{
    damage::{unreadable, unsupported},
    extent::Extent,
    index::{Contents, Index},
    tar_reader,
};

/// As in Linux.
const LINKS_MAX: usize = 40;
/// The most directories above a member of an unpacked archive. It ends loops of symbolic links.
const DEPTH_MAX: usize = 3;

/// Whether a path names the standard input.
#[must_use]
pub fn is_stdin(path: &Path) -> bool {
    names_one_of(path, ["/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"])
}

/// Whether a path names the standard output.
#[must_use]
pub fn is_stdout(path: &Path) -> bool {
    names_one_of(path, ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"])
}

fn names_one_of(path: &Path, names: [&str; 3]) -> bool {
    path == Path::new("-") || links(path).any(|path| names.map(Path::new).contains(&path.as_path()))
}

/// The path, and each target of its chain of symbolic links. The last one need not exist.
fn links(path: &Path) -> impl Iterator<Item = PathBuf> {
    let target = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), target).take(LINKS_MAX + 1)
}

/// Indexes the archive at a path. What cannot be read in place is copied to `scratch`.
pub(super) fn index(path: &Path, stdin: &mut dyn Read, scratch: &Path, index: &mut Index) -> io::Result<()> {
    if is_stdin(path) {
        return tar_reader::index_pipe(stdin, Some(scratch), index);
    }
    let mut file = File::open(path)?;
    let kind = file.metadata()?.file_type();
    if kind.is_file() {
        tar_reader::index_file(Extent::of_file(file)?, Some(scratch), index)
    } else if kind.is_dir() {
        index.contents = Contents::Unpacked(path.to_owned());
        index_directory(path, Path::new(""), index)
    } else {
        tar_reader::index_pipe(&mut file, Some(scratch), index)
    }
}

fn index_directory(root: &Path, directory: &Path, index: &mut Index) -> io::Result<()> {
    for entry in fs::read_dir(root.join(directory))? {
        let path = directory.join(entry?.file_name());
        match root.join(&path).metadata() {
            Ok(found) if found.is_dir() && path.iter().count() <= DEPTH_MAX => index_directory(root, &path, index)?,
            Ok(found) if found.is_file() => {
                if let Some(id) = index.admit(&path.to_string_lossy(), found.len())? {
                    index.push(id, 0, found.len())?;
                }
            }
            Ok(_) => index
                .damage
                .add(unsupported(format_args!("{} is not a regular file", path.display())))?,
            Err(error) => index
                .damage
                .add(unreadable(format_args!("{}: {error}", path.display())))?,
        }
    }
    Ok(())
}

/// Opens a path for writing, if it is a FIFO or a device, which cannot be replaced.
pub(super) fn open_pipe(path: &Path) -> io::Result<Option<File>> {
    match path.metadata() {
        Ok(found) if !found.is_file() => OpenOptions::new().write(true).open(path).map(Some),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

/// The next version of a file. It is written to `FILE.partial`, which is deleted unless it is committed.
pub(super) struct Replacement {
    /// Declared before the file, so that it is deleted while the lock is held.
    partial: TempPath,
    pub(super) file: File,
    /// Not a symbolic link: renaming would replace the link, and leave the archive behind it stale.
    pub(super) target: PathBuf,
}

impl Replacement {
    pub(super) fn begin(path: &Path) -> io::Result<Self> {
        let target = std::path::absolute(links(path).last().as_deref().unwrap_or(path))?;
        let mut partial = target.clone();
        partial.as_mut_os_string().push(".partial");
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = options.custom_flags(OFlags::NOFOLLOW.bits() as i32).open(&partial)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)
            .map_err(|error| io::Error::other(format!("another export may be writing it: {error}")))?;
        // Before the lock was taken, another export may have renamed this very file to the target.
        if partial.metadata().ok().map(|found| found.ino()) != Some(file.metadata()?.ino()) {
            return Err(io::Error::other("another export has just written it"));
        }
        file.set_len(0)?;
        Ok(Self {
            partial: TempPath::try_from_path(partial)?,
            file,
            target,
        })
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.target.with_file_name("")
    }

    /// Whether there is a previous version that is not empty.
    pub(super) fn has_previous(&self) -> io::Result<bool> {
        Ok(self.target.try_exists()? && self.target.metadata()?.len() > 0)
    }

    pub(super) fn commit(self) -> io::Result<()> {
        let directory = self.directory();
        self.file.sync_all()?;
        self.partial.persist(&self.target)?;
        File::open(directory)?.sync_all()
    }
}
