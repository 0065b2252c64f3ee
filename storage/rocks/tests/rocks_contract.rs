//! Contract and errors of the index on RocksDB.
#![expect(
    clippy::disallowed_methods,
    reason = "a test with real files, outside of a simulation"
)]

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use storage::{
    contract::index::{self as contract, CrashableIndex},
    index::{Batch, Index},
};
use storage_rocks::{Options, RocksIndex};
use tempfile::TempDir;

#[test]
fn the_rocksdb_index_fulfils_the_contract() {
    let folders = RefCell::new(Vec::new());
    contract::all(&|| {
        let folder = tempfile::tempdir().unwrap();
        let index = open(folder.path());
        folders.borrow_mut().push(folder);
        index
    });
}

/// An index that crashes: a copy of its folder, made while RocksDB runs, is what a kill at that time would leave.
struct CopiedIndex {
    index: Arc<RocksIndex>,
    folder: TempDir,
}

impl CrashableIndex for CopiedIndex {
    fn index(&self) -> Arc<dyn Index> {
        self.index.clone()
    }

    fn crash(&mut self) {
        let copy = copy_folder(self.folder.path());
        self.index = open(copy.path());
        self.folder = copy;
    }
}

/// A consistent copy of the folder, although RocksDB creates and removes files in the background.
///
/// The manifest is copied first, so that all its tables are complete. If a file was created or removed meanwhile, the copy is repeated,
/// so that all tables exist. File numbers only grow, so equal names mean that nothing has changed.
fn copy_folder(folder: &Path) -> TempDir {
    loop {
        let copy = tempfile::tempdir().unwrap();
        let names = names(folder);
        let whole = names
            .iter()
            .try_for_each(|name| fs::copy(folder.join(name), copy.path().join(name)).map(|_| ()));
        match whole {
            Ok(()) if names == self::names(folder) => return copy,
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => panic!("{}: {e}", folder.display()),
        }
    }
}

/// The files of a database, manifests first, without the lock file of the process.
fn names(folder: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name != "LOCK")
        .collect();
    names.sort_by_key(|name| (!name.starts_with("MANIFEST"), name.clone()));
    names
}

#[test]
fn the_rocksdb_index_fulfils_the_contract_of_crashes() {
    for seed in 0..4 {
        let folder = tempfile::tempdir().unwrap();
        let index = open(folder.path());
        contract::crashes(&mut CopiedIndex { index, folder }, seed, 12);
    }
}

#[test]
fn closing_the_index_keeps_all_rows() {
    let folder = tempfile::tempdir().unwrap();
    let index = open(folder.path());
    let mut batch = Batch::default();
    batch.put("a", "1");
    index.write(batch).unwrap();
    drop(index);
    assert_eq!(open(folder.path()).get(b"a").unwrap().as_deref(), Some(&b"1"[..]));
}

#[test]
fn opening_an_open_index_is_an_error_that_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let _first = open(folder.path());
    let error = RocksIndex::open(folder.path(), &Options::default())
        .map(|_| ())
        .unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ResourceBusy, "{error}");
    assert!(error.to_string().contains("locked by another process"), "{error}");
}

#[test]
fn a_damaged_page_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let index = open(folder.path());
    let mut batch = Batch::default();
    for key in 0..100_u32 {
        batch.put(key.to_be_bytes().to_vec(), vec![7; 100]);
    }
    index.write(batch).unwrap();
    index.flush().unwrap();
    drop(index);
    for entry in fs::read_dir(folder.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "sst") {
            let mut bytes = fs::read(&path).unwrap();
            bytes[1000] ^= 1;
            fs::write(&path, bytes).unwrap();
        }
    }
    let error = match RocksIndex::open(folder.path(), &Options::default()) {
        Ok(index) => index.scan(&[], &[255], 1000).unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
}

fn with_one_table(folder: &Path) -> Arc<RocksIndex> {
    let (index, mut batch) = (open(folder), Batch::default());
    batch.put("key", "value");
    index.write(batch).unwrap();
    index.flush().unwrap();
    index
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn file(folder: &Path, name: &str) -> (PathBuf, Vec<u8>) {
    files(folder)
        .into_iter()
        .rfind(|(path, _)| path.to_str().unwrap().contains(name))
        .unwrap()
}

#[test]
fn opening_an_incomplete_index_changes_no_file() {
    for name in ["CURRENT", "MANIFEST", ".sst"] {
        for is_truncated in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let open = || RocksIndex::open_deferred(folder.path(), &Options::default());
            drop(with_one_table(folder.path()));
            let (path, content) = file(folder.path(), name);
            fs::remove_file(&path).unwrap();
            if is_truncated {
                fs::write(&path, &content[..content.len() - 9]).unwrap();
            }
            let before = files(folder.path());
            match open().and_then(|index| index.get(b"key")) {
                Ok(_) => assert_eq!((name, is_truncated), ("MANIFEST", true)),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}"),
            }
            assert!(files(folder.path()) == before, "{name}, truncated: {is_truncated}");

            fs::write(path, content).unwrap();
            let index = open().unwrap();
            index.flush().unwrap();
            assert_eq!(index.get(b"key").unwrap().unwrap(), "value");
        }
    }
}

#[test]
fn verification_finds_corruption_behind_the_block_cache() {
    for name in ["CURRENT", "MANIFEST", ".sst"] {
        let folder = tempfile::tempdir().unwrap();
        let index = with_one_table(folder.path());
        index.get(b"key").unwrap();
        index.verify_files().unwrap();
        let (path, mut content) = file(folder.path(), name);
        content[10] ^= 1;
        fs::write(path, content).unwrap();
        let error = index.verify_files().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    }
}

fn open(folder: &Path) -> Arc<RocksIndex> {
    Arc::new(RocksIndex::open(folder, &Options::default()).unwrap())
}

#[test]
fn compaction_and_new_metadata_remove_a_deleted_key_from_all_files() {
    let folder = tempfile::tempdir().unwrap();
    let files_with_key = || {
        let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let has_key = |path: &PathBuf| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains("secret");
        paths.filter(has_key).collect::<Vec<_>>()
    };
    let (index, all) = (open(folder.path()), ["a".into().."z".into()]);
    let (mut puts, mut deletion) = (Batch::default(), Batch::default());
    puts.put("kept", "1");
    puts.put("secret", "2");
    deletion.delete("secret");
    index.write(puts).unwrap();
    index.flush().unwrap();
    let view = index.view().unwrap();
    index.write(deletion).unwrap();
    assert!(!index.compact(&all).unwrap() && !index.rewrite_metadata().unwrap());

    drop(view);
    assert!(index.compact(&all).unwrap());
    assert!(
        !files_with_key().is_empty(),
        "the manifest has the last key of the old table"
    );
    assert!(index.rewrite_metadata().unwrap());
    assert_eq!(files_with_key(), Vec::<PathBuf>::new());
    assert_eq!(index.scan(b"a", b"z", 9).unwrap(), [("kept".into(), "1".into())]);
}
