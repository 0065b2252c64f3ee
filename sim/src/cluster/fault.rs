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

impl From<Fault> for String {
    fn from(fault: Fault) -> Self {
        fault.to_string()
    }
}

impl TryFrom<String> for Fault {
    type Error = ParseFaultError;

    fn try_from(text: String) -> Result<Self, ParseFaultError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The forms that the examples of the table lack: roles, units, and parameters that are left out.
    const OTHER_FORMS: [&str; 12] = [
        "crash leader-of-3",
        "power-loss everyone",
        "stop follower-of-0",
        "restart nobody",
        "freeze anyone",
        "thaw a-minority",
        "slow-link n1,n3 by 20ms jitter 1500us",
        "slow-disk n1 by 1500us",
        "clock-drift n2 by -30ppm",
        "fail-sync n1,n3",
        "deny-store n1 deletes",
        "grow to 3",
    ];

    fn all_forms() -> Vec<String> {
        [table::examples(), OTHER_FORMS.map(str::to_owned).into()].concat()
    }

    #[test]
    fn every_fault_is_printed_as_it_is_read() {
        for text in all_forms() {
            let fault: Fault = text.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(fault.to_string(), text);
            assert_eq!(text.split(' ').next(), Some(&*fault.kind()));
            assert_eq!(KINDS.contains(&&*fault.kind()), !fault.is_repair());
        }
        let slow = Fault::SlowDisk {
            target: Target::node(1),
            by: std::time::Duration::from_micros(1500),
        };
        assert_eq!("slow-disk n1 by 1500us".parse(), Ok(slow));
    }

    #[test]
    fn faults_are_healed_by_repairs_and_repairs_by_nothing() {
        for fault in all_forms().iter().map(|text| text.parse::<Fault>().expect("a fault")) {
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
