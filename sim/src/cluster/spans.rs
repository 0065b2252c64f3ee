//! Incarnations and leaderships over time, as periodic observations show them.

use std::collections::BTreeMap;

/// What a span shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpanKind {
    /// An incarnation of a node: counts starts.
    Incarnation(u64),
    /// The leadership of a group in a term.
    Leads {
        /// Which group.
        group: u32,
        /// In which term.
        term: u64,
    },
}

/// A period in simulated nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The id of the node.
    pub node: u32,
    /// What lasted.
    pub what: SpanKind,
    /// The first observation.
    pub from_ns: u64,
    /// The last one.
    pub to_ns: u64,
}

/// All spans so far.
#[derive(Debug, Default)]
pub(crate) struct Spans {
    pub(crate) all: Vec<Span>,
    /// The last span of each, by its index.
    last: BTreeMap<(u32, SpanKind), usize>,
    last_ns: u64,
}

impl Spans {
    /// It is so at this observation.
    pub(crate) fn observe(&mut self, node: u32, what: SpanKind, at_ns: u64) {
        let last = self.last.get(&(node, what)).map(|place| &mut self.all[*place]);
        match last {
            Some(span) if span.to_ns == self.last_ns => span.to_ns = at_ns,
            _ => {
                self.last.insert((node, what), self.all.len());
                let (from_ns, to_ns) = (at_ns, at_ns);
                self.all.push(Span {
                    node,
                    what,
                    from_ns,
                    to_ns,
                });
            }
        }
    }

    /// The observation is complete.
    pub(crate) fn end_observation(&mut self, at_ns: u64) {
        self.last_ns = at_ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_observations_are_one_span_and_a_later_one_is_another() {
        let mut spans = Spans::default();
        let leads = SpanKind::Leads { group: 0, term: 2 };
        for (at_ns, seen) in [(1, true), (2, true), (3, false), (4, true)] {
            spans.observe(1, SpanKind::Incarnation(1), at_ns);
            if seen {
                spans.observe(1, leads, at_ns);
            }
            spans.end_observation(at_ns);
        }
        let of = |what| -> Vec<(u64, u64)> {
            let spans = spans.all.iter().filter(|span| span.what == what);
            spans.map(|span| (span.from_ns, span.to_ns)).collect()
        };
        assert_eq!(of(SpanKind::Incarnation(1)), [(1, 4)]);
        assert_eq!(of(leads), [(1, 2), (4, 4)]);
    }
}
