//! An archive as the source of a transfer. All of it is verified before any of it is used.

use std::{
    io::{self, Read},
    path::Path,
    rc::Rc,
};

use async_trait::async_trait;
use bytes::Bytes;

use super::{
    damage::{OnDamage, UNPACK, is_damage},
    extent::Extent,
    files,
    index::Index,
    member::Part,
    stream::ArchivedStream,
    tar_reader,
    verify::Verified,
};
use crate::{
    BucketInfo, Failure, Item, Protection, Report, Selection, Source,
    text::{counted, printable},
};

const BAD_ARCHIVE: &str = "bad_archive";

/// The items of an archive that are still to be read. Clones share its index.
#[derive(Clone)]
pub struct Archive {
    pub(super) verified: Rc<Verified>,
    next: usize,
}

impl Archive {
    /// Opens a tar file, a pipe or an unpacked directory; `-` is `stdin`. A pipe or a compressed file is first unpacked
    /// into the temporary directory.
    pub fn open(path: &Path, stdin: &mut dyn Read, on_damage: OnDamage, report: &Report) -> Result<Self, Failure> {
        Self::open_in(path, stdin, &std::env::temp_dir(), on_damage, report)
    }

    pub(super) fn open_in(
        path: &Path,
        stdin: &mut dyn Read,
        scratch: &Path,
        on_damage: OnDamage,
        report: &Report,
    ) -> Result<Self, Failure> {
        let name = if files::is_stdin(path) {
            "standard input".into()
        } else {
            path.to_string_lossy()
        };
        let index = Index::new(on_damage, Some(report.console.clone()));
        Self::new(Verified::new(index, |index| files::index(path, stdin, scratch, index)))
            .map_err(|failure| failure.about(&printable(&name)))
    }

    /// Opens an intact archive without any access to the file system.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, Failure> {
        Self::in_memory(bytes, OnDamage::Reject)
    }

    /// As [`Self::from_bytes`], for an archive that may be damaged.
    pub fn in_memory(bytes: Bytes, on_damage: OnDamage) -> Result<Self, Failure> {
        let file = Extent::of_bytes(bytes);
        Self::new(Verified::new(Index::new(on_damage, None), |index| {
            tar_reader::index_file(file, None, index)
        }))
    }

    fn new(verified: io::Result<Verified>) -> Result<Self, Failure> {
        verified
            .map(|verified| Self {
                verified: Rc::new(verified),
                next: 0,
            })
            .map_err(|error| {
                let failure = Failure::refused(BAD_ARCHIVE, printable(&format!("{error}; nothing changed")));
                match is_damage(&error) && !error.to_string().ends_with(UNPACK) {
                    true => failure.with_hint("`holdfast import --salvage` imports the intact streams"),
                    false => failure,
                }
            })
    }

    /// When its export began, by the clock of that machine; `None` if the age of its data is unknown.
    #[must_use]
    pub fn exported_ms(&self) -> Option<u64> {
        self.verified.manifest.exported_ms
    }

    /// How many of its intact streams are selected.
    #[must_use]
    pub fn count(&self, selection: &Selection) -> u64 {
        let is_selected = |id| self.verified.name(id).is_ok_and(|name| selection.contains(&name));
        self.verified
            .streams()
            .filter(|id| *selection == Selection::All || is_selected(*id))
            .count() as u64
    }

    /// Reports everything that [`OnDamage::Salvage`] has skipped.
    ///
    /// # Errors
    /// If there is anything, so that a salvage never passes for a complete import.
    pub fn report_damage(&self, report: &Report) -> Result<(), Failure> {
        let Verified { index, unverified, .. } = &*self.verified;
        if *unverified > 0 {
            let items = counted(*unverified, "complete item");
            report.warn(&format!(
                "{items} could not be verified: this archive of version 1 has lost its checksums"
            ));
        }
        for finding in &index.damage.findings {
            report.fail(&Failure::refused(BAD_ARCHIVE, printable(finding)));
        }
        if index.damage.omitted > 0 {
            report.warn(&format!(
                "the archive has {}",
                counted(index.damage.omitted, "more error")
            ));
        }
        report.check()
    }
}

#[async_trait(?Send)]
impl Source for Archive {
    type Stream = ArchivedStream;

    async fn next(&mut self) -> Result<Option<Item<ArchivedStream>>, Failure> {
        let Some(id) = self.verified.items.get(self.next) else {
            return Ok(None);
        };
        self.next += 1;
        self.verified.load(*id).map(Some).map_err(Failure::local)
    }

    async fn protection(&self) -> Result<Protection, Failure> {
        Ok(self.verified.protection())
    }

    fn buckets(&self) -> Result<Vec<BucketInfo>, Failure> {
        let mut buckets = Vec::new();
        for id in self.verified.items.iter().filter(|id| id.part == Part::Bucket) {
            if let Item::Bucket(bucket) = self.verified.load(*id).map_err(Failure::local)? {
                buckets.push(bucket);
            }
        }
        Ok(buckets)
    }
}
