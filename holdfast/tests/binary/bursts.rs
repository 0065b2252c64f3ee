//! Reconnect bursts: more clients than a listener has slots for pending connections, all in the backlog of a stopped node.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    sync::Arc,
};

use harness::{Builder, Server, Signal, TIMEOUT};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use super::BINARY;

/// Within Linux's default backlog of 4,096.
const CLIENTS: usize = 3000;

const REQUEST: &[u8] = b"GET /v1/stream/missing HTTP/1.1\r\nHost: localhost\r\n\r\n";

fn start(directory: &TempDir, settings: &str) -> Server {
    let files = getrlimit(Resource::Nofile);
    let current = files.maximum;
    setrlimit(Resource::Nofile, Rlimit { current, ..files }).unwrap();
    // One worker cannot read while it accepts, and a busy machine must not exceed the handshake timeout.
    let builder = Builder::new(BINARY, directory.path()).env(harness::WORKERS_VARIABLE, "1");
    let builder = builder.settings("http.header_timeout = '5m'").settings(settings);
    let mut server = builder.node("node");
    server.start().unwrap();
    server.wait_for_log("listening on").unwrap();
    server
}

/// Opens connections while the node is stopped, and calls `open` for each.
fn burst<T>(server: &Server, open: impl Fn(TcpStream) -> T) -> Vec<T> {
    server.signal(Signal::STOP);
    let connect = |_| {
        let stream = TcpStream::connect(&server.authority).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        open(stream)
    };
    let clients = (0..CLIENTS).map(connect).collect();
    server.signal(Signal::CONT);
    clients
}

fn send(mut stream: TcpStream) -> TcpStream {
    stream.write_all(REQUEST).unwrap();
    stream
}

fn has_response(client: &mut impl Read) -> bool {
    let mut start = [0; 8];
    client.read_exact(&mut start).is_ok() && start == *b"HTTP/1.1"
}

#[test]
fn every_request_of_a_burst_gets_a_response_also_at_the_connection_limit() {
    for settings in ["", "http.max_connections = 100"] {
        let directory = TempDir::new().unwrap();
        let server = start(&directory, settings);
        let mut clients = burst(&server, send);
        let served = clients.iter_mut().map(has_response).filter(|served| *served).count();
        assert_eq!(served, CLIENTS, "{settings}");
    }
}

#[test]
fn every_tls_handshake_of_a_burst_completes() {
    let directory = TempDir::new().unwrap();
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| directory.path().join(name));
    fs::write(&certificate, issued.cert.pem()).unwrap();
    fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    let (certificate, key) = (certificate.display(), key.display());
    let settings = format!("tls.certificate = '{certificate}'\ntls.key = '{key}'");
    let server = start(&directory, &settings);

    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    #[expect(deprecated, reason = "the server uses ring, too")]
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    let mut clients = burst(&server, |mut stream| {
        let mut tls = ClientConnection::new(config.clone(), "localhost".try_into().unwrap()).unwrap();
        tls.write_tls(&mut stream).unwrap();
        stream.set_nodelay(true).unwrap();
        StreamOwned::new(tls, stream)
    });
    let is_served = |client: &mut StreamOwned<_, _>| client.write_all(REQUEST).is_ok() && has_response(client);
    let served = clients.iter_mut().map(is_served).filter(|served| *served).count();
    assert_eq!(served, CLIENTS);
}

#[test]
fn silent_connections_are_evicted_and_lock_out_no_client() {
    let directory = TempDir::new().unwrap();
    let server = start(&directory, "");
    let mut silent = burst(&server, |stream| stream);
    assert!(has_response(&mut send(TcpStream::connect(&server.authority).unwrap())));
    for oldest in &mut silent[..CLIENTS / 2] {
        assert_eq!(oldest.read(&mut [0]).unwrap(), 0);
    }
    assert!(has_response(&mut send(silent.pop().unwrap())), "the newest is kept");
}
