//! Reads the disks as a power loss at this moment would leave them, and looks there for what is committed.

use std::collections::{BTreeMap, BTreeSet};

use node::Node;
use node::ids::MemberId;
use node::replication::GroupStatus;
use storage::journal::{Journal, JournalError, RecordKind, RecoveredRecord, Scanned};

use super::chunks::check_chunk_rows;
use crate::cluster::Cluster;
use crate::cluster::exemptions::Exemption;
use crate::cluster::machine::Machine;
use crate::cluster::observation::{leads, place};
use crate::invariant::{Durable, Violation, commit_durability, flush_durability};

/// What is committed in a group.
struct Committed {
    /// The last entry: index and term.
    entry: (u64, u64),
    /// The sets of voters of which a majority has it each.
    voters: Vec<BTreeSet<MemberId>>,
}

/// Whether no change of members is in progress, by the sets of voters that are applied.
fn is_settled(applied: &[BTreeSet<MemberId>], status: &GroupStatus) -> bool {
    matches!(applied, [only] if only.iter().eq(&status.voters))
}

impl Committed {
    fn of(node: &Node, status: &GroupStatus) -> Option<Self> {
        if !status.is_local {
            // What it knows of the members may be newer than its log.
            return None;
        }
        let (mut voters, _) = node.groups().applied_members(status.group);
        // During a change of members, entries behind the applied one may be committed by other sets of voters.
        let entry = if is_settled(&voters, status) {
            status.committed
        } else {
            status.applied
        };
        // Once the entry that ends a joint configuration is in the log, the set that stays commits the entries before it, too.
        if let Some(stays) = voters.iter().find(|set| set.iter().eq(&status.voters)) {
            voters = vec![stays.clone()];
        }
        entry.map(place).map(|entry| Self { entry, voters })
    }

    /// Checks that a majority of each set of voters has the entry. A voter whose disk was lost counts as having it: it was there.
    fn check(&self, group: u32, disks: &BTreeMap<u64, BTreeMap<u32, Durable>>) -> Result<(), Violation> {
        let (lost, nothing) = (Durable::everything(), Durable::default());
        let disk = |voter: &MemberId| match disks.get(&voter.0) {
            Some(groups) => groups.get(&group).unwrap_or(&nothing),
            None => &lost,
        };
        let (index, term) = self.entry;
        self.voters.iter().try_for_each(|voters| {
            let disks: Vec<_> = voters.iter().map(disk).collect();
            commit_durability(group, index, term, &disks)
        })
    }
}

/// Reads the disks now. Right before a power loss, data that was only written would be missed.
pub async fn check_durability(cluster: &Cluster) {
    cluster.record(check_disks(cluster).await);
}

/// Compares what a node counts as flushed with the rows that every crash keeps.
pub(super) fn check_flushed(cluster: &Cluster, id: u32, status: &GroupStatus) -> Result<(), Violation> {
    let (group, durable) = (status.group, cluster.machine(id).durably_applied(status.group));
    flush_durability(id, group.0, status.flushed.map(|entry| entry.index), durable)
}

/// Looks for committed entries on the disks; reads only as many disks as are needed for a majority.
pub(super) async fn check_disks(cluster: &Cluster) -> Result<(), Violation> {
    check_chunk_rows(cluster)?;
    // Committed entries first, then the disks: durable data only grows, so this order reports no false violations.
    let mut committed: BTreeMap<u32, Committed> = BTreeMap::new();
    let machines = cluster.machines();
    for node in machines.iter().filter_map(Machine::node) {
        for status in node.groups().status() {
            // A precondition, not an exemption: a restore or a forced recovery begins with entries from the backup
            // or from one node, which no quorum has acknowledged. The first entry that a leader commits covers them.
            let is_own = |found: &Committed| {
                let has_quorum = leads(&status) && node.status().membership.bootstrapped;
                !cluster.is_restoring() || has_quorum && found.entry.1 == status.term
            };
            let Some(found) = Committed::of(&node, &status).filter(is_own) else {
                continue;
            };
            if Some(found.entry) > committed.get(&status.group.0).map(|known| known.entry) {
                committed.insert(status.group.0, found);
            }
        }
    }
    let members = Vec::from_iter(machines.iter().filter_map(|it| Some((it, cluster.member_on(it)?))));
    // Disks that are yet to be read count as empty.
    let unread = members.iter().map(|(_, member)| (*member, BTreeMap::new()));
    let mut disks: BTreeMap<u64, BTreeMap<u32, Durable>> = unread.collect();
    let check = |disks: &_| committed.iter().try_for_each(|(group, it)| it.check(*group, disks));
    for (machine, member) in members {
        match durable_on(cluster, machine).await {
            Some(found) if cluster.member_on(machine) == Some(member) => disks.insert(member, found),
            _ => disks.remove(&member),
        };
        if check(&disks).is_ok() {
            break;
        }
    }
    check(&disks)?;
    cluster.checks().confirmed_on_disks += committed.len() as u64;
    Ok(())
}

/// What a power loss would certainly leave of each group on a disk. `None` if the disk is damaged: it had what it acknowledged.
pub(crate) async fn durable_on(cluster: &Cluster, machine: &Machine) -> Option<BTreeMap<u32, Durable>> {
    if cluster.exempts_replicas(machine.id) {
        return None;
    }
    let mut found = BTreeMap::new();
    let Some(options) = cluster.journal_options(machine) else {
        return Some(found);
    };
    let disk = machine.written_disk().mount();
    let mut visit = |record: RecoveredRecord| collect(&mut found, &record);
    let replayed = Journal::replay(&disk, "journal", &options, &mut visit).await;
    let was_corrupted = cluster.state().corruption.machines.contains(&machine.id);
    match replayed {
        Ok(()) => Some(found),
        Err(JournalError::Damaged { .. }) if cluster.exempts_majority_corruption() => None,
        // The repair of a bad sector leaves zeros in place of unreferenced records. A start passes over such a gap.
        Err(JournalError::Damaged { .. }) if cluster.exempt_if(was_corrupted, Exemption::CorruptJournal) => {
            let mut found = BTreeMap::new();
            let mut visit = |scanned| {
                if let Scanned::Record(record) = scanned {
                    collect(&mut found, &record);
                }
            };
            let replayed = Box::pin(Journal::replay_for_repair(&disk, "journal", &options, &mut visit)).await;
            Some(replayed.map(|()| found).unwrap_or_default())
        }
        // An unreadable journal holds nothing for certain; a majority must still have everything.
        Err(_) => Some(BTreeMap::new()),
    }
}

fn collect(found: &mut BTreeMap<u32, Durable>, record: &RecoveredRecord) {
    let durable = found.entry(record.group).or_default();
    match record.kind {
        RecordKind::Entry => {
            // Mostly it is the next one.
            if durable.entries.keys().next_back() >= Some(&record.index) {
                durable.entries.split_off(&record.index);
            }
            durable.entries.insert(record.index, record.term);
        }
        RecordKind::Truncate => drop(durable.entries.split_off(&record.index)),
        // A forced recovery may start a log again.
        RecordKind::Purge => durable.covered_to = record.index,
        _ => {}
    }
}
