//! A temporary directory, and a `PATH` with only stand-ins and tools that macOS has too.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use tempfile::TempDir;

const TOOLS: &str = "awk basename bash cat cksum cut dirname env getconf grep head mkdir mktemp mv rm sed sh tr xargs";

pub(crate) const SOURCES: [&str; 4] = ["db/c.cc", "util/crc32c.cc", "env/io_posix.cc", "tools/ldb_cmd.cc"];

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(path)
}

/// The standard output of a command, which must succeed.
pub(crate) fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) struct Machine(TempDir);

impl Machine {
    /// Its compiler and archiver concatenate their inputs, so a library lists its source files.
    pub(crate) fn new(triple: &str) -> Self {
        let machine = Self(TempDir::with_prefix("user's machine ").unwrap());
        machine.stand_in("bin/rustc", &format!("echo {triple}"));
        let metadata = r#"printf '{"manifest_path":"%s/librocksdb-sys-1/Cargo.toml"}\n' "$MACHINE""#;
        let cargo = format!(r#"if [ "$1" = metadata ]; then {metadata}; else env >"$MACHINE/variables"; fi"#);
        machine.stand_in("bin/cargo", &cargo);
        let compiler = r#"for output; do :; done
            for input; do case "$input" in "$output") ;; *.cc | *.o) cat "$input" ;; esac; done >"$output""#;
        machine.stand_in("bin/c++", compiler);
        machine.stand_in("bin/ar", r#"library=$2; shift 2; cat "$@" >"$library""#);
        machine.write("librocksdb-sys-1/rocksdb_lib_sources.txt", &SOURCES.join("\n"));
        machine.write("librocksdb-sys-1/build_version.cc", "");
        machine.write("calls", "");
        let path = env::var_os("PATH").unwrap();
        for tool in TOOLS.split(' ') {
            let mut candidates = env::split_paths(&path).map(|directory| directory.join(tool));
            let found = candidates.find(|path| path.is_file()).expect(tool);
            symlink(found, machine.path("bin").join(tool)).unwrap();
        }
        machine
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.0.path().canonicalize().unwrap()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn stand_in(&self, name: &str, script: &str) {
        self.write(&format!("{name}.sh"), script);
        if !self.path(name).exists() {
            symlink(repository("ci/build/launcher/tests/scripts/stand-in"), self.path(name)).unwrap();
        }
    }

    /// The recorded command lines with this prefix.
    pub(crate) fn calls(&self, prefix: &str) -> Vec<String> {
        let calls = self.read("calls");
        calls
            .lines()
            .filter(|call| call.starts_with(prefix))
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.env_clear().current_dir(self.root()).stdin(Stdio::null());
        command.env("MACHINE", self.root()).env("PATH", self.path("bin"));
        command
            .env("CARGO_TARGET_DIR", self.path("target"))
            .env("LIBCLANG_PATH", self.root());
        command
    }
}
