//! The code of the binary that runs for every append and read.
//!
//! `ci/serve` and the tests do not optimise the binary's own crate, and generic code is compiled in the crate that names
//! its types. So the types on that path become trait objects here.

pub mod decode;

use std::{net::SocketAddr, sync::Arc};

use net::{conn::Replayed, rt::TcpStream};
use node::objects::Blocking;
use storage::{cold::ColdStore, local::LocalColdStore};
use tokio_rustls::{client, server};

/// It returns memory to the system soon, so that an idle node is small.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// An incoming TLS connection, with its local and remote address.
#[must_use]
pub fn accepted(stream: server::TlsStream<Replayed<TcpStream>>, addresses: (SocketAddr, SocketAddr)) -> TcpStream {
    TcpStream::carried_by(stream, addresses)
}

/// An outgoing TLS connection, with its local and remote address.
#[must_use]
pub fn connected(stream: client::TlsStream<TcpStream>, addresses: (SocketAddr, SocketAddr)) -> TcpStream {
    TcpStream::carried_by(stream, addresses)
}

/// The local object store, with its calls on blocking threads.
#[must_use]
pub fn cold_store(store: LocalColdStore) -> Arc<dyn ColdStore> {
    Arc::new(Blocking::new(store))
}
