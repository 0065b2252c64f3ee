//! Ports for servers that restart at the same address.
//!
//! While a server is down, nothing else may take its port. These ports are outside of the range that the kernel assigns, and a file lock
//! reserves each one against other tests until this process exits.

use std::fs::{self, File};
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};
use std::{env, process};

use rustix::process::{Resource, getrlimit, setrlimit};

/// Linux assigns ports from 32768 on, macOS from 49152 on.
const FIRST: u32 = 10_000;
const COUNT: u32 = 22_000;

/// The distance between the first ports that concurrent processes try.
const STRIDE: u32 = 110;

/// The lock files of this process.
static RESERVED: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves loopback addresses, as `127.0.0.1:PORT`.
#[must_use]
pub fn free_authorities<const N: usize>() -> [String; N] {
    [(); N].map(|()| format!("127.0.0.1:{}", free_port()))
}

/// Reserves a port.
///
/// # Panics
/// If all ports are in use, or the temporary directory is not writable.
#[must_use]
pub fn free_port() -> u16 {
    let locks = env::temp_dir().join(format!("holdfast-ports-{}", rustix::process::getuid().as_raw()));
    fs::create_dir_all(&locks).expect("the temporary directory is writable");
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    if reserved.is_empty() {
        raise_open_file_limit();
    }
    let start = process::id() * STRIDE % COUNT;
    for offset in (0..COUNT).skip(reserved.len()) {
        let port = u16::try_from(FIRST + (start + offset) % COUNT).expect("the range has only valid ports");
        let lock = File::create(locks.join(port.to_string())).expect("the temporary directory is writable");
        if lock.try_lock().is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            reserved.push(lock);
            return port;
        }
    }
    panic!("all {COUNT} ports from {FIRST} on are in use");
}

/// Each reserved port holds a file open, and the default limit on macOS is 256.
fn raise_open_file_limit() {
    /// `OPEN_MAX` of macOS, which may reject more.
    const WANTED: u64 = 10_240;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < WANTED) {
        limit.current = Some(limit.maximum.map_or(WANTED, |maximum| maximum.min(WANTED)));
        setrlimit(Resource::Nofile, limit).expect("the soft limit can be raised up to the hard limit");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unbound_port_is_not_returned_twice() {
        let ports: std::collections::BTreeSet<u16> = (0..20).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 20);
    }
}
