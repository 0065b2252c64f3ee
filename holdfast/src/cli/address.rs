//! Server addresses as people type them: `localhost:4437` for `http://localhost:4437`.

use std::net::IpAddr;

use super::failure::Failure;
use crate::http_client::parse_url;

/// The port of an address that has neither a scheme nor a port.
const DEFAULT_PORT: u16 = 4437;

/// What decides the scheme of an address without one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ImpliedScheme {
    /// `--ca`, `HOLDFAST_CA` or `--cert`, which only TLS uses.
    pub(super) has_certificates: bool,
    pub(super) has_token: bool,
}

impl ImpliedScheme {
    /// The URL of a server.
    ///
    /// # Errors
    /// If the address is invalid, or a guess could send the token over a network without TLS.
    pub(super) fn complete(self, address: &str) -> Result<String, Failure> {
        // The address of a page of the console ends in a fragment. It would swallow the path of every request, and so
        // would a query.
        let address = address.split('#').next().unwrap_or_default().trim();
        if let Some((server, _)) = address.split_once('?') {
            return Err(Failure::misused(format!(
                "the URL of a server takes no query: remove what follows {server}"
            )));
        }
        let invalid = || {
            Failure::misused(format!(
                "invalid URL {address:?}: expected HOST:PORT, http://HOST:PORT or https://HOST:PORT"
            ))
        };
        if address.contains("://") {
            return parse_url(address).map(|_| address.to_owned()).ok_or_else(invalid);
        }
        let address = match address {
            _ if address.parse::<u16>().is_ok() => format!("127.0.0.1:{address}"),
            _ if address.starts_with(':') => format!("127.0.0.1{address}"),
            _ => address.to_owned(),
        };
        let url = parse_url(&format!("http://{address}")).ok_or_else(invalid)?;
        let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        let address = match url.port_u16() {
            Some(_) => format!("{authority}{path}"),
            None => format!("{authority}:{DEFAULT_PORT}{path}"),
        };
        if self.has_certificates || url.port_u16() == Some(443) {
            return Ok(format!("https://{address}"));
        }
        if self.has_token && !is_loopback(url.host().unwrap_or_default()) {
            return Err(Failure::misused(format!(
                "{address} needs a scheme, because an access token is set: write https://{address}, or http://{address} to send the \
                 token unencrypted"
            )));
        }
        Ok(format!("http://{address}"))
    }
}

fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_a_scheme_and_a_port() {
        let table = [
            // address, certificates, token, URL or part of the error
            ("localhost:1", false, true, Ok("http://localhost:1")),
            (" [::1]:1/base\r", false, true, Ok("http://[::1]:1/base")),
            (":1", false, true, Ok("http://127.0.0.1:1")),
            ("4438", false, false, Ok("http://127.0.0.1:4438")),
            ("a.test/base", false, false, Ok("http://a.test:4437/base")),
            ("a.test:1", true, true, Ok("https://a.test:1")),
            ("a.test:443", false, true, Ok("https://a.test:443")),
            ("http://a.test", true, true, Ok("http://a.test")),
            ("a.test:1", false, true, Err("write https://a.test:1")),
            ("http://a.test/#/streams?x", false, false, Ok("http://a.test/")),
            ("http://a.test?x=1", false, false, Err("takes no query")),
            ("a.test:99999", false, false, Err("expected HOST:PORT")),
            ("http:/a.test", false, false, Err("expected HOST:PORT")),
            ("ftp://a.test", false, false, Err("expected HOST:PORT")),
            ("", false, false, Err("expected HOST:PORT")),
        ];
        for (address, has_certificates, has_token, expected) in table {
            match (
                ImpliedScheme {
                    has_certificates,
                    has_token,
                }
                .complete(address),
                expected,
            ) {
                (Ok(url), Ok(expected)) => assert_eq!(url, expected),
                (Err(failure), Err(part)) => assert!(failure.to_string().contains(part), "{failure}"),
                (found, _) => panic!("{address}: {found:?}"),
            }
        }
    }
}
