//! The progress file of a sweep: the results so far, so that a sweep that was interrupted goes on where it was.
//!
//! The first line names the options that change what a seed does. Each other line is the result of a seed, as `--json` prints it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::worker::SeedResult;

pub(crate) struct ProgressFile {
    file: File,
    path: PathBuf,
}

impl ProgressFile {
    /// Opens or creates the file, and hands its results to `earlier`.
    ///
    /// # Errors
    /// When it can't be read or written, is no progress file, or is that of a sweep with other `options`.
    pub(crate) fn open(path: &Path, options: &str, earlier: impl FnMut(SeedResult)) -> Result<Self> {
        let head = format!("{}\n", serde_json::json!({ "sweep": options }));
        let opened = File::options().read(true).append(true).create(true).open(path);
        let file = opened.and_then(|file| read(&file, &head, earlier).map(|()| file));
        Ok(Self {
            file: file.with_context(|| format!("cannot resume from {}", path.display()))?,
            path: path.to_owned(),
        })
    }

    /// # Errors
    /// When the file can't be written.
    pub(crate) fn append(&mut self, result: &SeedResult) -> Result<()> {
        let line = serde_json::to_string(result).map_err(io::Error::other);
        line.and_then(|line| self.file.write_all((line + "\n").as_bytes()))
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

fn read(mut file: &File, head: &str, mut earlier: impl FnMut(SeedResult)) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new(file), String::new());
    let mut whole_bytes = reader.read_line(&mut line)?;
    if whole_bytes == 0 {
        return file.write_all(head.as_bytes());
    }
    if line != head {
        let why = format!(
            "it belongs to a different sweep; expected a file that begins with {}",
            head.trim_end()
        );
        return Err(io::Error::other(why));
    }
    for number in 2.. {
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            break;
        }
        earlier(serde_json::from_slice(&line).map_err(|error| io::Error::other(format!("line {number}: {error}")))?);
        whole_bytes += line.len();
    }
    // The last line is incomplete if the sweep was killed while it wrote.
    file.set_len(whole_bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(seed: u64) -> SeedResult {
        SeedResult {
            seed,
            ..SeedResult::default()
        }
    }

    fn seeds_in(path: &Path, options: &str) -> Result<Vec<u64>> {
        let mut seeds = Vec::new();
        ProgressFile::open(path, options, |result| seeds.push(result.seed))?;
        Ok(seeds)
    }

    #[test]
    fn results_survive_an_incomplete_last_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("progress");
        let mut progress = ProgressFile::open(&path, "default", |_| panic!("the file is new")).unwrap();
        progress.append(&result(7)).unwrap();
        progress.file.write_all(b"{\"name\":\"sw").unwrap();
        let mut progress = ProgressFile::open(&path, "default", drop).unwrap();
        progress.append(&result(9)).unwrap();
        assert_eq!(seeds_in(&path, "default").unwrap(), [7, 9]);
    }

    #[test]
    fn other_files_are_refused_and_left_as_they_are() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("progress");
        seeds_in(&path, "default").unwrap();
        let refusal = |options| seeds_in(&path, options).unwrap_err().root_cause().to_string();
        assert!(refusal("turmoil").contains("turmoil"));
        std::fs::write(&path, "notes").unwrap();
        assert!(refusal("default").contains("begins with"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "notes");
    }
}
