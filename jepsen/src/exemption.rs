//! Exemptions: cases in which a checker accepts a failure or skips a check, because the documented guarantee ends there.
//!
//! [`Context`](crate::context::Context) counts how often each one applied, so that an exemption that hides a bug can be noticed.

/// Defines [`Exemption`] with the name, the maximum rate and the reason of each.
/// The rate `20% above 5` lets it apply more than five times in a fifth of the runs of `swarm`.
macro_rules! exemptions {
    ($($variant:ident $name:literal $percent:literal % $(above $times:literal)? $reason:literal,)*) => {
        /// See the [module](self).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $(#[doc = $reason] $variant,)*
        }

        impl Exemption {
            /// All exemptions.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// In how many runs of a hundred it may apply more often than the second number.
            #[must_use]
            pub fn max_rate(self) -> (u32, u64) {
                match self {
                    $(Self::$variant => ($percent, 0 $(+ $times)?),)*
                }
            }

            /// Why it is not a violation.
            #[must_use]
            pub fn reason(self) -> &'static str {
                match self { $(Self::$variant => $reason,)* }
            }
        }
    };
}

exemptions! {
    RecoveryGrace "recovery-grace-period" 5%
        "A request may fail in the first 3 s of the recovery phase, for example on a stale connection.",
    AbortedRead "aborted-read" 5%
        "The server aborts a read if the data is deleted while it is being sent.",
    LongTransfer "long-transfer" 5%
        "A live read gets a new record only after the earlier ones, which can take long if they have 64 KiB or more.",
    MissingPredecessor "missing-predecessor" 5%
        "An append waits for its predecessor again at each new leader, which can exceed the client's timeout.",
    StaleOffset "stale-offset" 10%
        "An offset from a deleted incarnation of a stream may point into the middle of a record.",
    RetriedAppend "retried-append" 5%
        "A server that retries a producer's append after a failover reports its own first attempt as a duplicate.",
    LateRenewal "late-renewal" 5%
        "A local read renews the TTL in the background, which is delayed while the group has no leader.",
}
