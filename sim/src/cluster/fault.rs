//! Fault model: every fault is a value with a textual form, so that a run can be recorded and replayed.
//!
//! A nemesis names a role ([`Target::LeaderOf`]). The cluster resolves it at the moment of injection, and records the resolved fault
//! ([`Target::Nodes`]), so a replay hits the same nodes. Examples of the textual form, which corpus files use, too: `power-loss n3`,
//! `isolate leader-of-0`, `slow-disk n1,n2 by 20ms`.
//!
//! `fault/table.rs` defines each fault once: its word, target, parameters, injection, and what heals it. Repairs are idempotent.

mod define;
mod parameter;
mod table;
mod target;

use std::str::FromStr;

pub use crate::compat::fault::*;
pub use table::{DESCRIPTIONS, Fault, KINDS};
pub use target::Target;

/// What else the table says of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Property {
    /// It repairs something instead of breaking it.
    Repair,
    /// It damages acknowledged data on a disk for good.
    DamagesData,
    /// A node may find that its disk can't be trusted any more, and stop by itself.
    MayStopNode,
    /// An operator carries it out, after the procedures before it.
    Procedure,
    /// It changes the members, their addresses or their operations, beside other such changes but not during a procedure.
    Operation,
}

impl Fault {
    /// Its word: `power-loss` of `power-loss n3`.
    #[must_use]
    pub fn kind(&self) -> String {
        self.word().to_owned()
    }

    /// Whether it damages acknowledged data for good. The cluster lets that happen only to so few nodes that the others are a
    /// majority, unless it is told otherwise.
    #[must_use]
    pub fn damages(&self) -> bool {
        self.properties().contains(&Property::DamagesData)
    }

    /// Whether a node may find that its disk can't be trusted any more, and stop by itself.
    #[must_use]
    pub fn may_stop_node(&self) -> bool {
        self.damages() || self.properties().contains(&Property::MayStopNode)
    }

    /// Whether it is a procedure or a mistake of an operator, which waits for those before it.
    #[must_use]
    pub fn is_procedure(&self) -> bool {
        self.properties().contains(&Property::Procedure)
    }

    pub(super) fn is_operation(&self) -> bool {
        self.properties().contains(&Property::Operation)
    }

    /// Whether it repairs something instead of breaking it.
    #[must_use]
    pub fn is_repair(&self) -> bool {
        self.properties().contains(&Property::Repair)
    }
}

/// A text that is no fault, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid fault `{text}`: {why}")]
pub struct ParseFaultError {
    text: String,
    why: String,
}

impl FromStr for Fault {
    type Err = ParseFaultError;

    fn from_str(text: &str) -> Result<Self, ParseFaultError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        Self::parse(&words).map_err(|why| ParseFaultError { text: text.into(), why })
    }
}

macro_rules! serialize_as_text {
    ($type:ty) => {
        impl From<$type> for String {
            fn from(value: $type) -> Self {
                value.to_string()
            }
        }
        impl TryFrom<String> for $type {
            type Error = ParseFaultError;
            fn try_from(text: String) -> Result<Self, ParseFaultError> {
                text.parse()
            }
        }
    };
}
serialize_as_text!(Target);
serialize_as_text!(Fault);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Every fault, and every form of those that have several.
    const ALL: [&str; 126] = [
        "crash leader-of-3",
        "power-loss everyone",
        "stop follower-of-0",
        "restart nobody",
        "freeze anyone",
        "thaw a-minority",
        "isolate n1,n3",
        "cut-off n1,n3",
        "split n1,n3",
        "one-way n1,n3 to n2",
        "clog n1,n3 to n2",
        "slow-link n1,n3 by 20ms jitter 1500us",
        "slow-link anyone to leader-of-1 by 20ms jitter 0ms",
        "lossy-link n1,n3 by 2000ppm resets 500ppm",
        "narrow-link n1,n3 to 64000Bps",
        "mute n1,n3",
        "slow-accept n1,n3 by 300ms",
        "bottleneck n1,n3 to 64000Bps",
        "slow-dns n1,n3 by 5000ms",
        "slow-catch-up n1 at 64000Bps",
        "restart-with-slow-dns by 5000ms",
        "overload n1,n3",
        "greedy-tenant n2",
        "reset-connections n1,n3",
        "heal",
        "slow-disk n1,n3 by 20ms",
        "stall-disk n1,n3 2000ppm by 900ms",
        "fail-read n1,n3 100ppm",
        "fail-write n1,n3 100ppm",
        "die-in-operation n1,n3 after 17",
        "full-disk n1,n3",
        "fail-sync n1,n3 once",
        "fail-sync n1,n3",
        "flip-bit-on-read n1,n3",
        "rot-bit n1,n3",
        "astray-write n1,n3 twice",
        "astray-write n1,n3",
        "lose-disk n1,n3",
        "copy-disk n1,n3",
        "older-disk n1,n3",
        "replace-disk n1,n3",
        "damage-journal n1,n3",
        "truncate-journal n1,n3",
        "lose-index n1,n3",
        "leave-and-rejoin n1,n3",
        "drain-and-activate n1,n3",
        "restart-in-turn",
        "cancel-operation",
        "pause-operation",
        "transfer-leadership n1",
        "start-older-copy n1",
        "admin-drill n1",
        "change-address n1,n3",
        "corrupt-record n1,n3",
        "fill-disk n1,n3 to 100MiB",
        "grow to 3",
        "grow to 3 without-routes",
        "shrink n1",
        "shrink n1 lost",
        "replace-node n1",
        "replace-node n1 without-routes",
        "rebuild-node n1",
        "corrupt-index n1",
        "corrupt-two-indexes",
        "unreadable-index n1",
        "unreadable-journal n1",
        "reconfigure",
        "add-bucket",
        "restore to 3",
        "force-recovery n1",
        "misconfigure n1",
        "change-timeouts n1",
        "other-store n1",
        "join-with-other-store",
        "restart-empty",
        "start-neighbour",
        "lose-objects",
        "truncate-objects",
        "archive-objects",
        "start-restored-copy",
        "start-stranger",
        "wipe-first-nodes",
        "start-renamed-node n1",
        "drop-access-rules",
        "recover-stale-node n1",
        "impede-join",
        "clone-node n1",
        "start-former-member",
        "kill-when-healthy n1",
        "strand-leader",
        "stall-leader",
        "impair-leader",
        "stall-duties",
        "lose-zone n1,n4",
        "stale-roster n1",
        "add-node",
        "move-replica leader-of-1",
        "set-voters to 5",
        "await-repair n2",
        "stop-majority",
        "route-by-readiness",
        "evict-within-budget n2",
        "deny-quarantine n1",
        "inspect-journal n1",
        "exceed-tiering-limits",
        "interrupt-removal n1",
        "lying-sync n1,n3",
        "limit-disk n1,n3 to 200iops",
        "slow-index-flush n1,n3 by 2000ms",
        "old-index n1,n3",
        "mend-disk n1,n3",
        "clock-skew n1,n3 by -500ms",
        "clock-drift n1,n3 by 200ppm",
        "clock-jump n1,n3 by 5000ms",
        "mend-clock n1,n3",
        "cold-out",
        "revoke-store n1 only-writes",
        "deny-store n1 deletes",
        "slow-cold by 300ms",
        "cold-fails before 1000ppm after 200ppm",
        "cold-lies 500ppm",
        "mend-cold",
        "mend",
        "slow-disk n1 by 1500us",
        "clock-drift n2 by -30ppm",
        "crash n1",
    ];

    #[test]
    fn every_fault_is_printed_as_it_is_read() {
        let all = ALL.map(|text| text.parse::<Fault>().unwrap_or_else(|error| panic!("{error}")));
        for (fault, text) in all.iter().zip(ALL) {
            assert_eq!(fault.to_string(), text);
            assert_eq!(text.split(' ').next(), Some(&*fault.kind()));
        }
        let breaking = all.iter().filter(|fault| !fault.is_repair()).map(Fault::kind);
        let kinds: BTreeSet<String> = breaking.collect();
        assert_eq!(kinds, BTreeSet::from(KINDS.map(str::to_owned)));
        let slow = Fault::SlowDisk {
            whom: Target::node(1),
            by: std::time::Duration::from_micros(1500),
        };
        assert!(all.contains(&slow));
    }

    #[test]
    fn faults_are_healed_by_repairs_and_repairs_by_nothing() {
        for fault in ALL.map(|text| text.parse::<Fault>().expect("a fault")) {
            assert!(fault.healed_by().iter().all(Fault::is_repair), "{fault}");
            assert!(!fault.is_repair() || fault.healed_by().is_empty(), "{fault}");
        }
    }

    #[test]
    fn invalid_faults_are_refused_with_a_reason() {
        for text in [
            "",
            "crash",
            "crash 3",
            "crash n1 n2",
            "explode n1",
            "slow-disk n1 by 20",
            "slow-link n1 to 3 by 1ms jitter 1ms",
            "fail-read n1 -1ppm",
            "clock-jump n1 by 3s",
        ] {
            assert!(text.parse::<Fault>().is_err(), "{text}");
        }
    }
}
