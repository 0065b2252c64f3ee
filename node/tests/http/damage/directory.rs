//! A data directory in memory that can be copied and damaged.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use node::server::Environment;
use storage::{
    cold::ColdStore,
    disk::{Disk, File, Fut},
    error::{ColdError, media_error},
    index::{Batch, Index, Page, View},
    memory::{MemoryColdStore, MemoryDisk, MemoryIndex},
};

use crate::server::environment;

/// The content of a directory.
#[derive(Clone, Default)]
pub(super) struct Image {
    /// By path. Objects are in the folder `cold`.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    pub(super) rows: Page,
    /// A file, and a byte of it that cannot be read.
    pub(super) bad_sector: Option<(String, u64)>,
    pub(super) hole: Option<Hole>,
}

/// The keys of an unreadable block of the index, and the error.
pub(super) type Hole = (Range<Bytes>, fn() -> io::Error);

pub(super) struct Directory {
    pub(super) disk: Arc<Failing<MemoryDisk>>,
    pub(super) cold: Arc<Failing<MemoryColdStore>>,
    index: Arc<Slot>,
}

type Slot = Mutex<Option<Arc<Rows>>>;

impl Directory {
    pub(super) async fn of(image: &Image) -> Self {
        let sector = Arc::new(Sector(image.bad_sector.clone(), AtomicU64::new(0)));
        let (disk, cold) = (MemoryDisk::new(), MemoryColdStore::new());
        for (path, bytes) in &image.files {
            let bytes = vec![Bytes::from(bytes.clone())];
            match path.strip_prefix("cold/") {
                Some(key) => cold.put_if_absent(key, bytes).await.unwrap(),
                None => disk.create(path).await.unwrap().write_at(0, bytes).await.unwrap(),
            }
        }
        let index = Arc::<Slot>::default();
        let (rows, mut batch) = (Rows::new(Arc::downgrade(&index), image.hole.clone()), Batch::default());
        image
            .rows
            .iter()
            .for_each(|(key, row)| batch.put(key.clone(), row.clone()));
        rows.write(batch).unwrap();
        *index.lock().unwrap() = Some(rows);
        // The sector belongs to this file, and not to a later one of the same name.
        let bad_file = match &image.bad_sector {
            Some((path, _)) => disk.open(path).await.ok(),
            None => None,
        };
        Self {
            disk: Arc::new(Failing(disk, sector.clone(), bad_file)),
            cold: Arc::new(Failing(cold, sector, None)),
            index,
        }
    }

    /// Opens the index that is in place whenever it is called.
    pub(super) fn index(&self) -> impl Fn() -> Arc<dyn Index> + Send + Sync + use<> {
        let slot = self.index.clone();
        move || slot.lock().unwrap().clone().unwrap()
    }

    pub(super) fn environment(&self) -> Environment {
        Environment {
            disk: self.disk.clone(),
            index: self.index()(),
            cold: Some(self.cold.clone()),
            ..environment()
        }
    }

    pub(super) fn rows(&self) -> Page {
        self.index()().scan(&[], &[0xff], usize::MAX).unwrap()
    }

    /// The files directly in these folders, and all objects.
    pub(super) async fn files(&self, folders: &[&str]) -> BTreeMap<String, Vec<u8>> {
        let (mut files, disk, cold) = (BTreeMap::new(), &self.disk.0, &self.cold.0);
        for folder in folders {
            for name in disk.list(folder).await.unwrap() {
                let path = format!("{folder}/{name}").trim_start_matches('/').to_owned();
                let bytes = disk.open(&path).await.unwrap().read_at(0, usize::MAX).await;
                files.insert(path, bytes.unwrap().to_vec());
            }
        }
        for key in cold.list("", None, usize::MAX).await.unwrap() {
            let bytes = cold.get_range(&key, 0..u64::MAX).await.unwrap();
            files.insert(format!("cold/{key}"), bytes.to_vec());
        }
        files
    }

    /// How often the bad sector was read.
    pub(super) fn failed_reads(&self) -> u64 {
        self.disk.1.1.load(Ordering::Relaxed)
    }
}

/// A bad sector, and how often it was read.
struct Sector(Option<(String, u64)>, AtomicU64);

impl Sector {
    fn check(&self, range: Range<u64>) -> io::Result<()> {
        // The kernel reads whole pages.
        let overlaps = |at: u64| range.start / 4096 <= at / 4096 && at / 4096 * 4096 < range.end;
        if self.0.as_ref().is_some_and(|(_, at)| overlaps(*at)) {
            self.1.fetch_add(1, Ordering::Relaxed);
            return Err(media_error("Input/output error"));
        }
        Ok(())
    }
}

/// A disk, a file or an object store with a bad sector. A disk also has the file with that sector.
pub(super) struct Failing<T>(T, Arc<Sector>, Option<Arc<dyn File>>);

impl Disk for Failing<MemoryDisk> {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.0.create(path)
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let opening = self.0.open(path);
        Box::pin(async {
            let file = opening.await?;
            Ok(match self.2.as_ref().is_some_and(|bad| Arc::ptr_eq(bad, &file)) {
                true => Arc::new(Failing(file, self.1.clone(), None)),
                false => file,
            })
        })
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.0.list(folder)
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        self.0.remove(path)
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        self.0.sync_dir(folder)
    }
}

impl File for Failing<Arc<dyn File>> {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        self.0.write_at(offset, pieces)
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            self.1.check(offset..offset.saturating_add(len as u64))?;
            self.0.read_at(offset, len).await
        })
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        self.0.sync()
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.0.set_len(len)
    }
}

impl ColdStore for Failing<MemoryColdStore> {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        self.0.put_if_absent(key, pieces)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let is_bad = self.1.0.as_ref().is_some_and(|(path, _)| path.ends_with(key));
        let checked = if is_bad { self.1.check(range.clone()) } else { Ok(()) };
        let reading = self.0.get_range(key, range);
        Box::pin(async {
            checked?;
            reading.await
        })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.0.list(prefix, after, limit)
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        self.0.delete(key)
    }
}

/// An index that may have a hole, and can be replaced.
struct Rows {
    rows: MemoryIndex,
    hole: Option<Hole>,
    this: Weak<Rows>,
    slot: Weak<Slot>,
}

impl Rows {
    fn new(slot: Weak<Slot>, hole: Option<Hole>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            rows: MemoryIndex::new(),
            hole,
            this: this.clone(),
            slot,
        })
    }

    /// Fails if the hole has a key from `first` to `last`.
    fn check(&self, first: &[u8], last: &[u8]) -> io::Result<()> {
        let met = self.hole.as_ref();
        let met = met.filter(|(keys, _)| *first < keys.end[..] && keys.start[..] <= *last);
        met.map_or(Ok(()), |(_, error)| Err(error()))
    }
}

impl Index for Rows {
    fn write(&self, batch: Batch) -> io::Result<()> {
        self.rows.write(batch)
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.check(key, key)?;
        self.rows.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let page = self.rows.scan(from, to, limit)?;
        let last = page.last().filter(|_| page.len() == limit);
        self.check(from, last.map_or(to, |(key, _)| key)).map(|()| page.clone())
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        self.check(&[], &[0xff])?;
        self.rows.view()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.check(from, to)?;
        self.rows.last(from, to)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn begin_replacement(&self) -> io::Result<Arc<dyn Index>> {
        Ok(Self::new(self.slot.clone(), None))
    }

    fn complete_replacement(&self, _: &str) -> io::Result<()> {
        *self.slot.upgrade().unwrap().lock().unwrap() = self.this.upgrade();
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        0
    }
}
