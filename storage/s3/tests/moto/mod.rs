//! moto server that all running tests share, or another store that the environment names.

use std::{
    env,
    fs::File,
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddrV4, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, Weak},
    thread,
    time::Duration,
};

use storage_s3::S3Options;

use crate::ports::free_port;

static RUNNING: Mutex<Weak<Moto>> = Mutex::new(Weak::new());

/// The endpoint of another store, with the bucket `bucket`, the key `key` and the secret `secret-key`: see
/// `ci/suites/ceph/run`.
const ENDPOINT: &str = "TEST_S3_ENDPOINT";

/// The prefix there, so that runs don't interfere.
const PREFIX: &str = "TEST_S3_PREFIX";

/// The server. If a test has started it, it ends when the last test drops it.
pub(crate) struct Moto {
    server: Option<Child>,
    port: u16,
    endpoint: String,
    prefix: String,
}

impl Moto {
    /// The running server, or a new one, with the bucket `bucket`.
    pub(crate) fn shared() -> Arc<Moto> {
        let mut running = RUNNING.lock().unwrap();
        if let Some(moto) = running.upgrade() {
            return moto;
        }
        let moto = Arc::new(Moto::separate());
        *running = Arc::downgrade(&moto);
        moto
    }

    /// A new server, for a test whose load would make the requests of other tests wait.
    pub(crate) fn separate() -> Moto {
        let Ok(endpoint) = env::var(ENDPOINT) else {
            return Moto::start(None);
        };
        Moto {
            server: None,
            port: 0,
            endpoint,
            prefix: env::var(PREFIX).unwrap_or_default(),
        }
    }

    /// A separate server with TLS, which writes its certificates to `folder` (see `ci/harness/s3/moto`).
    pub(crate) fn by_tls(folder: &Path) -> Moto {
        Moto::start(Some(folder))
    }

    /// Whether the server is moto, and not another store that the environment names.
    pub(crate) fn is_moto(&self) -> bool {
        self.server.is_some()
    }

    fn start(tls: Option<&Path>) -> Moto {
        let port = free_port();
        // Several packages include this file.
        let above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
        let script = above
            .map(|folder| folder.join("ci/harness/s3/moto"))
            .find(|script| script.exists());
        let script = script.expect("the workspace has this script");
        let log = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("moto-{port}.log"));
        let server = Command::new(&script)
            .args([&port.to_string(), "tied"])
            .args(tls)
            // The server ends when this pipe closes, so also when the test is killed.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", script.display()));
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut moto = Moto {
            server: Some(server),
            port,
            endpoint: format!("{scheme}://127.0.0.1:{port}"),
            prefix: String::new(),
        };
        // The first start installs moto, which takes long.
        for _ in 0..6000 {
            if tls.is_some() {
                if TcpStream::connect(moto.address()).is_ok() {
                    return moto;
                }
            } else if moto.ask("GET / HTTP/1.1").is_some() {
                let made = moto.ask("PUT /bucket HTTP/1.1").unwrap();
                assert!(made.contains("200"), "making a bucket: {made}");
                return moto;
            }
            if let Some(ended) = moto.server.as_mut().and_then(|server| server.try_wait().unwrap()) {
                panic!("moto ended ({ended}): {}", std::fs::read_to_string(&log).unwrap());
            }
            thread::sleep(Duration::from_millis(100));
        }
        panic!("moto does not answer: {}", std::fs::read_to_string(&log).unwrap());
    }

    fn address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, self.port)
    }

    fn ask(&self, what: &str) -> Option<String> {
        let mut server = TcpStream::connect(self.address()).ok()?;
        write!(
            server,
            "{what}\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        )
        .ok()?;
        let mut answer = String::new();
        server.read_to_string(&mut answer).ok()?;
        (!answer.is_empty()).then_some(answer)
    }

    /// The options of a client for this prefix of the bucket.
    pub(crate) fn options(&self, prefix: &str) -> S3Options {
        let prefix = match &self.prefix {
            all if all.is_empty() => prefix.to_owned(),
            all => format!("{all}/{}", prefix.trim_matches('/')),
        };
        S3Options {
            prefix,
            endpoint: Some(self.endpoint.clone()),
            path_style: true,
            access_key_id: Some("key".to_owned()),
            secret_access_key: Some("secret-key".to_owned().into()),
            ..S3Options::new("bucket")
        }
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
