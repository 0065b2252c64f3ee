//! Name resolution, and staggered connection attempts to the addresses of a name (Happy Eyeballs, RFC 8305).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::{Elapsed, engine, timeout, tokio_backend};

/// How long an attempt may be pending before the next address is tried beside it (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The addresses of `host:port`, in the system's order of preference. Only the system's resolver limits how long this takes.
///
/// # Errors
/// The address can't be parsed or resolved.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    match engine::current() {
        Some(engine) => engine.resolve(addr).await,
        None => tokio_backend::resolve(addr).await,
    }
}

/// The result of the first attempt that succeeds. The others are cancelled.
pub(super) async fn first_success<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut untried = interleave(addresses).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        attempts.extend(untried.next().map(&attempt));
        let ended = match untried.len() {
            0 => Ok(attempts.next().await),
            _ => timeout(ATTEMPT_DELAY, attempts.next()).await,
        };
        match ended {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => break,
            Err(Elapsed) => {}
        }
    }
    let error = errors.into_iter().max_by_key(|error| significance(error.kind()));
    Err(error.unwrap_or_else(|| io::Error::new(ErrorKind::NotFound, "the host has no address")))
}

/// Alternates between the address families, beginning with the preferred one (RFC 8305, section 4).
fn interleave(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_preferred = |address: &SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let (preferred, others): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_preferred);
    let pairs = (0..addresses.len()).flat_map(|nth| [preferred.get(nth), others.get(nth)]);
    pairs.flatten().copied().collect()
}

/// Callers take a refusal as proof that no process listens, which a silent address leaves open. An unroutable address says nothing.
fn significance(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::TimedOut => 2,
        ErrorKind::ConnectionRefused => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::rt::{block_on, engine::parse};

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split_whitespace().map(|addr| parse(addr).unwrap()).collect()
    }

    #[test]
    fn address_families_alternate() {
        for (given, expected) in [
            ("", ""),
            ("127.0.0.1:1 127.0.0.1:2", "127.0.0.1:1 127.0.0.1:2"),
            (
                "[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4",
                "[::1]:1 127.0.0.1:4 [::1]:2 [::1]:3",
            ),
            (
                "127.0.0.1:1 127.0.0.1:2 [::1]:3 [::1]:4",
                "127.0.0.1:1 [::1]:3 127.0.0.1:2 [::1]:4",
            ),
        ] {
            assert_eq!(interleave(&addresses(given)), addresses(expected));
        }
    }

    #[test]
    fn the_first_success_or_the_most_significant_error_is_returned() {
        use ErrorKind::{ConnectionRefused, NetworkUnreachable, NotFound, TimedOut};
        // What each address does, and the position of the one that connects.
        let table: [(&[&str], Result<u16, ErrorKind>); 7] = [
            (&["accepts", "accepts"], Ok(0)),
            (&["hangs", "refuses", "hangs", "accepts"], Ok(3)),
            (&["refuses", "accepts", "hangs"], Ok(1)),
            (&["refuses", "unroutable"], Err(ConnectionRefused)),
            (&["times out", "refuses"], Err(TimedOut)),
            (&["unroutable"], Err(NetworkUnreachable)),
            (&[], Err(NotFound)),
        ];
        for (hosts, expected) in table {
            let ports = (0..).take(hosts.len());
            let addresses: Vec<_> = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
            let attempt = |address: SocketAddr| async move {
                match hosts[usize::from(address.port())] {
                    "accepts" => Ok(address.port()),
                    "hangs" => pending().await,
                    "refuses" => Err(io::Error::from(ConnectionRefused)),
                    "times out" => Err(TimedOut.into()),
                    _ => Err(NetworkUnreachable.into()),
                }
            };
            let result = block_on(first_success(&addresses, attempt)).unwrap();
            assert_eq!(result.map_err(|error| error.kind()), expected, "{hosts:?}");
        }
    }
}
