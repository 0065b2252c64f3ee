//! Connections without TLS or a certificate, on a node that requires both. The tests of the binary use real TLS.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use net::{
    conn::Replayed,
    encryption::{Encryption, Remote},
    rt::TcpStream,
};
use node::{config::Config, peer::MAGIC, server::Environment};
use node_testkit::time::until;
use tokio::io::AsyncReadExt;

use crate::{
    ports::free_port,
    server::{environment, with_environment},
    three_nodes::member,
};

const CERTIFIED: &[u8] = b"\x16\x03y";
const UNCERTIFIED: &[u8] = b"\x16\x03n";

/// Its handshake is one of the two constants, and is followed by plaintext.
#[derive(Debug)]
struct Handshake;

impl Encryption for Handshake {
    fn allows_plain_clients(&self) -> bool {
        false
    }

    fn allows_plain_nodes(&self) -> bool {
        false
    }

    fn expires_ms(&self) -> Option<u64> {
        None
    }

    fn accept(&self, mut io: Replayed<TcpStream>) -> BoxFuture<'_, io::Result<(TcpStream, Remote)>> {
        Box::pin(async move {
            let (mut handshake, address) = ([0; 3], SocketAddr::from(([127, 0, 0, 1], 0)));
            io.read_exact(&mut handshake).await?;
            let remote = if handshake == CERTIFIED {
                Remote::Client
            } else {
                Remote::Uncertified
            };
            Ok((TcpStream::carried_by(io, (address, address)), remote))
        })
    }

    fn connect<'a>(&'a self, _: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(async { Ok(io) })
    }
}

#[test]
fn a_connection_without_encryption_or_a_certificate_is_rejected_and_counted() {
    let get: &[u8] = b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let put: &[u8] = b"PUT /v1/stream/a HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    // What is sent, the status of the response if there is one, and the count of that kind of rejection.
    let table: [(&[&[u8]], _, _); 5] = [
        (&[put], Some("400"), "\"plaintext\"} 1"),
        (&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"], None, "\"plaintext\"} 2"),
        (&[MAGIC], None, "\"unauthenticated_peer\"} 1"),
        (&[CERTIFIED, MAGIC], None, "\"unauthenticated_peer\"} 2"),
        (&[UNCERTIFIED, put], Some("401"), "\"client_certificate\"} 1"),
    ];
    let environment = Environment {
        encryption: Some(Arc::new(Handshake)),
        ..environment()
    };
    let change = |config: &mut Config| {
        let address = format!("127.0.0.1:{}", free_port());
        *config = member("encrypted", 1, &address, &[]);
    };
    with_environment(environment, change, async |server| {
        let send = async |parts: &[&[u8]]| server.raw(&parts.concat(), Duration::from_secs(20)).await;
        for (parts, status, count) in table {
            let response = send(parts).await;
            assert_eq!(response.split(' ').nth(1), status, "{response}");
            until(count, async || send(&[CERTIFIED, get]).await.contains(count)).await;
        }
    });
}
