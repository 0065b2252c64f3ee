//! A child process that cannot outlive its owner.

use std::io;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A child process. It is killed when this value is dropped, and when the parent exits for any reason, including `SIGKILL`.
pub struct Process {
    child: Child,
    /// A shell that kills the child when its standard input, a pipe from the parent, is closed. `None` after the child's exit.
    watchdog: Option<Child>,
}

impl Process {
    /// Starts a command.
    ///
    /// # Errors
    /// If the command or `sh` cannot be run.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.spawn()?;
        let mut process = Self { child, watchdog: None };
        let mut watchdog = Command::new("sh");
        // A signal to the process group must not stop the watchdog before the parent.
        watchdog.args(["-c", "trap '' HUP INT TERM; read -r line; kill -KILL \"$0\""]);
        watchdog.arg(process.id().to_string());
        watchdog
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        process.watchdog = Some(watchdog.spawn()?);
        Ok(process)
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, unless the process is known to have exited.
    pub fn signal(&self, signal: Signal) {
        // After the exit, the id may belong to another process.
        if self.watchdog.is_some() {
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }

    /// The exit status, if the process has exited.
    pub fn try_wait(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("a child can be awaited")?;
        self.stop_watchdog();
        Some(status)
    }

    /// Waits for the exit, without a time limit.
    pub fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().expect("a child can be awaited");
        self.stop_watchdog();
        status
    }

    fn stop_watchdog(&mut self) {
        if let Some(mut watchdog) = self.watchdog.take() {
            let _ = watchdog.kill();
            let _ = watchdog.wait();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        self.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn the_child_is_killed_when_the_pipe_from_its_parent_closes() {
        let mut process = Process::spawn(Command::new("sleep").arg("600")).unwrap();
        drop(process.watchdog.as_mut().unwrap().stdin.take());
        assert_eq!(process.wait().signal(), Some(Signal::KILL.as_raw()));
    }
}
