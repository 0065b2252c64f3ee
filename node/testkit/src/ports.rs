//! Ports for nodes whose address must be known before they start.

use net::rt::engine;

/// Reserves loopback addresses, as `127.0.0.1:PORT`.
pub fn free_authorities<const N: usize>() -> [String; N] {
    [(); N].map(|()| format!("127.0.0.1:{}", free_port()))
}

/// Reserves a port: in virtual time one of the test's own network, which assigns none twice.
pub fn free_port() -> u16 {
    match engine::current() {
        Some(engine) => engine
            .listen(([127, 0, 0, 1], 0).into())
            .expect("a port")
            .local_addr()
            .port(),
        None => harness::ports::free_port(),
    }
}
