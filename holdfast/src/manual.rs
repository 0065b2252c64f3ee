//! Man pages and shell completions, made from the definition of the command line.

use std::{io, path::Path};

use clap_complete::Shell;

use crate::{Failure, help};

/// The completions for a shell.
pub(crate) fn completions(shell: Shell) -> String {
    // The copy borrows its names, which clap requires to be static.
    let mut command = help::visible(Box::leak(Box::new(help::command())), &[]);
    let mut completions = Vec::new();
    clap_complete::generate(shell, &mut command, "holdfast", &mut completions);
    String::from_utf8_lossy(&completions).trim_end().to_owned()
}

/// Writes a man page for each command into a folder.
pub(crate) fn write_man_pages(folder: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::failed(format!("cannot write man pages to {}: {error}", folder.display()));
    clap_mangen::generate_to(help::command(), folder).map_err(failed)
}
