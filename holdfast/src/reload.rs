//! Files that settings name, and that are reloaded when they change: certificates, access rules and keys.

use std::{
    error::Error,
    fs, io,
    path::{Path, PathBuf},
};

use crate::Failure;

/// Why a file that a setting or a flag names cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("expected a file path, but found PEM text: write the text to a file, and specify its path")]
    InlinePem,
    #[error("{} cannot be read: {error}", .path.display())]
    Read { path: PathBuf, error: io::Error },
}

/// Why the files of a [`Source`] are not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    #[error("{setting}: {error}")]
    Unreadable { setting: &'static str, error: FileError },
    #[error("{error} ({})", list(.files))]
    Invalid {
        files: Vec<(&'static str, PathBuf)>,
        error: ContentError,
    },
}

fn list(files: &[(&str, PathBuf)]) -> String {
    let settings = files.iter().map(|(key, path)| format!("{key} = {}", path.display()));
    settings.collect::<Vec<_>>().join(", ")
}

/// The error of the module that parses the files.
type ContentError = Box<dyn Error + Send + Sync>;

/// Validates the contents of files, and applies them if they are valid.
type Apply = Box<dyn Fn(&[Vec<u8>]) -> Result<(), ContentError> + Send>;

/// Files that are applied together.
pub(crate) struct Source {
    /// A plural noun for the log.
    pub(crate) what: &'static str,
    /// Each file with its setting.
    pub(crate) files: Vec<(&'static str, PathBuf)>,
    /// The contents in use.
    applied: Vec<Vec<u8>>,
    apply: Apply,
}

impl Source {
    /// Reads the files and applies them.
    ///
    /// # Errors
    /// If they are unreadable or invalid.
    pub(crate) fn open(
        what: &'static str,
        files: Vec<(&'static str, PathBuf)>,
        apply: impl Fn(&[Vec<u8>]) -> Result<(), ContentError> + Send + 'static,
    ) -> Result<Self, Failure> {
        let mut source = Self {
            what,
            files,
            applied: Vec::new(),
            apply: Box::new(apply),
        };
        source.reload().map_err(Failure::refused)?;
        Ok(source)
    }

    /// Applies the files if they differ from the contents in use, and returns whether they did. Rejected contents are tried again at
    /// each call, because a certificate may have become valid.
    ///
    /// # Errors
    /// If they are unreadable or invalid. The previous contents stay in use.
    pub(crate) fn reload(&mut self) -> Result<bool, ReloadError> {
        let read = |&(setting, ref path): &(&'static str, PathBuf)| {
            read_file(path).map_err(|error| ReloadError::Unreadable { setting, error })
        };
        let contents: Vec<Vec<u8>> = self.files.iter().map(read).collect::<Result<_, _>>()?;
        if contents == self.applied {
            return Ok(false);
        }
        (self.apply)(&contents).map_err(|error| ReloadError::Invalid {
            files: self.files.clone(),
            error,
        })?;
        self.applied = contents;
        Ok(true)
    }
}

/// Reads a file that a setting or a flag names.
#[expect(clippy::disallowed_methods, reason = "files that the configuration names")]
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, FileError> {
    // A frequent mistake with variables, and the error below would print the key.
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(FileError::InlinePem);
    }
    fs::read(path).map_err(|error| FileError::Read {
        path: path.to_owned(),
        error,
    })
}
