//! Earlier types of nemeses, for programs that use them.

use std::ops::Range;

use sim::{cluster::Shape, fault::Fault};

use super::{Injection, Nemesis, Rng, meeting_faults, procedures, rolling_restart, sequence};

/// Each row is a type with its arguments and methods, and the function that has replaced it.
macro_rules! nemeses {
    ($($(#[$derive:meta])* $name:ident($arguments:ty) { $($method:item)* } = $make:expr;)*) => {$(
        #[doc(hidden)] $(#[$derive])*
        pub struct $name($arguments, Option<Box<dyn Nemesis>>);

        impl $name { $(#[must_use] $method)* }

        impl Nemesis for $name {
            fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
                self.1.get_or_insert_with(|| $make(self.0.clone())).next(rng)
            }

            fn describe(&self) -> String { $make(self.0.clone()).describe() }
        }
    )*};
}

nemeses! {
    MeetingFaults(u32) {
        pub fn of(nodes: u32) -> Self { Self(nodes, None) }
    } = meeting_faults;
    Procedures((Shape, bool)) {
        pub fn of(shape: &Shape) -> Self { Self((shape.clone(), false), None) }
        pub fn with_rollbacks(self) -> Self { Self((self.0.0, true), None) }
    } = |(shape, roll_back)| procedures(&shape, roll_back);
    RollingRestart((u32, bool)) {
        pub fn of(nodes: u32) -> Self { Self((nodes, false), None) }
        pub fn upgrading(self) -> Self { Self((self.0.0, true), None) }
    } = |(nodes, upgrades)| rolling_restart(nodes, upgrades);
    #[derive(Default)] Sequence(Vec<(Range<u64>, Vec<Fault>)>) {
        pub fn then(self, after_ms: Range<u64>, one_of: impl Into<Vec<Fault>>) -> Self {
            Self([self.0, vec![(after_ms, one_of.into())]].concat(), None)
        }
    } = sequence;
}
