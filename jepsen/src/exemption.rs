//! Exemptions: cases in which a checker accepts a failure or skips a check, because the documented guarantee ends there.
//!
//! [`Context`](crate::context::Context) counts how often each one applied, so that an exemption that hides a bug can be noticed.

/// Defines [`Exemption`] with the name and the reason of each. Retired variants remain for programs that name them.
macro_rules! exemptions {
    ($($variant:ident $name:literal $reason:literal,)* ; retired: $($old:ident $old_name:literal,)*) => {
        /// See the [module](self).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Exemption {
            $(#[doc = $reason] $variant,)*
            $(#[doc(hidden)] $old,)*
        }

        impl Exemption {
            /// All exemptions.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    $(Self::$old => $old_name,)*
                }
            }

            /// Why it is not a violation.
            #[must_use]
            pub fn reason(self) -> &'static str {
                match self {
                    $(Self::$variant => $reason,)*
                    $(Self::$old)|* => "It no longer applies.",
                }
            }
        }
    };
}

exemptions! {
    RecoveryGrace "recovery-grace-period"
        "A request may fail in the first 3 s of the recovery phase, for example on a stale connection.",
    AbortedRead "aborted-read"
        "The server aborts a read if the data is deleted while it is being sent.",
    LongTransfer "long-transfer"
        "A live read gets a new record only after the earlier ones, which can take long if they have 64 KiB or more.",
    MissingPredecessor "missing-predecessor"
        "An append waits for its predecessor again at each new leader, which can exceed the client's timeout.",
    UpgradeUnfinished "upgrade-unfinished"
        "A new feature is unavailable while a node runs an older version.",
    StaleOffset "stale-offset"
        "An offset from a deleted incarnation of a stream may point into the middle of a record.",
    RetriedAppend "retried-append"
        "A server that retries a producer's append after a failover reports its own first attempt as a duplicate.",
    LateRenewal "late-renewal"
        "A local read renews the TTL in the background, which is delayed while the group has no leader.",
    ;
    retired:
    AmbiguousDuplicate "ambiguous-duplicate",
    ForkSourceChanged "fork-source-changed",
    BucketBusy "bucket-busy",
    UnknownEtag "unknown-etag",
    UnboundedClockError "unbounded-clock-error",
}
