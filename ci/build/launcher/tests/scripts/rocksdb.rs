//! `ci/rocksdb` without `flock`, `nproc` and `split`. `ci/cross/run` passes its flags to a real compiler.

use crate::machine::{Machine, SOURCES, repository, stdout};

/// The contents of the library, if the script prints a directory.
fn build(machine: &Machine, level: &str) -> Option<String> {
    let output = stdout(machine.command(repository("ci/rocksdb")).env("OPT", level));
    Some(machine.read(&format!("{}/librocksdb.a", output.lines().next()?)))
}

#[test]
fn each_platform_gets_its_flags_and_files() {
    for (triple, present, absent, files) in [
        ("x86_64-unknown-linux-gnu", "-msse2", "-DOS_MACOSX", &SOURCES[..3]),
        ("aarch64-unknown-linux-gnu", "-DOS_LINUX", "-msse2", &SOURCES),
        ("aarch64-apple-darwin", "-DHAVE_FULLFSYNC", "-msse2", &SOURCES),
        ("x86_64-apple-darwin", "-DOS_MACOSX", "-DOS_LINUX", &SOURCES),
    ] {
        let machine = Machine::new(triple);
        let library = build(&machine, "hot").unwrap();
        for file in SOURCES {
            assert_eq!(
                library.matches(file).count(),
                usize::from(files.contains(&file)),
                "{triple}: {file}"
            );
        }
        let calls = machine.read("calls");
        assert!(
            [present, " -O0 ", " -O1 "].iter().all(|flag| calls.contains(flag)),
            "{calls}"
        );
        assert!(!calls.contains(absent), "{calls}");
    }
}

#[test]
fn each_file_is_compiled_once_and_the_library_is_reused() {
    let machine = Machine::new("aarch64-apple-darwin");
    let files = Vec::from_iter((0..100).map(|number| format!("db/{number}.cc")));
    machine.write("librocksdb-sys-1/rocksdb_lib_sources.txt", &files.join("\n"));
    for _ in 0..2 {
        let library = build(&machine, "2").unwrap();
        assert!(files.iter().all(|file| library.matches(file).count() == 1), "{library}");
        assert_eq!(machine.read("calls").matches("c++ -std").count(), 8);
    }
}

#[test]
fn the_crate_takes_over_on_other_platforms_and_after_an_error() {
    for triple in ["x86_64-unknown-freebsd", "riscv64gc-unknown-linux-gnu"] {
        assert_eq!(build(&Machine::new(triple), "0"), None);
    }
    let machine = Machine::new("aarch64-apple-darwin");
    machine.stand_in("bin/c++", "exit 1");
    assert_eq!(build(&machine, "0"), None);
    assert!(machine.calls("ar").is_empty());
}
