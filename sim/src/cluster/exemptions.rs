//! Exemptions: where a check or a fault is skipped because the documented guarantee ends. Each is counted, and sweeps report the sums.

use std::collections::BTreeMap;

use super::Cluster;

/// A check or a fault that was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// The durability check cannot replay a journal before its corrupt record is repaired. It assumes that the node has its entries.
    CorruptJournal,
    /// A node may exit when it is removed, or when a procedure has given it corrupt data or a wrong configuration.
    ExitDuringProcedure,
    /// A node does not start while its disk has no space to recall its node-local object store.
    ExitWithoutSpaceToRecall,
    /// Outside of procedures, a disk may be lost right after its node has confirmed another's quarantine.
    QuarantineOutsideProcedure,
    /// Procedures and corrupt records use up the redundancy that the loss of another disk needs.
    DamageWithoutRedundancy,
    /// After a restore or a forced recovery, the offsets and sequence numbers of clients may be invalid, and their calls rejected.
    AnswersAfterRollback,
    /// No read followed the last appends before a restore or a forced recovery. The ledger checks what must have survived.
    UnreadAppendsBeforeRollback,
}

impl Exemption {
    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CorruptJournal => "journal with a corrupt record not checked for durability",
            Self::ExitDuringProcedure => "node exited during a procedure that concerns it",
            Self::ExitWithoutSpaceToRecall => "node exited without the space to recall cold data",
            Self::QuarantineOutsideProcedure => "quarantine outside of a procedure not checked",
            Self::DamageWithoutRedundancy => "disk damage not injected for lack of redundancy",
            Self::AnswersAfterRollback => "availability-after-recovery not checked after a rollback",
            Self::UnreadAppendsBeforeRollback => "append-durability inconclusive before a rollback",
        }
    }
}

impl Cluster {
    /// Counts an exemption.
    pub fn exempt(&self, exemption: Exemption) {
        *self.state().exemptions.entry(exemption).or_default() += 1;
    }

    /// How often each exemption has applied.
    #[must_use]
    pub fn exemptions(&self) -> BTreeMap<Exemption, u64> {
        self.state().exemptions.clone()
    }
}
