//! What the tests of engines and networks share: two hosts, a server on the second, and its clients.

use std::io::{self, ErrorKind};
use std::time::Duration;

use net::rt::{self, Instant, TcpListener, TcpStream};
use sim::engine::HostId;
use sim::net::Net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The first two hosts of a simulation.
pub(crate) const CLIENT: HostId = HostId(1);
pub(crate) const SERVER: HostId = HostId(2);

pub(crate) fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// The output of a future, and how long it took by the clock of its host.
pub(crate) async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let began = Instant::now();
    (future.await, began.elapsed())
}

pub(crate) fn error_kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

pub(crate) fn address() -> String {
    Net::addr(SERVER, 4437).to_string()
}

pub(crate) async fn listen() -> TcpListener {
    TcpListener::bind(&address()).await.expect("a free port")
}

/// Handles each connection in a task of its own.
pub(crate) async fn serve<F: Future<Output = ()> + Send + 'static>(handle: impl Fn(TcpStream) -> F) {
    let listener = listen().await;
    loop {
        let (stream, _) = listener.accept().await.expect("a listener");
        drop(rt::spawn("connection", handle(stream)));
    }
}

/// Sends back what it gets, until the other side shuts down.
pub(crate) async fn echo(mut stream: TcpStream) {
    let mut buf = vec![0; 4 * 1024];
    while let Ok(read @ 1..) = stream.read(&mut buf).await
        && stream.write_all(&buf[..read]).await.is_ok()
    {}
    let _ = stream.shutdown().await;
}

pub(crate) async fn try_connect() -> io::Result<TcpStream> {
    TcpStream::connect(&address()).await
}

pub(crate) async fn connect() -> TcpStream {
    try_connect().await.expect("a connection")
}

/// Waits for bytes, which must be these.
pub(crate) async fn receive(stream: &mut TcpStream, expected: &[u8]) -> io::Result<()> {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).await?;
    assert_eq!(received, expected);
    Ok(())
}

/// Sends bytes, and waits for them to come back.
pub(crate) async fn round_trip(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    receive(stream, bytes).await
}
