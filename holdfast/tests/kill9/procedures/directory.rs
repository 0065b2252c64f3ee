//! Data directories as files.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The paths of all files below a directory, relative to it and sorted.
pub(super) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()).iter().map(|file| name.join(file)));
        } else {
            found.push(name);
        }
    }
    found.sort();
    found
}

/// Replaces `to` with a copy of `from`, without the text logs of RocksDB.
pub(super) fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    for file in files(from) {
        if !file.to_string_lossy().starts_with("index/LOG") {
            fs::create_dir_all(to.join(&file).parent().unwrap()).unwrap();
            fs::copy(from.join(&file), to.join(&file)).unwrap();
        }
    }
}

/// The checksum of each file, except those of RocksDB, which rewrites some whenever it opens.
pub(super) fn checksums(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let files = files(directory).into_iter().filter(|file| !file.starts_with("index"));
    let with_checksum = |file: PathBuf| {
        let checksum = crc32c::crc32c(&fs::read(directory.join(&file)).unwrap());
        (file, checksum)
    };
    files.map(with_checksum).collect()
}
