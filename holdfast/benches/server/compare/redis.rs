//! Redis Streams: the server's configuration, and a minimal RESP2 client.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;

use harness::{Builder, Server};

use super::wire::{CRLF, Wire};

/// Entries per `XRANGE`.
const COUNT: &[u8] = b"1000";

const CONSUMER_GROUP: &[u8] = b"pool";

/// Starts a server that syncs every append before it acknowledges it.
pub(super) fn start(program: OsString, directory: &Path) -> Server {
    let mut server = Builder::new(program, directory).node("redis");
    std::fs::create_dir(server.data_dir()).expect("a data directory");
    let (host, port) = server.authority.split_once(':').expect("HOST:PORT");
    let options = [
        ["--bind", host],
        ["--port", port],
        ["--appendonly", "yes"],
        ["--appendfsync", "always"],
        // Snapshots and rewrites would copy data that only grows, in child processes whose CPU time is not measured.
        ["--save", ""],
        ["--auto-aof-rewrite-percentage", "0"],
    ];
    server.arguments = options.as_flattened().iter().map(OsString::from).collect();
    server.arguments.extend(["--dir".into(), server.data_dir().into()]);
    server.start().unwrap();
    server.wait_for_log("Ready to accept connections").unwrap();
    server
}

/// Checks that the append-only file is synced, and has at least so many bytes.
pub(super) async fn verify(server: &Server, bytes: u64) {
    let mut client = Client::connect(&server.authority).await;
    client.send(&[b"CONFIG", b"GET", b"appendfsync"]).await;
    assert_eq!(client.length('*').await, 2, "a name and a value");
    client.bulk().await;
    assert_eq!(client.bulk().await, b"always", "appendfsync");
    client.send(&[b"INFO", b"persistence"]).await;
    let info = String::from_utf8_lossy(client.bulk().await);
    let size = info.lines().find_map(|line| line.strip_prefix("aof_current_size:"));
    let size: Option<u64> = size.and_then(|size| size.parse().ok());
    assert!(size >= Some(bytes), "append-only file below {bytes} bytes: {info}");
}

/// A connection. An error reply panics.
pub(super) struct Client(Wire);

impl Client {
    pub(super) async fn connect(authority: &str) -> Self {
        Self(Wire::connect(authority).await)
    }

    pub(super) async fn append(&mut self, stream: &str, body: &[u8]) {
        self.send(&[b"XADD", stream.as_bytes(), b"*", b"d", body]).await;
        self.bulk().await;
    }

    /// Reads a whole stream, and returns the bytes of payload.
    pub(super) async fn read(&mut self, stream: &str) -> u64 {
        let (mut start, mut bytes) = (b"-".to_vec(), 0);
        loop {
            self.send(&[b"XRANGE", stream.as_bytes(), &start, b"+", b"COUNT", COUNT])
                .await;
            let entries = self.length('*').await;
            if entries == 0 {
                return bytes;
            }
            for _ in 0..entries {
                // An entry is `[id, [field, value]]`. The next range starts after the last id.
                self.length('*').await;
                start.clear();
                start.push(b'(');
                start.extend_from_slice(self.bulk().await);
                self.length('*').await;
                self.bulk().await;
                bytes += self.bulk().await.len() as u64;
            }
        }
    }

    pub(super) async fn create_group(&mut self, stream: &str) {
        self.send(&[
            b"XGROUP",
            b"CREATE",
            stream.as_bytes(),
            CONSUMER_GROUP,
            b"0",
            b"MKSTREAM",
        ])
        .await;
        assert_eq!(self.0.line().await, "+OK");
    }

    /// Takes the next entry of the consumer group, and acknowledges it.
    pub(super) async fn consume(&mut self, stream: &str, consumer: &str) {
        let stream = stream.as_bytes();
        let read: [&[u8]; 4] = [b"XREADGROUP", b"GROUP", CONSUMER_GROUP, consumer.as_bytes()];
        self.send(&[&read[..], &[b"COUNT", b"1", b"STREAMS", stream, b">"]].concat())
            .await;
        // The reply is `[[stream, [[id, [field, value]]]]]`.
        self.length('*').await;
        self.length('*').await;
        self.bulk().await;
        self.length('*').await;
        self.length('*').await;
        let id = self.bulk().await.to_vec();
        for _ in 0..self.length('*').await {
            self.bulk().await;
        }
        self.send(&[b"XACK", stream, CONSUMER_GROUP, &id]).await;
        assert_eq!(self.0.line().await, ":1");
    }

    async fn send(&mut self, arguments: &[&[u8]]) {
        let mut command = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            let _ = write!(command, "${}\r\n", argument.len());
            command.extend_from_slice(argument);
            command.extend_from_slice(CRLF);
        }
        self.0.send(&command).await;
    }

    /// The length of the next array (`*`) or bulk string (`$`).
    async fn length(&mut self, kind: char) -> usize {
        let line = self.0.line().await;
        let length = line.strip_prefix(kind).and_then(|length| length.parse().ok());
        length.unwrap_or_else(|| panic!("unexpected reply from Redis: {line}"))
    }

    async fn bulk(&mut self) -> &[u8] {
        let length = self.length('$').await;
        self.0.payload(length).await
    }
}
