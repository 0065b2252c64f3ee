//! Unit tests of the RocksDB backend as a test target of their own, so that the gate can select them without those of other libraries.
#![expect(dead_code, unreachable_pub, reason = "only what the tests call is used")]
#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_imports, reason = "only tests for Linux use the exports of `salvage`")
)]

#[path = "../src/lib.rs"]
mod index;
