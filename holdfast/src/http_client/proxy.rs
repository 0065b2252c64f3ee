//! Forward proxies, from the conventional environment variables.

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use node::config::is_loopback_host;

/// The proxies for `http://` and `https://`, and the hosts that bypass them.
#[derive(Debug)]
pub(crate) struct Proxies(Matcher);

impl Proxies {
    /// Reads `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, each in lower or else upper case.
    pub(crate) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| {
            let value = variable(name).or_else(|| variable(&name.to_ascii_uppercase()));
            value.unwrap_or_default().trim().to_owned()
        };
        let matcher = Matcher::builder()
            .all(value("all_proxy"))
            .http(value("http_proxy"))
            .https(value("https_proxy"))
            .no(value("no_proxy"));
        Self(matcher.build_lossy())
    }

    /// The proxy for a URL. Loopback addresses have none: the proxy would connect to its own machine.
    pub(super) fn of(&self, url: &Uri) -> Option<Intercept> {
        let is_loopback = is_loopback_host(url.host()?);
        self.0.intercept(url).filter(|_| !is_loopback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_depends_on_scheme_and_host() {
        let proxies = Proxies::from_variables(|name| match name {
            "http_proxy" => Some("plain:3128".to_owned()),
            "HTTPS_PROXY" => Some("http://user:secret@tunnel:3128\n".to_owned()),
            "NO_PROXY" => Some(".internal, 10.0.0.0/8".to_owned()),
            _ => None,
        });
        let table = [
            ("http://issuer.test/keys", Some("http://plain:3128/")),
            ("https://issuer.test/keys", Some("http://tunnel:3128/")),
            ("https://issuer.internal/keys", None),
            ("http://10.1.2.3/keys", None),
            ("http://localhost:4318/", None),
            ("http://127.0.0.1:4318/", None),
            ("http://[::1]:4318/", None),
        ];
        for (url, expected) in table {
            let proxy = proxies.of(&url.parse().unwrap()).map(|proxy| proxy.uri().to_string());
            assert_eq!(proxy.as_deref(), expected, "{url}");
        }
    }
}
