//! The access token of a command: from `HOLDFAST_TOKEN`, or from a file that another process refreshes.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use http::HeaderValue;
use net::rt::Mutex;

use super::failure::Failure;
use crate::text_file;

const FILE_BYTES_MAX: u64 = 64 * 1024;

pub(super) struct AccessToken {
    /// `None` unless it is a regular file: a pipe can be read only once.
    file: Option<PathBuf>,
    header: Mutex<HeaderValue>,
}

impl AccessToken {
    /// The file takes precedence. `None` if there is no token.
    pub(super) fn new(file: Option<&Path>, variable: Option<&str>) -> Result<Option<Self>, Failure> {
        let (header, file) = if let Some(file) = file {
            let misused = |error| Failure::misused(format!("--token-file {}: {error}", file.display()));
            let (header, is_regular) = read(file).map_err(misused)?;
            (Some(header), is_regular.then(|| file.to_owned()))
        } else {
            let header = parse(variable.unwrap_or_default());
            (
                header.map_err(|error| Failure::misused(format!("HOLDFAST_TOKEN {error}")))?,
                None,
            )
        };
        Ok(header.map(|header| Self {
            file,
            header: Mutex::new(header),
        }))
    }

    /// The value of `Authorization`. While the file is missing or empty, as during a rewrite, that is the last one.
    pub(super) fn header(&self) -> HeaderValue {
        let mut header = self.header.acquire();
        if let Some(Ok((current, _))) = self.file.as_deref().map(read) {
            *header = current;
        }
        header.clone()
    }

    /// The current token; `None` if it cannot change.
    pub(super) fn refreshed(&self) -> Option<String> {
        self.file.as_ref()?;
        Some(self.header().to_str().ok()?.strip_prefix("Bearer ")?.to_owned())
    }
}

/// Returns the header, and whether the file is a regular one.
#[expect(clippy::disallowed_methods, reason = "a file that the command line names")]
fn read(path: &Path) -> io::Result<(HeaderValue, bool)> {
    let file = File::open(path)?;
    let is_regular = file.metadata()?.is_file();
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("exceeds {FILE_BYTES_MAX} bytes")));
    }
    let text = text_file::decode(&bytes)?;
    Ok((parse(&text)?.ok_or_else(|| io::Error::other("is empty"))?, is_regular))
}

fn parse(text: &str) -> io::Result<Option<HeaderValue>> {
    let token = text.trim_start_matches('\u{feff}').trim();
    let header = HeaderValue::try_from(format!("Bearer {token}"));
    let mut header = header.map_err(|_| io::Error::other("contains characters other than printable ASCII"))?;
    header.set_sensitive(true);
    Ok((!token.is_empty()).then_some(header))
}
