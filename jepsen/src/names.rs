//! Current and original names of properties.
//!
//! Reports that are given a table show the current name, and input accepts both. [`Property::name`](crate::verdict::Property::name),
//! [`CheckResult::law`](crate::verdict::CheckResult::law) and the JSON key `law` hold the original name, because programs compare it.

/// The properties of this crate that were renamed.
pub const PROPERTY_NAMES: Aliases = Aliases::new(&[
    ("absolute-expiry", "ends-at-its-moment"),
    ("api-conformance", "answers-as-documented"),
    ("append-durability", "acknowledged-appends-stay"),
    ("availability-after-recovery", "every-client-answered"),
    ("availability-without-faults", "healthy-servers-answer"),
    ("bucket-linearizability", "buckets-linearizable"),
    ("close-finality", "closed-stays-closed"),
    ("consistent-prefix-reads", "local-reads-are-prefixes"),
    ("delete-finality", "deleted-stays-deleted"),
    ("fork-isolation", "forks-part-ways"),
    ("fork-prefix-integrity", "forks-begin-as-they-were"),
    ("linearizability", "linearizable"),
    ("listing-consistency", "listings-are-true"),
    ("live-read-delivery", "waiting-readers-are-told"),
    ("live-read-freshness", "readers-keep-up"),
    ("log-order", "log-in-order"),
    ("minimum-activity", "something-happened"),
    ("offset-monotonicity", "offsets-grow"),
    ("producer-idempotence", "producer-stores-once"),
    ("read-integrity", "nothing-read-that-nobody-wrote"),
    ("retention-enforced", "forgets-as-agreed"),
    ("snapshot-consistency", "snapshots-stand-for-what-came-before"),
    ("ttl-expiry", "lives-while-used"),
]);

/// A current name, and the original one.
type Row = (&'static str, &'static str);

/// A table of renamed items. An item that was never renamed needs no row.
#[derive(Clone, Copy, Debug)]
pub struct Aliases {
    rows: &'static [Row],
    base: Option<&'static Aliases>,
}

impl Aliases {
    /// A table with these pairs of a current and an original name.
    #[must_use]
    pub const fn new(rows: &'static [Row]) -> Self {
        Self { rows, base: None }
    }

    /// This table with additional rows.
    #[must_use]
    pub const fn extended(&'static self, rows: &'static [Row]) -> Self {
        Self { rows, base: Some(self) }
    }

    /// The current name for either name of an item.
    #[must_use]
    pub const fn current(self, name: &str) -> &str {
        match self.row(name) {
            Some((current, _)) => current,
            None => name,
        }
    }

    /// The original name for either name of an item.
    #[must_use]
    pub const fn original(self, name: &str) -> &str {
        match self.row(name) {
            Some((_, original)) => original,
            None => name,
        }
    }

    /// Whether two names refer to the same item.
    #[must_use]
    pub fn same(self, one: &str, other: &str) -> bool {
        self.current(one) == self.current(other)
    }

    /// All pairs of a current and an original name.
    pub fn rows(self) -> impl Iterator<Item = Row> {
        let tables = std::iter::successors(Some(self), |table| table.base.copied());
        tables.flat_map(|table| table.rows.iter().copied())
    }

    const fn row(self, name: &str) -> Option<Row> {
        let mut rows = self.rows;
        while let [row, rest @ ..] = rows {
            if equals(row.0, name) || equals(row.1, name) {
                return Some(*row);
            }
            rows = rest;
        }
        match self.base {
            Some(base) => base.row(name),
            None => None,
        }
    }
}

/// `==` on strings is not available in constants.
const fn equals(one: &str, other: &str) -> bool {
    let mut rest = (one.as_bytes(), other.as_bytes());
    while let ([first, one @ ..], [second, other @ ..]) = rest {
        if *first != *second {
            return false;
        }
        rest = (one, other);
    }
    rest.0.is_empty() && rest.1.is_empty()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn either_name_resolves_in_an_extended_table() {
        const NAMES: Aliases = PROPERTY_NAMES.extended(&[("new", "old")]);
        for (current, original) in [("new", "old"), ("log-order", "log-in-order"), ("log", "log")] {
            for name in [current, original] {
                assert_eq!((NAMES.current(name), NAMES.original(name)), (current, original));
            }
        }
        assert!(NAMES.same("old", "new") && !NAMES.same("old", "log-order"));
        assert_eq!(NAMES.rows().count(), PROPERTY_NAMES.rows().count() + 1);
    }

    #[test]
    fn no_name_is_used_twice() {
        let names: BTreeSet<&str> = PROPERTY_NAMES.rows().flat_map(<[&str; 2]>::from).collect();
        assert_eq!(names.len(), 2 * PROPERTY_NAMES.rows().count());
    }
}
