//! Isolation of a run: it takes place in a child process of this program, and nothing of it is left when that ends, for whatever reason.
//!
//! The child has network, mounts and processes in namespaces of its own, which the kernel removes with it. Without root these belong to a
//! user namespace. Where namespaces are refused, the nodes are plain processes, and only their process group is killed.

use std::io::{self, Read};
use std::path::Path;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};

use futures_util::future::{Either, select};
use rustix::process::{Pid, Signal, kill_current_process_group, kill_process_group};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use super::command::run;

/// Without `--kill-child`, the child would outlive `unshare`.
const NAMESPACES: [&str; 6] = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// The command that runs another in new namespaces, or why there is none.
async fn namespaces() -> io::Result<Vec<&'static str>> {
    let mut unshare = vec!["unshare"];
    unshare.extend(NAMESPACES);
    if !rustix::process::geteuid().is_root() {
        unshare.push("--map-root-user");
    }
    let trial = ["ip", "link", "set", "lo", "up"];
    run(Command::new(unshare[0]).args(&unshare[1..]).args(trial)).await?;
    Ok(unshare)
}

/// Runs this program again with the same arguments and this folder, and waits for its end. `None`: the user interrupted it.
///
/// # Errors
/// If it can't be started.
pub(super) async fn run_again(folder: &Path, loopback: bool) -> io::Result<Option<ExitStatus>> {
    let wrapper = if loopback { Ok(Vec::new()) } else { namespaces().await };
    let mut command = vec![];
    let mut is_plain = loopback;
    match wrapper {
        Ok(wrapper) => command.extend(wrapper.into_iter().map(Into::into)),
        Err(why) => {
            println!("cannot create namespaces ({why}); running the nodes on the loopback interface");
            is_plain = true;
        }
    }
    command.push(std::env::current_exe()?.into_os_string());
    command.extend(std::env::args_os().skip(1));
    command.extend(["--folder".into(), folder.into()]);
    if is_plain && !loopback {
        command.push("--loopback".into());
    }

    let mut interrupts = Vec::new();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        interrupts.push(signal(kind)?);
    }
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .process_group(0)
        .stdin(Stdio::piped())
        .spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    // The child ends when this closes: so it also ends if this process is killed.
    let open = child.stdin.take();
    let interrupted = pin!(futures_util::future::select_all(
        interrupts.iter_mut().map(|signal| Box::pin(signal.recv()))
    ));
    let ended = match select(pin!(child.wait()), interrupted).await {
        Either::Left((status, _)) => Some(status?),
        Either::Right(_) => None,
    };
    if let Some(group) = group {
        // An error means that none is left.
        let _ = kill_process_group(group, Signal::KILL);
    }
    child.wait().await?;
    drop(open);
    Ok(ended)
}

/// In the child: ends it and all of its processes when its parent is gone.
pub(super) fn end_with_parent() {
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        let _ = kill_current_process_group(Signal::KILL);
        // The first process of a namespace can't kill itself, but its end kills the others.
        std::process::exit(2);
    });
}
