//! Contract of [`Disk`].
//!
//! Every implementation must pass [`all`], and those that can lose power [`across_power_losses`]. There `crash` cuts the power and
//! returns the disk as it is afterwards. What happens to unsynced writes is up to the implementation, within the contract of
//! [`crate::disk`].

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use bytes::Bytes;

use crate::disk::{Disk, File};

/// Everything that doesn't need a power loss, each part in a folder of its own.
pub async fn all(disk: &dyn Disk) {
    written_bytes_are_read(disk).await;
    a_name_is_created_once_and_opened_repeatedly(disk).await;
    a_folder_lists_its_files_sorted(disk).await;
    a_rename_replaces_the_target(disk).await;
    a_removed_file_can_be_read_while_it_is_open(disk).await;
    many_pieces_are_written_in_order(disk).await;
    reads_are_short_only_at_the_end(disk).await;
    a_cached_read_is_whole_and_current_or_absent(disk).await;
    gaps_and_extensions_are_zeros(disk).await;
    handles_share_the_file(disk).await;
    free_space_is_part_of_the_total(disk).await;
}

/// Everything that needs power losses. `crash` is called several times.
pub async fn across_power_losses(disk: Arc<dyn Disk>, mut crash: impl FnMut() -> Arc<dyn Disk>) {
    synced_bytes_and_names_remain(&*disk, &mut crash).await;
    let disk = crash();
    unsynced_bytes_are_old_or_new(&*disk, &mut crash).await;
    let disk = crash();
    a_rename_is_atomic_and_durable_when_synced(&*disk, &mut crash).await;
}

/// Bytes are read where they were written, before and after a sync.
pub async fn written_bytes_are_read(disk: &dyn Disk) {
    let file = disk.create("written/a").await.expect("create");
    let pieces = vec![Bytes::from_static(b"hello "), Bytes::from_static(b"world")];
    file.write_at(0, pieces).await.expect("write");
    assert_eq!(read(&*file, 0, 100).await, b"hello world");
    sync(disk, &*file, "written").await;
    write(&*file, 6, b"there").await;
    assert_eq!(read(&*file, 0, 100).await, b"hello there", "a write over synced bytes");
    assert_eq!(read(&*file, 6, 3).await, b"the");
    assert_eq!(file.len().await.expect("len"), 11);
}

/// A read that does not wait may give up, but returns neither stale bytes nor fewer than it was asked for.
pub async fn a_cached_read_is_whole_and_current_or_absent(disk: &dyn Disk) {
    let file = create(disk, "cached/a", b"hello world").await;
    write(&*file, 6, b"there").await;
    // A simulated disk gives up at random.
    for _ in 0..32 {
        assert!(file.read_cached(6, 5).is_none_or(|bytes| bytes == "there"));
        assert_eq!(file.read_cached(6, 6), None, "a read past the end");
    }
}

/// A name is created once. A missing file can't be opened or removed.
pub async fn a_name_is_created_once_and_opened_repeatedly(disk: &dyn Disk) {
    let path = "names/a";
    assert_eq!(
        error(disk.open(path).await),
        Some(ErrorKind::NotFound),
        "open of no file"
    );
    disk.create(path).await.expect("create");
    assert_eq!(error(disk.create(path).await), Some(ErrorKind::AlreadyExists));
    for _ in 0..3 {
        disk.open(path).await.expect("open");
    }
    disk.remove(path).await.expect("remove");
    assert_eq!(
        error(disk.open(path).await),
        Some(ErrorKind::NotFound),
        "open of a removed file"
    );
    assert_eq!(error(disk.remove(path).await), Some(ErrorKind::NotFound));
    let file = disk.create(path).await.expect("a removed name can be reused");
    assert_eq!(file.len().await.expect("len"), 0, "a new file is empty");
}

/// A list has the files directly in the folder, by name.
pub async fn a_folder_lists_its_files_sorted(disk: &dyn Disk) {
    assert!(list(disk, "listed").await.is_empty(), "a missing folder is empty");
    for path in ["listed/b", "listed/c", "listed/a", "listed/below/d", "listed-not/e"] {
        disk.create(path).await.expect("create");
    }
    assert_eq!(list(disk, "listed").await, ["a", "b", "c"]);
    assert_eq!(list(disk, "listed/below").await, ["d"]);
    assert_eq!(disk.entries("listed").await.expect("list"), ["a", "b", "below", "c"]);
}

/// A rename replaces an existing file.
pub async fn a_rename_replaces_the_target(disk: &dyn Disk) {
    create(disk, "renamed/new", b"new").await;
    create(disk, "renamed/old", b"old").await;
    disk.rename("renamed/new", "renamed/old").await.expect("rename");
    assert_eq!(list(disk, "renamed").await, ["old"]);
    let file = disk.open("renamed/old").await.expect("open");
    assert_eq!(read(&*file, 0, 9).await, b"new");
    let renamed = disk.rename("renamed/new", "renamed/x").await;
    assert_eq!(error(renamed), Some(ErrorKind::NotFound), "rename of no file");
}

/// An open file can be read after it was removed.
pub async fn a_removed_file_can_be_read_while_it_is_open(disk: &dyn Disk) {
    let file = create(disk, "removed/a", b"still here").await;
    disk.remove("removed/a").await.expect("remove");
    assert!(list(disk, "removed").await.is_empty());
    assert_eq!(read(&*file, 0, 100).await, b"still here");
}

/// More pieces than any system accepts in one call, some of them empty.
pub async fn many_pieces_are_written_in_order(disk: &dyn Disk) {
    let pieces: Vec<Bytes> = (0..5000_usize).map(|i| Bytes::from(vec![i as u8; i % 7])).collect();
    let all = pieces.concat();
    let file = disk.create("pieces/a").await.expect("create");
    file.write_at(3, pieces).await.expect("write");
    assert_eq!(read(&*file, 3, all.len() + 10).await, all);
    assert_eq!(file.len().await.expect("len"), 3 + all.len() as u64);
}

/// A read returns all requested bytes, except at the end of the file.
pub async fn reads_are_short_only_at_the_end(disk: &dyn Disk) {
    let file = create(disk, "short/a", &[7; 100_000]).await;
    for (offset, len, expected) in [
        (0, 100_000, 100_000),
        (99_990, 100, 10),
        (100_000, 100, 0),
        (200_000, 100, 0),
        (0, 0, 0),
    ] {
        assert_eq!(
            read(&*file, offset, len).await.len(),
            expected,
            "{len} bytes at {offset}"
        );
    }
}

/// Unwritten bytes are zeros, also after a truncation.
pub async fn gaps_and_extensions_are_zeros(disk: &dyn Disk) {
    let file = create(disk, "gaps/a", b"ab").await;
    write(&*file, 4, b"ef").await;
    assert_eq!(read(&*file, 0, 100).await, b"ab\0\0ef");
    file.set_len(1).await.expect("truncate");
    assert_eq!(read(&*file, 0, 100).await, b"a");
    file.set_len(3).await.expect("extend");
    assert_eq!(read(&*file, 0, 100).await, b"a\0\0");
    assert_eq!(file.len().await.expect("len"), 3);
    assert_eq!(read(&*file, 2, 100).await, b"\0");
    file.set_len(6).await.expect("extend");
    write(&*file, 3, b"d").await;
    assert_eq!(read(&*file, 0, 100).await, b"a\0\0d\0\0");
}

/// A write through one handle is visible through the others.
pub async fn handles_share_the_file(disk: &dyn Disk) {
    let one = create(disk, "handles/a", b"one").await;
    let two = disk.open("handles/a").await.expect("open");
    write(&*two, 0, b"two").await;
    assert_eq!(read(&*one, 0, 9).await, b"two");
}

/// The reported space is plausible, if the disk reports it.
pub async fn free_space_is_part_of_the_total(disk: &dyn Disk) {
    if let Some(space) = disk.space().await.expect("space") {
        assert!(space.free <= space.total && space.total > 0, "{space:?}");
    }
}

/// Synced bytes with a synced name remain after a power loss, whatever else was written since.
pub async fn synced_bytes_and_names_remain(disk: &dyn Disk, crash: &mut impl FnMut() -> Arc<dyn Disk>) {
    let file = create(disk, "cut/kept", &[1; 1000]).await;
    sync(disk, &*file, "cut").await;
    write(&*file, 1000, &[2; 1000]).await;
    create(disk, "cut/new", b"maybe").await;
    let disk = crash();
    let file = disk.open("cut/kept").await.expect("a synced name remains");
    assert_eq!(read(&*file, 0, 1000).await, [1; 1000], "synced bytes remain");
    for byte in read(&*file, 1000, 2000).await {
        assert!(byte == 2 || byte == 0, "a byte that was never written: {byte}");
    }
    disk.remove("cut/kept").await.expect("remove");
    disk.sync_dir("cut").await.expect("sync the folder");
    let disk = crash();
    assert!(disk.open("cut/kept").await.is_err(), "a synced removal remains");
}

/// After a power loss, each byte of an unsynced write is the old or the new one.
pub async fn unsynced_bytes_are_old_or_new(disk: &dyn Disk, crash: &mut impl FnMut() -> Arc<dyn Disk>) {
    let file = create(disk, "torn/a", &[1; 5000]).await;
    sync(disk, &*file, "torn").await;
    write(&*file, 100, &[2; 3000]).await;
    let disk = crash();
    let file = disk.open("torn/a").await.expect("open");
    let bytes = read(&*file, 0, 9000).await;
    assert_eq!(bytes.len(), 5000);
    for (at, &byte) in bytes.iter().enumerate() {
        let is_possible = byte == 1 || (byte == 2 && (100..3100).contains(&at));
        assert!(is_possible, "byte {at} is {byte}, which was never written there");
    }
    // What was read after one power loss remains after the next.
    let disk = crash();
    let file = disk.open("torn/a").await.expect("open");
    assert_eq!(read(&*file, 0, 9000).await, bytes, "bytes change without a write");
}

/// After a power loss, a renamed file is the old or the new one, and the new one if the folder was synced.
pub async fn a_rename_is_atomic_and_durable_when_synced(disk: &dyn Disk, crash: &mut impl FnMut() -> Arc<dyn Disk>) {
    let old = create(disk, "swap/a", b"old").await;
    sync(disk, &*old, "swap").await;
    let new = create(disk, "swap/a.new", b"new").await;
    new.sync().await.expect("sync");
    disk.rename("swap/a.new", "swap/a").await.expect("rename");
    let disk = crash();
    let file = disk.open("swap/a").await.expect("one of the two files remains");
    let bytes = read(&*file, 0, 9).await;
    assert!(
        bytes == b"old" || bytes == b"new",
        "neither the old file nor the new one: {bytes:?}"
    );

    let newer = create(&*disk, "swap/b", b"newer").await;
    newer.sync().await.expect("sync");
    disk.rename("swap/b", "swap/a").await.expect("rename");
    disk.sync_dir("swap").await.expect("sync the folder");
    let disk = crash();
    let file = disk.open("swap/a").await.expect("open");
    assert_eq!(read(&*file, 0, 9).await, b"newer", "a synced rename remains");
}

async fn create(disk: &dyn Disk, path: &str, bytes: &[u8]) -> Arc<dyn File> {
    let file = disk.create(path).await.expect("create");
    write(&*file, 0, bytes).await;
    file
}

async fn write(file: &dyn File, offset: u64, bytes: &[u8]) {
    let written = file.write_at(offset, vec![Bytes::copy_from_slice(bytes)]).await;
    written.expect("write");
}

async fn read(file: &dyn File, offset: u64, len: usize) -> Vec<u8> {
    file.read_at(offset, len).await.expect("read").to_vec()
}

async fn sync(disk: &dyn Disk, file: &dyn File, folder: &str) {
    file.sync().await.expect("sync");
    disk.sync_dir(folder).await.expect("sync the folder");
}

async fn list(disk: &dyn Disk, folder: &str) -> Vec<String> {
    disk.list(folder).await.expect("list")
}

fn error<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}
