//! `holdfast journal inspect` on the directory of a stopped node, compared with what a start would recover.

use std::collections::BTreeMap;

use futures_util::TryFutureExt;
use storage::journal::inspect::{Detail, Report, inspect};
use storage::journal::{Journal, Options, RecordKind, RecoveredRecord};

use crate::cluster::fault::Target;
use crate::cluster::machine::Machine;
use crate::cluster::operator::{Operator, Outcome, POLL, Skipped};
use crate::cluster::{Cluster, Exemption};
use crate::disk::{SimulatedDisk, at_once};

/// The property that a clean shutdown seals the journal, and that an inspection reports what recovery finds.
const JOURNAL_INSPECTION: &str = "journal-inspection";

const FOLDER: &str = "journal";

/// How many copies of the journal are inspected with a flipped bit.
const CORRUPT_COPIES: u32 = 3;

/// Per segment and group, the number of records and the bytes of their payloads. Repeated records do not count.
type Totals = BTreeMap<(u64, u32), (u64, u64)>;

/// Inspects the journal after a clean shutdown.
pub(crate) fn check_seal(cluster: &Cluster, machine: &Machine) {
    let id = machine.id;
    let is_corrupt = cluster.is_damaged(id) || cluster.state().corruption.machines.contains(&id);
    let is_faulty = is_corrupt || machine.state().disk_fault.is_some() || machine.disk.is_filled();
    let options = cluster.journal_options(machine);
    let Some(options) = options.filter(|_| !cluster.exempt_if(is_faulty, Exemption::SealAfterDiskFault)) else {
        return;
    };
    let rng = cluster.engine().rng().fork("inspection");
    if let Err(because) = at_once(check(&machine.disk.durable_snapshot(&rng), &options, true)) {
        cluster.report(JOURNAL_INSPECTION, format!("the journal of n{id}: {because}"));
    }
}

/// A node is stopped cleanly. Copies of its journal that have a flipped bit are inspected.
pub(crate) async fn inspect_journal(operator: Operator, target: Target) -> Outcome {
    let id = operator.member_for(&target);
    operator.quiesce().await;
    let machine = operator.machine(id);
    let options = operator.journal_options(machine);
    let options = options.ok_or(Skipped("the node has no journal"))?;
    operator.stop(id);
    while machine.node().is_some() {
        operator.agenda().waiting_for = format!("n{id} has not shut down");
        operator.sleep(POLL / 4).await;
    }
    for copy in 1..=CORRUPT_COPIES {
        let rng = operator.engine().rng().fork(&format!("inspection {copy}"));
        let disk = machine.disk.durable_snapshot(&rng);
        let flipped = disk.rot_somewhere(FOLDER);
        if let Err(because) = at_once(check(&disk, &options, false)) {
            let flipped = flipped.map_or(String::new(), |(path, at)| {
                format!(" with a bit flipped at {at} of `{path}`")
            });
            operator.report(JOURNAL_INSPECTION, format!("the journal of n{id}{flipped}: {because}"));
        }
    }
    operator.release(id);
    Ok(())
}

/// `is_sealed`: the journal is as a clean shutdown has left it.
async fn check(disk: &SimulatedDisk, options: &Options, is_sealed: bool) -> Result<(), String> {
    let disk = disk.mount();
    let mut recovered = Totals::new();
    let mut visit = |record: RecoveredRecord| {
        if !record.repeated {
            let key = (record.location.position.segment, record.group);
            let (records, bytes) = recovered.entry(key).or_default();
            *records += 1;
            *bytes += record.payload.len() as u64;
        }
    };
    let replayed = Journal::replay(&disk, FOLDER, options, &mut visit).await;
    let inspect = |detail| inspect(disk.clone(), FOLDER, detail).map_err(|error| error.to_string());
    let report = inspect(Detail::Segments).await?;
    match (replayed, &report.damage) {
        (Ok(()), None) => {}
        (Err(_), Some(_)) => return Ok(()),
        (replayed, damage) => {
            return Err(format!(
                "recovery ends with {replayed:?}, but the reported damage is {damage:?}"
            ));
        }
    }
    if !is_sealed {
        return Ok(());
    }
    let reported = totals(&report);
    if reported != recovered {
        return Err(format!("recovery finds {recovered:?}, but the report has {reported:?}"));
    }
    let last = report.segments.iter().rfind(|segment| segment.batches > 0);
    let segment = last.ok_or("no segment has records")?.id;
    let detailed = inspect(Detail::Records { segment }).await?;
    let listed = detailed.segments.into_iter().find(|it| it.id == segment);
    let listed = listed.ok_or("the last segment is not listed")?;
    let records = listed.records.unwrap_or_default();
    let repeated = records.iter().filter(|record| record.repeated).count() as u64;
    let others: u64 = listed.kinds.values().sum();
    if (listed.repeated, repeated + others) != (repeated, records.len() as u64) {
        return Err(format!(
            "the counts of segment {segment} differ from its list of records"
        ));
    }
    // Without a seal, corruption of the last batch would be taken for a torn write.
    match records.last() {
        Some(last) if last.kind == RecordKind::Seal && report.unfinished.is_none() => Ok(()),
        last => Err(format!(
            "after a clean shutdown it ends with {last:?}, and {:?} is unfinished",
            report.unfinished
        )),
    }
}

/// The totals of the segments that are not freed.
fn totals(report: &Report) -> Totals {
    let is_freed = |id: u64| report.freed.iter().any(|(first, last)| (*first..=*last).contains(&id));
    let mut totals = Totals::new();
    for segment in report.segments.iter().filter(|segment| !is_freed(segment.id)) {
        for (number, group) in &segment.groups {
            totals.insert((segment.id, *number), (group.records, group.payload_bytes));
        }
    }
    totals
}
