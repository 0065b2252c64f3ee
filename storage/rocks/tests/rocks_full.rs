//! After a flush has found the disk full, RocksDB refuses all writes. The index goes on, and is whole when there is room again.
#![cfg(target_os = "linux")]
#![expect(clippy::disallowed_methods, reason = "this test is about real files")]

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use storage::index::{Batch, Index};
use storage::memory::MemoryIndex;
use storage_rocks::{Options, RocksIndex};

/// Makes each table that RocksDB writes next a link to a device that is always full.
fn fill(folder: &Path) -> Vec<PathBuf> {
    let tables = (1..500).map(|number| folder.join(format!("{number:06}.sst")));
    tables.filter(|table| symlink("/dev/full", table).is_ok()).collect()
}

fn batch(put: &[&'static str], delete: &[&'static str]) -> Batch {
    let mut batch = Batch::default();
    put.iter().for_each(|key| batch.put(*key, put.concat()));
    delete.iter().for_each(|key| batch.delete(*key));
    batch
}

fn assert_same(index: &dyn Index, model: &dyn Index) {
    let view = index.view().unwrap();
    for (from, to) in [("a", "z"), ("b", "e"), ("c", "d"), ("a", "c"), ("e", "b")] {
        let (from, to) = (from.as_bytes(), to.as_bytes());
        for limit in [0, 1, 2, 3, usize::MAX] {
            let expected = model.scan(from, to, limit).unwrap();
            assert_eq!(index.scan(from, to, limit).unwrap(), expected);
            assert_eq!(view.scan(from, to, limit).unwrap(), expected);
        }
        assert_eq!(index.last(from, to).unwrap(), model.last(from, to).unwrap());
    }
}

#[test]
fn rows_are_written_and_scanned_while_the_disk_is_full() {
    let folder = tempfile::tempdir().unwrap();
    let index = RocksIndex::open(folder.path(), &Options::default()).unwrap();
    let model = MemoryIndex::default();
    let write = |batch: Batch| {
        index.write(batch.clone()).unwrap();
        model.write(batch).unwrap();
        assert_same(&index, &model);
    };
    write(batch(&["a", "b", "c", "d", "f", "g"], &[]));
    let links = fill(folder.path());
    assert_eq!(index.flush().unwrap_err().kind(), io::ErrorKind::StorageFull);

    write(batch(&["b", "bb", "e"], &["a", "g"]));
    let mut with_range = batch(&["cc"], &[]);
    with_range.delete_range("bb", "e");
    with_range.put("d", "again");
    write(with_range);
    let mut overlapping = batch(&["ee"], &[]);
    overlapping.delete_range("f", "g");
    overlapping.delete_range("a", "c");
    write(overlapping);

    assert!(!index.is_full());
    let mut large = Batch::default();
    large.put("zz", vec![0; 20 << 20]);
    write(large);
    assert!(index.is_full(), "writers are asked to wait");

    for link in links.iter().filter(|link| link.is_symlink()) {
        // RocksDB removes some of them, too.
        drop(fs::remove_file(link));
    }
    let recovers = (0..600).any(|_| {
        thread::sleep(Duration::from_millis(100));
        index.flush().is_ok()
    });
    assert!(recovers, "RocksDB goes on when there is room");
    assert!(!index.is_full());
    drop(index);
    assert_same(&RocksIndex::open(folder.path(), &Options::default()).unwrap(), &model);
}
