//! `cargo xtask servers`: runs a command with real servers, for checks that are not written in Rust.

mod control;

use std::ffi::OsString;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, io, path, thread};

use anyhow::{Context, Result, ensure};
use control::Servers;
use harness::{Builder, Process};

use crate::shell::target;

/// The name of the servers that the command line asks for.
const NAME: &str = "node";

/// Arguments of `cargo xtask servers`.
#[derive(clap::Args)]
#[command(after_help = "\
The command gets these environment variables:
  TEST_SERVER_URL      the URL of the first server
  TEST_SERVER_URLS     the URLs of all servers, separated by spaces
  TEST_SERVER_CONTROL  a socket for creating, killing and restarting servers (ci/harness/client.mjs)

The binary is $HOLDFAST, or else target/debug/holdfast. All servers are killed when the command exits.")]
pub struct Arguments {
    /// Start a single node (1), a cluster of node1, node2 and so on (2 or more), or nothing (0).
    #[arg(long, value_name = "N", default_value_t = 1)]
    nodes: usize,
    /// Make the last N of these nodes edge nodes.
    #[arg(long, value_name = "N", default_value_t = 0)]
    edges: usize,
    /// A setting of every node, in TOML: 'http.max_body = "1MiB"'. May be repeated.
    #[arg(long = "set", value_name = "SETTING", value_parser = setting)]
    settings: Vec<String>,
    /// Give each node a second listener, so that the first one rejects cluster operations.
    #[arg(long)]
    second_listener: bool,
    /// Let each node choose its number of worker threads, as in production. By default it has four.
    #[arg(long)]
    default_workers: bool,
    /// Start another implementation of the protocol with this shell command, which must listen on $PORT.
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["nodes", "edges", "settings", "second_listener"])]
    other: Option<String>,
    /// Keep configuration files, logs and data in DIR/servers, which is emptied first. The default is a temporary directory.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// At the end, send SIGTERM to each server, and kill it only after this time.
    #[arg(long, value_name = "SECONDS")]
    grace_period: Option<u64>,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

fn setting(text: &str) -> Result<String, toml::de::Error> {
    text.parse::<toml::Table>().map(|_| text.to_owned())
}

/// Starts the servers, runs the command, and kills the servers.
///
/// # Errors
/// If a server does not start, or the command fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    ensure!(
        arguments.edges == 0 || arguments.edges < arguments.nodes,
        "--edges must be less than --nodes, which includes them"
    );
    // The socket is always here, because the length of its path is limited.
    let temporary = tempfile::tempdir()?;
    let directory = path::absolute(arguments.keep.as_deref().unwrap_or(temporary.path()))?.join("servers");
    match fs::remove_dir_all(&directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => fs::create_dir_all(&directory)?,
    }
    let servers = Arc::new(Servers::new(builder(arguments, directory)));
    let urls = start(&servers, arguments)?;

    let socket = temporary.path().join("control");
    let listener = UnixListener::bind(&socket)?;
    let controlled = Arc::clone(&servers);
    thread::spawn(move || controlled.serve(&listener));

    let program = &arguments.command[0];
    let mut command = Command::new(program);
    command.args(&arguments.command[1..]);
    command.env("TEST_SERVER_URL", urls.first().map_or("", String::as_str));
    command.env("TEST_SERVER_URLS", urls.join(" "));
    command.env("TEST_SERVER_CONTROL", socket);
    let status = Process::spawn(&mut command).map(|mut process| process.wait());
    servers.kill_all();
    let status = status.with_context(|| format!("cannot run {}", program.display()))?;
    ensure!(status.success(), "{} failed ({status})", program.display());
    Ok(())
}

fn builder(arguments: &Arguments, directory: PathBuf) -> Builder {
    let program = env::var_os("HOLDFAST").map_or_else(|| target().join("debug/holdfast"), PathBuf::from);
    let mut builder = Builder::new(program, directory);
    if let Some(seconds) = arguments.grace_period {
        builder = builder.grace_period(Duration::from_secs(seconds));
    }
    if arguments.default_workers {
        builder = builder.env_remove(harness::WORKERS_VARIABLE);
    }
    // The caller's environment must not configure the servers.
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"HOLDFAST") {
            builder = builder.env_remove(name);
        }
    }
    let settings = arguments.settings.iter();
    settings.fold(builder, |builder, setting| builder.settings(setting))
}

/// Starts the servers of the command line, and returns their URLs.
fn start(servers: &Servers, arguments: &Arguments) -> Result<Vec<String>> {
    let mut nodes = servers.configure(NAME, arguments.nodes);
    if let Some(command) = &arguments.other {
        let server = &mut nodes[0];
        let (_, port) = server.authority.rsplit_once(':').expect("an address has a port");
        let port = port.to_owned();
        server.program = "sh".into();
        server.arguments = vec!["-c".into(), format!("exec {command}").into()];
        server.start_with(|command| command.env("PORT", port))?;
        server.wait_for_listener()?;
    } else {
        for node in nodes.iter_mut().filter(|_| arguments.second_listener) {
            let [second] = harness::ports::free_authorities();
            node.settings.set("server.second_listen", second);
        }
        for node in nodes.iter_mut().rev().take(arguments.edges) {
            node.settings.set("server.role", "edge");
        }
        harness::start_all(&mut nodes)?;
    }
    let urls = nodes.iter().map(harness::Server::url).collect();
    servers.register(nodes)?;
    Ok(urls)
}
