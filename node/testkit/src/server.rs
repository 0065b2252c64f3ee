//! The node under test, with an HTTP client and raw connections. A panic of any task fails the test.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{HeaderMap, Request, Response};
use http_body_util::Full;
use net::{
    rng::RngSource,
    rt::{self, TcpStream},
    serve::{Client, Pieces},
};
use net_testkit::TestClock;
use node::{Node, config::Config, server::Environment};
use storage::memory::{MemoryColdStore, MemoryDisk, MemoryIndex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::panics;

/// Longer than any request takes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Server {
    pub node: Node,
    client: Client,
}

/// Runs a test against a node on its own.
pub fn with_server<T>(test: impl AsyncFnOnce(&Server) -> T) -> T {
    with_config(|_| {}, test)
}

/// Runs a test against a node with another configuration.
pub fn with_config<T>(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Server) -> T) -> T {
    with_environment(environment(), change, test)
}

/// The same in another environment.
pub fn with_environment<T>(
    environment: Environment,
    change: impl FnOnce(&mut Config),
    test: impl AsyncFnOnce(&Server) -> T,
) -> T {
    within(serve(environment, change, test))
}

/// Starts a node, runs a test against it, and stops it.
pub async fn serve<T>(
    environment: Environment,
    change: impl FnOnce(&mut Config),
    test: impl AsyncFnOnce(&Server) -> T,
) -> T {
    let mut config = single_node();
    change(&mut config);
    let server = Server::start(config, environment).await;
    let result = test(&server).await;
    server.node.shutdown(Duration::ZERO).await;
    result
}

/// Runs a test in virtual time, of which it may take a minute.
pub fn within<T>(test: impl Future<Output = T>) -> T {
    net_testkit::run(limited(Duration::from_secs(60), Box::pin(test)))
}

/// Boxed, so that this and the runtime are not compiled again for each test.
async fn limited<T>(limit: Duration, test: LocalBoxFuture<'_, T>) -> T {
    rt::timeout(limit, test).await.expect("the test finishes")
}

/// Runs a test that needs threads or the kernel's sockets on tokio. It must not depend on how long anything takes.
///
/// Fails if a task panics: tokio catches panics, and the client only sees a closed connection.
pub fn in_real_time<T>(test: impl Future<Output = T>) -> T {
    panics::watch();
    let result = rt::block_on(limited(Duration::from_secs(600), Box::pin(test))).expect("a runtime");
    if let Some(panic) = panics::find(|message| !message.contains(panics::ON_PURPOSE)) {
        panic!("a task of this test or a concurrent one panicked: {panic}");
    }
    result
}

/// The default configuration, on a free port.
pub fn single_node() -> Config {
    let mut config = Config::default();
    config.server.listen = "127.0.0.1:0".to_owned();
    config
}

pub fn environment() -> Environment {
    Environment {
        disk: Arc::new(MemoryDisk::default()),
        index: Arc::new(MemoryIndex::default()),
        cold: Some(Arc::new(MemoryColdStore::new())),
        clock: Arc::new(TestClock),
        rng: RngSource::from_seed(1),
        entropy: Arc::new(net::entropy::SystemEntropy),
        webhooks: Arc::new(node::webhook::LoopbackWebhooks),
        access: Arc::default(),
        encryption: None,
        traces: None,
    }
}

impl Server {
    pub async fn start(config: Config, environment: Environment) -> Self {
        Self::of(Node::start(config, environment).await.expect("the node starts"))
    }

    pub fn of(node: Node) -> Self {
        let client = Client::default();
        Self { node, client }
    }

    /// Calls `path` below `/v1/stream/`.
    pub async fn call(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
        self.call_at(method, &format!("/v1/stream/{path}"), headers, body).await
    }

    pub async fn call_at(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
        let uri = format!("http://{}{path}", self.node.address());
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request
            .body(Full::new(Bytes::copy_from_slice(body)))
            .expect("a request");
        self.send(request).await
    }

    pub async fn send(&self, request: Request<Full<Bytes>>) -> Response<Bytes> {
        self.client.call(request, REQUEST_TIMEOUT).await.expect("an answer")
    }

    /// Sends a GET of `path` below `/v1/stream/` and returns the response without waiting for its body.
    pub async fn open(&self, path: &str) -> Response<Pieces> {
        self.open_at(&format!("/v1/stream/{path}")).await
    }

    pub async fn open_at(&self, path: &str) -> Response<Pieces> {
        let uri = format!("http://{}{path}", self.node.address());
        let request = Request::get(uri).body(Full::default()).expect("a request");
        self.client.open(request, REQUEST_TIMEOUT).await.expect("an answer")
    }

    /// Creates a stream of text.
    pub async fn create(&self, path: &str) {
        assert_eq!(self.call("PUT", path, &TEXT, b"").await.status(), 201);
    }

    pub async fn append(&self, path: &str, body: &[u8]) -> Response<Bytes> {
        let answer = self.call("POST", path, &TEXT, body).await;
        assert_eq!(answer.status(), 204, "{:?}", answer.body());
        answer
    }

    /// Reads the whole stream.
    pub async fn read(&self, path: &str) -> Bytes {
        let answer = self.call("GET", path, &[], b"").await;
        assert_eq!(answer.status(), 200, "{:?}", answer.body());
        answer.into_body()
    }

    /// Reads what is left of a stream whose beginning is trimmed.
    pub async fn read_rest(&self, path: &str) -> Bytes {
        let head = self.call("HEAD", path, &[], b"").await;
        let earliest = header(head.headers(), "stream-earliest-offset");
        self.read(&format!("{path}?offset={earliest}")).await
    }

    /// The body of a GET of `path`, whatever its status.
    pub async fn text_at(&self, path: &str) -> String {
        String::from_utf8_lossy(self.call_at("GET", path, &[], b"").await.body()).into_owned()
    }

    /// The value of a sample in `/metrics`, by its name and labels.
    pub async fn metric(&self, sample: &str) -> u64 {
        let (metrics, prefix) = (self.text_at("/metrics").await, format!("{sample} "));
        let value = metrics
            .lines()
            .find_map(|line| line.strip_prefix(&prefix)?.parse().ok());
        value.unwrap_or_else(|| panic!("{sample} is not in:\n{metrics}"))
    }

    pub async fn connect(&self) -> TcpStream {
        TcpStream::connect(&self.node.address().to_string())
            .await
            .expect("a connection")
    }

    /// Opens a connection, and sends these bytes.
    pub async fn connect_and_send(&self, bytes: impl AsRef<[u8]>) -> TcpStream {
        let mut stream = self.connect().await;
        stream.write_all(bytes.as_ref()).await.expect("an open connection");
        stream
    }

    /// Sends bytes, and reads until the node closes the connection or is silent for `silence`.
    pub async fn raw(&self, bytes: &[u8], silence: Duration) -> String {
        let mut stream = self.connect().await;
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(bytes).await;
        read_until_silence(&mut stream, silence).await
    }
}

/// Reads until the peer closes the connection or is silent for `silence`.
pub async fn read_until_silence(stream: &mut TcpStream, silence: Duration) -> String {
    let mut received = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(Ok(count @ 1..)) = rt::timeout(silence, stream.read(&mut buffer)).await {
        received.extend_from_slice(&buffer[..count]);
    }
    String::from_utf8_lossy(&received).into_owned()
}

/// The JSON in a text, with [`positions`] for its offsets. `null` if there is none.
pub fn parsed(text: impl AsRef<[u8]>) -> serde_json::Value {
    serde_json::from_str(&positions(text)).unwrap_or_default()
}

pub const TEXT: [(&str, &str); 1] = [("content-type", "text/plain")];

/// The headers of an idempotent producer that writes text.
pub fn producer<'a>(id: &'a str, epoch: &'a str, seq: &'a str) -> [(&'a str, &'a str); 4] {
    [
        TEXT[0],
        ("producer-id", id),
        ("producer-epoch", epoch),
        ("producer-seq", seq),
    ]
}

/// The offset of a position, without a token.
pub fn offset(position: u64) -> String {
    format!("{position:020}")
}

/// The value of a header, or `""`. Of an offset it is the position: its token is checked here, and left out.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name).map_or("", |value| value.to_str().expect("readable"));
    if !name.to_ascii_lowercase().ends_with("-offset") || matches!(value, "" | "none") {
        return value;
    }
    let position = value.strip_suffix(&format!("~{}", header(headers, "stream-incarnation")));
    position.unwrap_or_else(|| panic!("{name} does not name its incarnation: {headers:?}"))
}

/// A text without the tokens of its offsets, which a test of something else cannot predict.
pub fn positions(text: impl AsRef<[u8]>) -> String {
    let text = String::from_utf8_lossy(text.as_ref());
    let mut parts = text.split('~');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
        match digits(part) == 16 && plain.ends_with(|last: char| last.is_ascii_digit()) {
            true => plain.push_str(&part[16..]),
            false => plain.extend(["~", part]),
        }
    }
    plain
}

/// The code of an error, whose body must be JSON with a message.
pub fn code(answer: &Response<Bytes>) -> String {
    assert_eq!(header(answer.headers(), "content-type"), "application/json");
    let body: serde_json::Value = serde_json::from_slice(answer.body()).expect("JSON");
    assert!(
        body["error"]["message"]
            .as_str()
            .is_some_and(|message| message.len() > 10),
        "{body}"
    );
    body["error"]["code"].as_str().expect("a code").to_owned()
}

/// Checks the status and the [`code`] of an error.
#[track_caller]
pub fn assert_error(answer: &Response<Bytes>, status: u16, expected_code: &str) {
    let found = (answer.status().as_u16(), code(answer));
    assert_eq!(found, (status, expected_code.to_owned()), "{answer:?}");
}
