//! Content of a disk: what reads see, what is durable, and the ordered changes between the two. It is pure state,
//! without time or randomness.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use storage::disk::Space;

use super::CAPACITY;
use super::image::{Image, PAGE};

/// A file, apart from its names.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    /// What reads see.
    pub(super) cached: Image,
    /// What is certain to survive a power loss.
    pub(super) durable: Image,
    /// The changes between the two.
    pub(super) pending: Vec<Pending<Change>>,
    /// Open handles of the running incarnation.
    pub(super) open: u32,
    /// The bits that were corrupted: the offset, the bit, and the byte afterwards.
    pub(super) flips: Vec<(u64, u8, u8)>,
}

/// A change that is not durable yet, with its sequence number among all changes of the disk.
#[derive(Clone, Debug)]
pub(super) struct Pending<T> {
    pub(super) at: u64,
    pub(super) change: T,
}

/// A change of a file.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// A piece of a write. The pieces of one write share its number, so that a sector never gets only some of them.
    Write {
        offset: u64,
        bytes: Bytes,
        write: u64,
    },
    SetLen(u64),
}

impl Change {
    pub(super) fn apply(&self, image: &mut Image) {
        match self {
            Change::Write { offset, bytes, .. } => image.write(*offset, bytes),
            Change::SetLen(len) => image.set_len(*len),
        }
    }
}

/// A change of the name of a file.
#[derive(Clone, Debug)]
pub(super) struct NameChange {
    inode: u64,
    /// `None`: the file is created.
    from: Option<String>,
    /// `None`: the file is removed.
    to: Option<String>,
}

impl NameChange {
    fn paths(&self) -> impl Iterator<Item = &String> {
        self.from.iter().chain(&self.to)
    }

    /// Applies it to names that have all changes it depends on.
    pub(super) fn apply(&self, names: &mut BTreeMap<String, u64>) {
        if let Some(from) = &self.from {
            names.remove(from);
        }
        if let Some(to) = &self.to {
            names.insert(to.clone(), self.inode);
        }
    }
}

/// The content of a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    pub(super) names: BTreeMap<String, u64>,
    pub(super) durable_names: BTreeMap<String, u64>,
    pub(super) pending_names: Vec<Pending<NameChange>>,
    pub(super) inodes: BTreeMap<u64, Inode>,
    /// The last sequence number.
    pub(super) next: u64,
    /// The most pages of all files together; `None`: any number.
    pub(super) pages_max: Option<u64>,
    /// How often the files were copied one by one, which gives them another identity.
    pub(super) unpacked: u64,
}

impl Store {
    /// What is certain to survive a power loss.
    pub(super) fn durable_snapshot(&self) -> Store {
        let left = |inode: &u64| {
            let file = self.inodes.get(inode)?;
            let left = Inode {
                cached: file.durable.clone(),
                durable: file.durable.clone(),
                flips: file.flips.clone(),
                ..Inode::default()
            };
            Some((*inode, left))
        };
        Store {
            names: self.durable_names.clone(),
            durable_names: self.durable_names.clone(),
            inodes: self.durable_names.values().filter_map(left).collect(),
            next: self.next,
            unpacked: self.unpacked,
            ..Store::default()
        }
    }

    /// The next sequence number among all changes, which also serves as an id.
    pub(super) fn place(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(super) fn pages(&self) -> u64 {
        self.inodes.values().map(|inode| inode.cached.pages()).sum()
    }

    /// What reads see of a file.
    pub(super) fn content(&self, path: &str) -> Option<&Image> {
        Some(&self.inodes.get(self.names.get(path)?)?.cached)
    }

    pub(super) fn space(&self) -> Space {
        let pages_max = self.pages_max.unwrap_or(CAPACITY / PAGE);
        Space {
            free: pages_max.saturating_sub(self.pages()) * PAGE,
            total: CAPACITY,
        }
    }

    pub(super) fn create(&mut self, path: &str) -> io::Result<u64> {
        if self.names.contains_key(path) {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{path} exists")));
        }
        let inode = self.place();
        self.inodes.entry(inode).or_default().open = 1;
        self.change_name(inode, None, Some(path));
        Ok(inode)
    }

    pub(super) fn open(&mut self, path: &str) -> io::Result<u64> {
        let inode = self.find(path)?;
        self.inode(inode)?.open += 1;
        Ok(inode)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let inode = self.find(from)?;
        if from != to {
            self.change_name(inode, Some(from), Some(to));
            self.remove_unreferenced();
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &str) -> io::Result<()> {
        let inode = self.find(path)?;
        self.change_name(inode, Some(path), None);
        self.remove_unreferenced();
        Ok(())
    }

    /// Changes the name of a file for reads. It is not durable before its folder is synced.
    fn change_name(&mut self, inode: u64, from: Option<&str>, to: Option<&str>) {
        let (from, to) = (from.map(str::to_owned), to.map(str::to_owned));
        let change = NameChange { inode, from, to };
        change.apply(&mut self.names);
        let at = self.place();
        self.pending_names.push(Pending { at, change });
    }

    fn find(&self, path: &str) -> io::Result<u64> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("there is no {path}"));
        self.names.get(path).copied().ok_or_else(missing)
    }

    pub(super) fn inode(&mut self, inode: u64) -> io::Result<&mut Inode> {
        self.inodes
            .get_mut(&inode)
            .ok_or_else(|| io::Error::other("the file is gone"))
    }

    /// Writes what there is space for, as a part of the write of this number.
    pub(super) fn write(&mut self, inode: u64, write: u64, mut offset: u64, pieces: Vec<Bytes>) -> io::Result<()> {
        for mut piece in pieces {
            let room = self.room(inode, offset, piece.len())?;
            let full = room < piece.len();
            piece.truncate(room);
            if !piece.is_empty() {
                let bytes = piece.clone();
                self.change_file(inode, Change::Write { offset, bytes, write })?;
            }
            if full {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the disk"));
            }
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// How many of `len` bytes at `offset` find space.
    fn room(&mut self, inode: u64, offset: u64, len: usize) -> io::Result<usize> {
        let Some(pages_max) = self.pages_max else {
            return Ok(len);
        };
        let free = pages_max.saturating_sub(self.pages());
        let cached = &self.inode(inode)?.cached;
        let end = offset + len as u64;
        if cached.pages_missing(offset..end) <= free {
            return Ok(len);
        }
        // Page by page, up to the first without space.
        let mut fits = offset;
        while cached.pages_missing(offset..((fits / PAGE + 1) * PAGE).min(end)) <= free {
            fits = (fits / PAGE + 1) * PAGE;
        }
        Ok((fits - offset) as usize)
    }

    /// Whether all bytes up to `len` find space.
    pub(super) fn has_room(&mut self, inode: u64, len: u64) -> io::Result<bool> {
        let Some(pages_max) = self.pages_max else {
            return Ok(true);
        };
        let free = pages_max.saturating_sub(self.pages());
        Ok(self.inode(inode)?.cached.pages_missing(0..len) <= free)
    }

    /// Changes a file for reads. It is not durable before the file is synced.
    pub(super) fn change_file(&mut self, inode: u64, change: Change) -> io::Result<()> {
        let at = self.place();
        let file = self.inode(inode)?;
        change.apply(&mut file.cached);
        file.pending.push(Pending { at, change });
        Ok(())
    }

    /// Takes out the pending changes of a file up to a sequence number.
    pub(super) fn take_pending(&mut self, inode: u64, upto: u64) -> io::Result<Vec<Pending<Change>>> {
        let file = self.inode(inode)?;
        let covered = file.pending.iter().take_while(|pending| pending.at <= upto).count();
        Ok(file.pending.drain(..covered).collect())
    }

    /// Takes out the pending changes of names in a folder up to a sequence number, with all earlier ones that they
    /// depend on.
    pub(super) fn take_pending_names(&mut self, folder: &str, upto: u64) -> Vec<Pending<NameChange>> {
        let covered = with_dependencies(&self.pending_names, |pending| {
            pending.at <= upto && pending.change.paths().any(|path| folder_of(path) == folder)
        });
        let (taken, left) = std::mem::take(&mut self.pending_names)
            .into_iter()
            .partition(|p| covered.contains(&p.at));
        self.pending_names = left;
        taken
    }

    /// Makes changes of names pending again.
    pub(super) fn restore_pending_names(&mut self, names: Vec<Pending<NameChange>>) {
        self.pending_names.extend(names);
        self.pending_names.sort_by_key(|pending| pending.at);
    }

    /// Removes files without a name or an open handle.
    pub(super) fn remove_unreferenced(&mut self) {
        let named: BTreeSet<u64> = (self.names.values().chain(self.durable_names.values()).copied())
            .chain(self.pending_names.iter().map(|pending| pending.change.inode))
            .collect();
        self.inodes.retain(|id, inode| inode.open > 0 || named.contains(id));
    }
}

/// The sequence numbers of the chosen changes, and of all earlier ones of the same files and names: no disk has a
/// change without those.
pub(super) fn with_dependencies(
    pending: &[Pending<NameChange>],
    mut chosen: impl FnMut(&Pending<NameChange>) -> bool,
) -> BTreeSet<u64> {
    let mut inodes = BTreeSet::new();
    let mut paths = BTreeSet::new();
    let mut places = BTreeSet::new();
    for pending in pending.iter().rev() {
        let change = &pending.change;
        let needed = inodes.contains(&change.inode) || change.paths().any(|path| paths.contains(path));
        if chosen(pending) || needed {
            inodes.insert(change.inode);
            paths.extend(change.paths());
            places.insert(pending.at);
        }
    }
    places
}

/// The folder of a path; empty for the root.
pub(super) fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}
