//! Does nothing, but Cargo builds the crate `compilers` only for a build script.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
