//! The control socket, through which a command creates, kills and restarts servers.
//!
//! A client sends one [`Request`] as JSON, and closes its side of the connection. The response is `{"ok": RESULT}` or `{"error": MESSAGE}`.

use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::{Context, Result, ensure};
use harness::{Builder, Server};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    /// Configures a single node or a cluster, without starting it. Returns the name, address, URL and data directory of each node.
    Create {
        name: String,
        nodes: usize,
        settings: toml::Table,
    },
    /// Acts on one server.
    Server { name: String, action: Action },
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Action {
    /// Starts the process. Settings whose keys begin with `without` are omitted for this run.
    Start { without: Option<String> },
    /// Waits until this path returns 200.
    Ready(String),
    /// Sends `SIGKILL`, and waits for the exit.
    Kill,
    /// Sends `SIGTERM`, and waits for the exit.
    Stop,
    /// Waits for the exit.
    Wait,
}

/// The servers of one command. Each has its own lock, so that a wait for one does not delay requests for others.
pub(super) struct Servers {
    builder: Builder,
    by_name: Mutex<BTreeMap<String, Arc<Mutex<Server>>>>,
}

impl Servers {
    pub(super) fn new(builder: Builder) -> Self {
        let by_name = Mutex::default();
        Self { builder, by_name }
    }

    /// A single node, or the nodes of a cluster.
    pub(super) fn configure(&self, name: &str, nodes: usize) -> Vec<Server> {
        match nodes {
            1 => vec![self.builder.node(name)],
            _ => self.builder.cluster(name, nodes),
        }
    }

    /// Makes servers available to requests.
    pub(super) fn register(&self, servers: Vec<Server>) -> Result<()> {
        let mut by_name = lock(&self.by_name);
        for server in servers {
            ensure!(!by_name.contains_key(&server.name), "{} already exists", server.name);
            by_name.insert(server.name.clone(), Arc::new(Mutex::new(server)));
        }
        Ok(())
    }

    /// A server that a request is still waiting for is killed when this process exits.
    pub(super) fn kill_all(&self) {
        lock(&self.by_name).clear();
    }

    /// Handles requests concurrently, until the process exits.
    pub(super) fn serve(&self, listener: &UnixListener) {
        thread::scope(|scope| {
            for mut connection in listener.incoming().flatten() {
                scope.spawn(move || {
                    let response = match self.handle(&connection) {
                        Ok(result) => json!({ "ok": result }),
                        Err(error) => json!({ "error": error.to_string() }),
                    };
                    // The client may have exited.
                    let _ = connection.write_all(response.to_string().as_bytes());
                });
            }
        });
    }

    fn handle(&self, connection: &UnixStream) -> Result<Value> {
        match serde_json::from_reader(BufReader::new(connection))? {
            Request::Create { name, nodes, settings } => self.create(&name, nodes, &settings),
            Request::Server { name, action } => {
                let server = lock(&self.by_name).get(&name).cloned();
                let server = server.with_context(|| format!("unknown server {name}"))?;
                action.apply(&mut lock(&server))?;
                Ok(Value::Null)
            }
        }
    }

    fn create(&self, name: &str, nodes: usize, settings: &toml::Table) -> Result<Value> {
        let mut servers = self.configure(name, nodes);
        let mut created = Vec::new();
        for server in &mut servers {
            for (key, value) in settings {
                server.settings.set(key, value);
            }
            created.push(json!({
                "name": server.name, "address": server.authority, "url": server.url(), "data": server.data_dir(),
            }));
        }
        self.register(servers)?;
        Ok(created.into())
    }
}

impl Action {
    fn apply(self, server: &mut Server) -> Result<(), harness::Error> {
        match self {
            Self::Start { without } => {
                let settings = server.settings.clone();
                if let Some(prefix) = without {
                    server.settings.unset(&prefix);
                }
                let started = server.start();
                server.settings = settings;
                started
            }
            Self::Ready(path) => server.wait_for_path(&path),
            Self::Kill => {
                server.kill();
                Ok(())
            }
            Self::Stop => server.stop().map(drop),
            Self::Wait => server.wait_exit().map(drop),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
