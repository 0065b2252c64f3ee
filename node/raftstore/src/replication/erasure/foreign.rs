//! Finds files in the data directory that the node does not manage, such as a copy that an operator has made.

use std::io;

use net::rt;
use node_membership::cluster::quarantine;
use storage::disk::Disk;

use crate::objects::DISK_CACHE_FOLDER;
use crate::replication::groups::Groups;
use crate::replication::recall::{LAST_BUCKET, LOCAL_COLD, retired_directories};

/// The entries of the data directory. A file may have a successor with the suffix `.new`. `lost+found` belongs to the
/// file system, if the directory is a mount point.
const TOP_LEVEL: &[&str] = &[
    "access.required",
    "carried",
    "data.corrupt",
    "identity",
    "identity.stopped",
    "index",
    "index.corrupt",
    "journal",
    "location",
    "lost+found",
    "revocations",
    "starts",
    DISK_CACHE_FOLDER,
    LAST_BUCKET,
    LOCAL_COLD,
    quarantine::FOLDER,
];

/// Whether a name in a folder belongs to the node.
type IsKnown = fn(&str) -> bool;

const FOLDERS: [(&str, IsKnown); 6] = [
    ("", |name| {
        // What an interrupted rebuild has left of a new index is never rewritten.
        let own = name.strip_suffix(".new").filter(|own| *own != "index");
        TOP_LEVEL.contains(&own.unwrap_or(name)) || retired_directories().any(|old| old == name)
    }),
    // Its other entries belong to a quarantine or a recovery, and are reported as a directory.
    (quarantine::FOLDER, |name| {
        !quarantine::REPLACED_INDEX.ends_with(&format!("/{name}"))
    }),
    ("journal", |name| storage::journal::segment_of(name).is_some()),
    ("index", is_of_rocksdb),
    (LOCAL_COLD, |name| ["objects", "tmp"].contains(&name)),
    (DISK_CACHE_FOLDER, |name| name == "blocks"),
];

/// Whether RocksDB gives this name to a file (`file/filename.cc`).
fn is_of_rocksdb(name: &str) -> bool {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let name = name.strip_suffix(".dbtmp").unwrap_or(name);
    let prefixed = ["", "MANIFEST-", "OPTIONS-", "LOG.old."].map(|prefix| name.strip_prefix(prefix));
    let suffixed = [".sst", ".log", ".blob"].map(|suffix| name.strip_suffix(suffix));
    ["CURRENT", "IDENTITY", "LOCK", "LOG"].contains(&name)
        || prefixed.into_iter().chain(suffixed).flatten().any(is_number)
}

async fn unknown_files(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for (folder, is_known) in FOLDERS {
        let unknown = disk.entries(folder).await?.into_iter().filter(|name| !is_known(name));
        found.extend(unknown.map(|name| format!("{folder}/{name}").trim_start_matches('/').to_owned()));
    }
    Ok(found)
}

impl Groups {
    /// The paths of the files and directories in the data directory that an erasure does not rewrite, because they are
    /// not this node's.
    pub async fn unknown_files(&self) -> io::Result<Vec<String>> {
        let disk = self.shared.disk.clone();
        let listing = rt::offload(async move { unknown_files(&*disk).await });
        listing.await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use storage::memory::MemoryDisk;

    use super::*;
    use crate::replication::tests::run;

    #[test]
    fn copies_are_found_beside_the_files_of_a_node() {
        let known = [
            "identity",
            "starts.new",
            "journal/00000000000000ff.seg",
            "index/000012.sst",
            "index/OPTIONS-000007.dbtmp",
            "index/LOG.old.1700000000",
            "cold/objects/a/b",
            "cold.recalled.2/objects/a",
        ];
        let unknown = ["core.77", "journal/00000000000000ff.seg.bak", "index/copy.sst"];
        let found = run(async move {
            let disk = MemoryDisk::default();
            for path in known.iter().chain(&unknown).chain(&["journal.bak/a", "journal.bak/b"]) {
                disk.create(path).await.unwrap();
            }
            unknown_files(&disk).await.unwrap()
        });
        assert_eq!(found, [unknown[0], "journal.bak", unknown[1], unknown[2]]);
    }

    #[test]
    fn the_other_indexes_of_a_rebuild_are_found() {
        let indexes = ["index.new", "index.ready", quarantine::REPLACED_INDEX];
        let found = run(async move {
            let disk = MemoryDisk::default();
            for folder in indexes.iter().chain(&["index"]) {
                disk.create(&format!("{folder}/000012.sst")).await.unwrap();
            }
            unknown_files(&disk).await.unwrap()
        });
        assert_eq!(found, indexes);
    }
}
