//! Current and original names of invariants. [`Violation::invariant`](super::Violation) holds the original one, because programs compare it.

/// The invariants that were renamed: the current name, and the original one.
pub const RENAMED: &[(&str, &str)] = &[
    ("catch-up-before-promotion", "enough-copies"),
    ("chunk-readability", "chunks-are-readable"),
    ("clone-fencing", "clone-is-rejected"),
    ("commit-durability", "committed-is-on-a-majority"),
    ("commit-immutability", "committed-never-changes"),
    ("flush-durability", "flushed-is-durable"),
    ("former-member-fencing", "former-member-is-fenced"),
    ("health-status-accuracy", "healthy-status-tolerates-a-failure"),
    ("lease-safety", "leases-are-promised"),
    ("log-term-monotonicity", "log-terms-grow"),
    ("match-index-accuracy", "only-members-count"),
    ("misconfiguration-rejected", "wrong-configuration-is-rejected"),
    ("no-fork-leaks", "forks-leak-nothing"),
    ("object-grace-period", "cold-stays-for-the-grace"),
    ("object-reference-integrity", "cold-keeps-what-is-referred-to"),
    ("object-store-ownership", "cold-says-whose-it-is"),
    ("quarantine-safety", "intact-copies-are-kept"),
    ("quorum-liveness", "connected-quorum-makes-progress"),
    ("raft-state-monotonicity", "nothing-goes-back"),
    ("restore-completion", "comes-back"),
    ("single-active-cluster", "only-one-at-work"),
    ("startup-atomicity", "failed-startup-changes-nothing"),
    ("state-machine-safety", "same-applied-same-digest"),
];

/// The row of an invariant, by either name.
pub(super) fn names_of(name: &'static str) -> (&'static str, &'static str) {
    let row = RENAMED
        .iter()
        .find(|(current, original)| [*current, *original].contains(&name));
    row.copied().unwrap_or((name, name))
}

#[cfg(test)]
mod tests {
    use crate::invariant::Violation;

    #[test]
    fn a_violation_holds_the_original_name_and_displays_the_current_one() {
        let violation = Violation::new("lease-safety", "a reason".into());
        assert_eq!(violation.invariant, "leases-are-promised");
        assert_eq!(violation.to_string(), "lease-safety: a reason");
    }
}
