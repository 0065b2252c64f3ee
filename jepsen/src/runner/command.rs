//! External programs, and errors that name them.

use std::io;
use std::path::Path;
use std::process::Output;

use tokio::process::Command;

/// Runs a program to its end.
///
/// # Errors
/// If it can't be started or fails, with what it said.
pub(super) async fn run(command: &mut Command) -> io::Result<()> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    succeeded(&name, &command.output().await.map_err(|error| named(&name, &error))?)
}

/// The error of a command that failed, with what it said.
pub(super) fn succeeded(name: &str, output: &Output) -> io::Result<()> {
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    // Many programs begin with their name themselves.
    let said = said.trim().trim_start_matches(name).trim_start_matches(": ");
    Err(io::Error::other(format!("{name}: {said}")))
}

/// An error with the name of the program that it concerns.
pub(super) fn named(name: impl AsRef<Path>, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", name.as_ref().display()))
}
