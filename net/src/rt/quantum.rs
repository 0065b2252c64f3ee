//! Quanta: how much one step of a loop handles.

use std::ops::RangeInclusive;
use std::panic::Location;

/// The size of a page, batch or piece, in items or bytes.
///
/// Every size in its range gives the same results, and the largest is the most efficient, so tokio uses that. Another engine may choose
/// a smaller one, which is then constant, and the same for all nodes.
#[derive(Clone, Copy, Debug)]
pub struct Quantum {
    min: usize,
    pub(super) max: usize,
    file: &'static str,
}

impl Quantum {
    /// A quantum with these valid sizes.
    #[must_use]
    #[track_caller]
    pub const fn new(sizes: RangeInclusive<usize>) -> Self {
        Self {
            min: *sizes.start(),
            max: *sizes.end(),
            file: Location::caller().file(),
        }
    }

    /// The valid sizes.
    #[must_use]
    pub fn sizes(&self) -> RangeInclusive<usize> {
        self.min..=self.max
    }

    /// The source file that defines it.
    #[must_use]
    pub fn file(&self) -> &'static str {
        self.file
    }
}
