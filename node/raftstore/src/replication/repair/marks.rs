//! The file `data.corrupt`, which lists the damage that has no copy, so that a restart does not make the node healthy.
//!
//! It is advisory: each line only names what the next process verifies first, and a malformed line is ignored.
//!
//! ```text
//! object GROUP TERM SEQUENCE
//! journal SEGMENT FROM END
//! ```

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use net::rt;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use storage::disk::Disk;
use storage::journal::{Extent, Position};

const NAME: &str = "data.corrupt";
const NEW_NAME: &str = "data.corrupt.new";

/// Further damage is found again by a read or a scrub.
const MARKS_MAX: usize = 1 << 14;

/// More than that many lines take.
const BYTES_MAX: u64 = 2 << 20;

/// A line of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    Journal(Extent),
    Object(GroupId, ObjectId),
}

impl Mark {
    fn line(&self) -> String {
        match self {
            Self::Journal(Extent { from, end }) => format!("journal {} {} {end}\n", from.segment, from.offset),
            Self::Object(group, ObjectId { term, sequence }) => format!("object {group} {term} {sequence}\n"),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let (kind, numbers) = line.split_once(' ')?;
        let numbers: Vec<u64> = numbers.split(' ').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        match (kind, &numbers[..]) {
            ("journal", &[segment, offset, end]) if offset < end => {
                let from = Position { segment, offset };
                Some(Self::Journal(Extent { from, end }))
            }
            ("object", &[group, term, sequence]) => Some(Self::Object(
                GroupId(group.try_into().ok()?),
                ObjectId { term, sequence },
            )),
            _ => None,
        }
    }
}

/// Reads the file, if there is one.
pub(super) async fn load(disk: Arc<dyn Disk>) -> io::Result<BTreeSet<Mark>> {
    let reading = rt::offload(async move {
        let file = match disk.open(NAME).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            file => file?,
        };
        let bytes = file.read_at(0, file.len().await?.min(BYTES_MAX) as usize).await?;
        Ok(String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(Mark::parse)
            .collect())
    });
    reading.await.map_err(io::Error::other)?
}

/// Replaces the file durably, or removes it if there are no marks.
pub(super) async fn store(disk: Arc<dyn Disk>, marks: &BTreeSet<Mark>) -> io::Result<()> {
    let text: String = marks.iter().take(MARKS_MAX).map(Mark::line).collect();
    let writing = rt::offload(async move {
        // A crash may have left the new file behind.
        remove(&*disk, NEW_NAME).await?;
        if text.is_empty() {
            remove(&*disk, NAME).await?;
        } else {
            let file = disk.create(NEW_NAME).await?;
            file.write_at(0, vec![text.into()]).await?;
            file.sync().await?;
            disk.rename(NEW_NAME, NAME).await?;
        }
        disk.sync_dir("").await
    });
    writing.await.map_err(io::Error::other)?
}

async fn remove(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_back_and_malformed_ones_are_ignored() {
        for line in ["journal 3 64 128", "object 2 5 7"] {
            assert_eq!(Mark::parse(line).unwrap().line(), format!("{line}\n"));
        }
        for line in ["", "journal 3 64 64", "object 2 5", "object 4294967296 5 7", "x 1 2 3"] {
            assert_eq!(Mark::parse(line), None, "{line}");
        }
    }
}
