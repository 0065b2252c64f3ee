//! Implementations on the files of this machine. Calls block the thread that polls them, so callers use a thread of their own.

mod cold;
mod disk;
mod folders;
mod read;

pub use self::{
    cold::LocalColdStore,
    disk::{LocalDisk, LocalDiskError},
    folders::{link_folder, move_folder},
};
