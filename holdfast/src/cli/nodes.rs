//! The nodes that `--url` names, and the one that gets the requests now.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use http::Uri;

use super::{address::ImpliedScheme, failure::Failure, target};

/// At least one node. Commands build their URLs with the first.
pub(super) struct Nodes {
    urls: Vec<String>,
    current: AtomicUsize,
}

impl Nodes {
    /// The nodes of a list that is separated by commas.
    pub(super) fn parse(list: &str, scheme: ImpliedScheme) -> Result<Self, Failure> {
        let addresses = list.trim_end().trim_end_matches(',').split(',');
        let urls = addresses
            .map(|address| scheme.complete(address))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            urls,
            current: AtomicUsize::new(0),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.urls.len()
    }

    pub(super) fn url(&self, node: usize) -> &str {
        &self.urls[node]
    }

    /// The node that gets the next request.
    pub(super) fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    /// Moves on from a node that has failed, unless a concurrent request has done so.
    pub(super) fn leave(&self, node: usize) {
        let _ = self
            .current
            .compare_exchange(node, (node + 1) % self.count(), Relaxed, Relaxed);
    }

    /// A URL of the first node, at another one; `None` for the URL of another server.
    pub(super) fn at(&self, node: usize, url: &Uri) -> Option<Uri> {
        let first = target::stream(target::base(self.url(0)), "/").ok()?.to_string();
        let path = url.to_string().strip_prefix(&first)?.to_owned();
        target::stream(target::base(self.url(node)), &format!("/{path}")).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_moves_to_the_next_node_once_per_failure() {
        let nodes = Nodes::parse("http://a:1/, https://b/base", ImpliedScheme::default()).unwrap();
        nodes.leave(0);
        nodes.leave(0);
        let at = |url: &str| {
            nodes
                .at(nodes.current(), &url.parse().unwrap())
                .map(|url| url.to_string())
        };
        assert_eq!(at("http://a:1/v1/x?y=1").as_deref(), Some("https://b/base/v1/x?y=1"));
        assert_eq!(at("http://a:12/v1/x"), None);
        assert!(Nodes::parse("http://a:1,b:x", ImpliedScheme::default()).is_err());
    }
}
