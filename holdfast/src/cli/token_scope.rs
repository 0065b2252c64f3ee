//! Warns when the access token of a TLS cluster is sent elsewhere, or without encryption.

use super::{IoStreams, ServerArgs, Variables, address::ImpliedScheme};
use crate::http_client::{origin, parse_url, redirect};

/// Where the access token belongs.
pub(super) struct TokenScope {
    /// Whether there is a token, and its cluster uses TLS.
    is_protected: bool,
    /// The nodes of `HOLDFAST_URL`, or else of `--url`.
    nodes: Vec<http::Uri>,
    /// Whether only the cluster's own CA is trusted, so that every TLS server is one of its nodes.
    has_own_ca: bool,
}

impl TokenScope {
    pub(super) fn new(args: &ServerArgs, variables: &Variables, scheme: ImpliedScheme) -> Self {
        let urls = variables.url.clone().unwrap_or_else(|| args.url.join(","));
        let nodes: Vec<_> = urls
            .split(',')
            .filter_map(|url| parse_url(&scheme.complete(url).ok()?))
            .collect();
        Self {
            is_protected: scheme.has_token && (variables.ca.is_some() || nodes.iter().any(redirect::is_https)),
            nodes,
            has_own_ca: variables.ca.is_some() && args.ca.is_none(),
        }
    }

    /// Does nothing unless `target` is a URL.
    pub(super) fn warn_if_outside(&self, target: &str, io: &mut IoStreams) {
        let Some(url) = parse_url(target).filter(|_| self.is_protected) else {
            return;
        };
        let is_node = self.has_own_ca || self.nodes.iter().any(|node| redirect::keeps_credentials(node, &url));
        let risk = match redirect::is_https(&url) {
            false => " without encryption",
            true if !is_node && !self.nodes.is_empty() => ", which is not the configured server",
            true => return,
        };
        io.warn(format_args!(
            "the access token is sent to {}{risk}; for another server, unset HOLDFAST_TOKEN",
            origin(&url)
        ));
    }
}
