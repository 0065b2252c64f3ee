//! Checks what RocksDB needs to compile. Its own build would name one missing thing at a time, and not how to get it.

#![expect(clippy::disallowed_methods, reason = "a build script belongs to no node")]

use std::{env, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=CXX");
    let compiler = env::var("CXX").unwrap_or_else(|_| "c++".to_owned());
    let is_built = env::var_os("ROCKSDB_LIB_DIR").is_some();
    if !is_built && Command::new(&compiler).arg("--version").output().is_err() {
        println!(
            "cargo::error=RocksDB needs a C++ compiler, and `{compiler}` is not there: install g++ or clang++, or set CXX"
        );
    }
    if let Err(reason) = clang_sys::load() {
        println!(
            "cargo::error=RocksDB needs libclang to compile: install libclang-dev (Debian), clang-devel (Fedora) or llvm (Homebrew). {reason}"
        );
    }
}
