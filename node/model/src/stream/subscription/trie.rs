//! The pattern watches of a group, arranged so that an append is not compared with patterns that obviously differ.
//!
//! A pattern is filed under its first few segments, up to a `**`, and under its last segment if that is literal. A lookup
//! follows the path through this trie, and runs the automata of only the patterns that it finds.

use std::collections::BTreeMap;

use super::id::SubscriptionRef;
use super::pattern::{GLOBSTAR, Pattern, STAR};
use super::row::{Target, Watch};
use crate::stream::name::{DEFAULT_BUCKET, StreamName};

/// The depth of the trie. It bounds recursion, and the nodes that a lookup visits.
const DEPTH_MAX: usize = 8;

/// A node of the trie, and all below it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Trie {
    /// By the next segment, which may be `*`.
    children: BTreeMap<String, Trie>,
    /// The watches that are filed here, by [`ending`].
    watches: BTreeMap<String, BTreeMap<SubscriptionRef, Watch>>,
}

impl Trie {
    pub(super) fn insert(&mut self, pattern: &Pattern, watch: &Watch) {
        let node = route(pattern).fold(self, |node, segment| {
            node.children.entry(segment.to_owned()).or_default()
        });
        let watches = node.watches.entry(ending(pattern).to_owned()).or_default();
        watches.insert(watch.subscription.clone(), watch.clone());
    }

    pub(super) fn remove(&mut self, pattern: &Pattern, subscription: &SubscriptionRef) {
        self.remove_below(&mut route(pattern), ending(pattern), subscription);
    }

    fn remove_below<'a>(&mut self, route: &mut impl Iterator<Item = &'a str>, ending: &str, of: &SubscriptionRef) {
        if let Some(segment) = route.next() {
            if let Some(child) = self.children.get_mut(segment) {
                child.remove_below(route, ending, of);
                if child.children.is_empty() && child.watches.is_empty() {
                    self.children.remove(segment);
                }
            }
        } else if let Some(watches) = self.watches.get_mut(ending) {
            watches.remove(of);
            if watches.is_empty() {
                self.watches.remove(ending);
            }
        }
    }

    /// The watches that match a stream. Allocates only if there are some.
    pub(super) fn matching(&self, stream: &StreamName) -> Vec<&Watch> {
        let mut found = Vec::new();
        self.collect(stream, stream.segments(), &mut found);
        // The path omits the bucket, which a pattern may name.
        if let Some(child) = self
            .children
            .get(DEFAULT_BUCKET)
            .filter(|_| stream.has_implicit_bucket())
        {
            child.collect(stream, stream.segments(), &mut found);
        }
        found
    }

    fn collect<'a, 's>(
        &'a self,
        stream: &StreamName,
        mut rest: impl Iterator<Item = &'s str> + Clone,
        found: &mut Vec<&'a Watch>,
    ) {
        if !self.watches.is_empty() {
            let last = stream.segments().next_back().unwrap_or_default();
            let candidates = literal_and_star(&self.watches, last).flat_map(BTreeMap::values);
            found.extend(candidates.filter(|watch| {
                let matches = matches!(&watch.target, Target::Pattern(pattern) if pattern.matches(stream));
                matches && watch.excluded.as_ref() != Some(stream)
            }));
        }
        if let Some(segment) = rest.next() {
            for child in literal_and_star(&self.children, segment) {
                child.collect(stream, rest.clone(), found);
            }
        }
    }
}

/// The segments under which a pattern is filed.
fn route(pattern: &Pattern) -> impl Iterator<Item = &str> {
    pattern
        .segments()
        .take_while(|segment| *segment != GLOBSTAR)
        .take(DEPTH_MAX)
}

/// The last segment of every path that a pattern matches, or `*` if it varies.
fn ending(pattern: &Pattern) -> &str {
    let last = pattern.segments().next_back();
    last.filter(|segment| *segment != GLOBSTAR).unwrap_or(STAR)
}

/// The values that are filed under a segment of a path, or under `*`.
fn literal_and_star<'a, T>(map: &'a BTreeMap<String, T>, segment: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
    let literal = map.get(segment).filter(|_| segment != STAR);
    literal.into_iter().chain(map.get(STAR))
}
