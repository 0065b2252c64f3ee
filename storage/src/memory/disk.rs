//! Disk in memory. Everything is durable at once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    future::ready,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;

use crate::disk::{Disk, File, Fut, Space};

/// A directory tree in memory. Clones share it.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    files: Arc<Mutex<BTreeMap<String, Arc<MemoryFile>>>>,
    size: Option<Arc<Size>>,
}

/// The size of a disk, and how much of it is used.
struct Size {
    total: u64,
    used: AtomicU64,
}

/// A file in memory. A removed file exists, and uses space, as long as it is open.
struct MemoryFile {
    content: Mutex<Content>,
    size: Option<Arc<Size>>,
}

/// The bytes of a file. The zeros of an extension take no memory, because the journal preallocates large segments.
#[derive(Default)]
struct Content {
    /// The start of the file. Zeros follow, up to `len`.
    written: Vec<u8>,
    len: usize,
}

impl MemoryDisk {
    /// An empty tree.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// An empty tree on a disk of this size in bytes.
    pub fn of_size(total: u64) -> MemoryDisk {
        let used = AtomicU64::new(0);
        MemoryDisk {
            size: Some(Arc::new(Size { total, used })),
            ..MemoryDisk::default()
        }
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<String, Arc<MemoryFile>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk for MemoryDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let result = match self.files().entry(path.into()) {
            Entry::Occupied(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Entry::Vacant(entry) => {
                let content = Mutex::default();
                let size = self.size.clone();
                Ok(entry.insert(Arc::new(MemoryFile { content, size })).clone() as Arc<dyn File>)
            }
        };
        Box::pin(ready(result))
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let file = self.files().get(path).map(|file| file.clone() as Arc<dyn File>);
        Box::pin(ready(file.ok_or(io::ErrorKind::NotFound.into())))
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        let direct = |path: &String| {
            let name = if folder.is_empty() {
                path.as_str()
            } else {
                path.strip_prefix(folder)?.strip_prefix('/')?
            };
            (!name.contains('/')).then(|| name.to_string())
        };
        let names = self.files().keys().filter_map(direct).collect();
        Box::pin(ready(Ok(names)))
    }

    fn entries(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        Box::pin(ready(Ok(crate::disk::entries_among(self.files().keys(), folder))))
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        let mut files = self.files();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound.into());
        let renamed = file.map(|file| drop(files.insert(to.into(), file)));
        Box::pin(ready(renamed))
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        let file = self.files().remove(path);
        Box::pin(ready(file.map(drop).ok_or(io::ErrorKind::NotFound.into())))
    }

    fn sync_dir(&self, _folder: &str) -> Fut<'_, io::Result<()>> {
        Box::pin(ready(Ok(())))
    }

    fn space(&self) -> Fut<'_, io::Result<Option<Space>>> {
        let space = self.size.as_ref().map(|size| Space {
            free: size.total.saturating_sub(size.used.load(Ordering::Relaxed)),
            total: size.total,
        });
        Box::pin(ready(Ok(space)))
    }
}

impl MemoryFile {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Truncates the file, or extends it with zeros if the disk has the space.
    fn resize(&self, content: &mut Content, len: usize) -> io::Result<()> {
        if let Some(size) = &self.size {
            let (now, new) = (content.len as u64, len as u64);
            let fits = |used: u64| (used - now + new <= size.total || new <= now).then_some(used - now + new);
            let taken = size.used.try_update(Ordering::Relaxed, Ordering::Relaxed, fits);
            taken.map_err(|_| io::Error::from(io::ErrorKind::StorageFull))?;
        }
        content.written.truncate(len);
        content.len = len;
        Ok(())
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        if let Some(size) = &self.size {
            let len = self.content.get_mut().map_or(0, |content| content.len);
            size.used.fetch_sub(len as u64, Ordering::Relaxed);
        }
    }
}

impl File for MemoryFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let mut content = self.content();
            let mut at = offset as usize;
            for piece in pieces {
                let end = at + piece.len();
                if content.len < end {
                    self.resize(&mut content, end)?;
                }
                if content.written.len() < end {
                    content.written.resize(end, 0);
                }
                content.written[at..end].copy_from_slice(&piece);
                at = end;
            }
            Ok(())
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let content = self.content();
            let from = content.len.min(offset as usize);
            let to = content.len.min(from.saturating_add(len));
            let written = content.written.get(from..to.min(content.written.len()));
            let mut bytes = written.unwrap_or_default().to_vec();
            bytes.resize(to - from, 0);
            Ok(bytes.into())
        })
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        Box::pin(async { Ok(self.content().len as u64) })
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let mut content = self.content();
            self.resize(&mut content, len as usize)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_memory_disk_fulfils_the_contract() {
        crate::contract::disk::all(&MemoryDisk::new()).await;
        crate::contract::disk::all(&MemoryDisk::of_size(1 << 20)).await;
    }

    #[tokio::test]
    async fn a_disk_with_a_size_becomes_full_and_removed_files_free_space() {
        let disk = MemoryDisk::of_size(100);
        let free = async || disk.space().await.unwrap().unwrap().free;
        let file = disk.create("a").await.unwrap();
        file.set_len(60).await.unwrap();
        let full = file.write_at(50, vec![Bytes::from(vec![1; 51])]).await.unwrap_err();
        assert_eq!((full.kind(), free().await), (io::ErrorKind::StorageFull, 40));
        file.write_at(50, vec![Bytes::from(vec![1; 50])]).await.unwrap();
        assert_eq!(free().await, 0);
        disk.remove("a").await.unwrap();
        assert_eq!(free().await, 0, "it is still open");
        drop(file);
        assert_eq!(free().await, 100);
    }
}
