//! The syntax of webhook URLs, and the reasons for rejecting one.

use std::{net::IpAddr, str::FromStr};

use http::Uri;

const URL_BYTES_MAX: usize = 2048;

/// Why webhooks are not sent to a URL. No message contains a resolved address, which would disclose internal DNS records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UrlRejected {
    /// It is not an absolute `http` or `https` URL.
    #[error("webhook URL is invalid: expected https://HOST[:PORT][/PATH], in ASCII and without spaces")]
    Syntax,
    /// It exceeds the maximum length.
    #[error("webhook URL is longer than {URL_BYTES_MAX} bytes")]
    TooLong,
    /// It has `user:password@`.
    #[error("webhook URL must not contain user information; verify the signature instead")]
    UserInformation,
    /// It has `http`, and its host is outside the admitted networks.
    #[error("webhook URL must use https; http is allowed only to an address in subscriptions.webhook_networks")]
    Unencrypted,
    /// The operator could admit the address, but has not.
    #[error("webhook host has a loopback or private address that is not in subscriptions.webhook_networks")]
    NotAdmitted,
    /// No setting admits the address.
    #[error("webhook host has a link-local, metadata, multicast or reserved address, which is never allowed")]
    Forbidden,
}

/// The host of a URL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Address(IpAddr),
    /// `localhost`, or a name below it. It is never resolved (RFC 6761, 6.3).
    Localhost,
    /// In lower case.
    Name(String),
}

/// A well-formed webhook URL. Whether its host is allowed is decided by the [`AddressPolicy`](super::AddressPolicy).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    pub(super) is_https: bool,
    pub(super) host: Host,
    pub(super) port: u16,
    /// The name or address that the certificate must be valid for.
    pub(super) server_name: String,
    /// The value of `Host`.
    pub(super) authority: String,
    /// Path and query.
    pub(super) target: String,
}

impl FromStr for WebhookUrl {
    type Err = UrlRejected;

    fn from_str(text: &str) -> Result<Self, UrlRejected> {
        if text.len() > URL_BYTES_MAX {
            return Err(UrlRejected::TooLong);
        }
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(UrlRejected::Syntax);
        }
        let uri: Uri = text.parse().map_err(|_| UrlRejected::Syntax)?;
        let is_https = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(UrlRejected::Syntax),
        };
        let authority = uri.authority().ok_or(UrlRejected::Syntax)?;
        if authority.as_str().contains('@') {
            return Err(UrlRejected::UserInformation);
        }
        // `Uri` treats an invalid port as absent.
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => Some(if is_https { 443 } else { 80 }),
            rest => rest.and_then(parse_port),
        };
        let host = authority.host().to_ascii_lowercase();
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self {
            is_https,
            host: parse_host(&host).ok_or(UrlRejected::Syntax)?,
            port: port.ok_or(UrlRejected::Syntax)?,
            server_name: host.trim_matches(['[', ']']).to_owned(),
            authority: authority.as_str().to_owned(),
            target: format!("{}{query}", uri.path()),
        })
    }
}

/// Parses `:PORT`.
fn parse_port(text: &str) -> Option<u16> {
    let digits = text.strip_prefix(':').filter(|digits| !digits.starts_with('+'))?;
    digits.parse().ok().filter(|port| *port != 0)
}

fn parse_host(host: &str) -> Option<Host> {
    if let Some(bracketed) = host.strip_prefix('[') {
        return Some(Host::Address(IpAddr::V6(bracketed.strip_suffix(']')?.parse().ok()?)));
    }
    if let Ok(address) = host.parse() {
        return Some(Host::Address(IpAddr::V4(address)));
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_legal);
    let last = name.rsplit('.').next()?;
    // Resolvers read `127.1`, `0x7f000001` and `2130706433` as addresses.
    let is_numeric = last.bytes().all(|byte| byte.is_ascii_digit()) || last.starts_with("0x");
    if name.len() > 253 || is_numeric || !name.split('.').all(is_label) {
        return None;
    }
    Some(match last {
        "localhost" => Host::Localhost,
        _ => Host::Name(host.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_the_parts_of_a_request() {
        for (text, server_name, port, authority, target) in [
            ("https://a.example", "a.example", 443, "a.example", "/"),
            (
                "HTTPS://A.example:8443/X?y=1#z",
                "a.example",
                8443,
                "A.example:8443",
                "/X?y=1",
            ),
            ("https://a.example?y", "a.example", 443, "a.example", "/?y"),
            ("http://127.0.0.1/a@b", "127.0.0.1", 80, "127.0.0.1", "/a@b"),
            ("http://[::1]:81/", "::1", 81, "[::1]:81", "/"),
        ] {
            let url: WebhookUrl = text.parse().unwrap();
            assert_eq!(
                (&*url.server_name, url.port, &*url.authority, &*url.target),
                (server_name, port, authority, target)
            );
        }
    }

    #[test]
    fn malformed_urls_are_rejected() {
        let malformed = "/hook a.example a.example:443 ftp://a.example/ file:///a https:// https://:443/ https://a.example:/
            https://a.example:0/ https://a.example:65536/ https://a.example:x/ https://a.example:+1/ https://a..example/
            https://ä.example/ https://a%2eexample/ https://[::1/ https://[::1]x/ https://[fe80::1%25eth0]/ https://[127.0.0.1]/
            https://127.1/ https://2130706433/ https://0x7f000001/ https://0177.0.0.1/ https://127.0.0.1./";
        let with_spaces = ["", "https://a.example/a b", "https://a.example/\r\nX: y"];
        for text in malformed.split_whitespace().chain(with_spaces) {
            assert_eq!(text.parse::<WebhookUrl>(), Err(UrlRejected::Syntax), "{text}");
        }
        let with_user = "https://user:secret@a.example/".parse::<WebhookUrl>();
        assert_eq!(with_user, Err(UrlRejected::UserInformation));
        let long = format!("https://a.example/{}", "a".repeat(URL_BYTES_MAX));
        assert_eq!(long.parse::<WebhookUrl>(), Err(UrlRejected::TooLong));
    }
}
