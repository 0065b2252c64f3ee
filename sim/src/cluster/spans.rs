//! Incarnations and leaderships over time, as periodic observations show them.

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
    /// The time of the previous observation.
    last_ns: u64,
}

impl Spans {
    /// It is so at this observation.
    pub(crate) fn observe(&mut self, node: u32, what: SpanKind, at_ns: u64) {
        let is_continued = |span: &&mut Span| (span.node, span.what, span.to_ns) == (node, what, self.last_ns);
        match self.all.iter_mut().rfind(is_continued) {
            Some(span) => span.to_ns = at_ns,
            None => self.all.push(Span {
                node,
                what,
                from_ns: at_ns,
                to_ns: at_ns,
            }),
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
