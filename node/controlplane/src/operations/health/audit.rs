//! The findings of the leaders' audits of the object store. Pure.

use std::collections::BTreeSet;

use crate::admin_api::{Duty, DutyReport};
use node_model::timestamp;
use node_raftstore::objects::{Audit, ObjectAudit};

use super::survey::{Survey, groups_where};

fn audit_of(survey: &Survey, group: usize) -> Option<&Audit> {
    survey.replica(survey.groups[group].leader?, group)?.audit.as_ref()
}

/// What a restore would lack, unless one of the `duties` is overdue for it. That leaves failures within
/// the period.
pub(super) fn problems(survey: &Survey, duties: &[DutyReport]) -> Vec<String> {
    let overdue = |duty: Duty, group: usize| {
        let of_group = |it: &&DutyReport| it.group.is_some_and(|of| of.index() == group);
        duties.iter().filter(of_group).find(|it| it.overdue && it.duty == duty)
    };
    let groups = 0..survey.groups.len();
    let objects = groups
        .clone()
        .filter(|group| overdue(Duty::Audit, *group).is_none())
        .filter_map(|group| match &audit_of(survey, group)?.objects {
            ObjectAudit::Pending | ObjectAudit::Complete => None,
            ObjectAudit::Missing { count, first, defect } => Some(format!(
                "object {first} {defect} ({count} in group {group}), so reads fail and the \
             backup is incomplete; see docs/operations/cold.md#errors"
            )),
            ObjectAudit::Failed(error) => Some(format!("the objects of group {group} cannot be audited: {error}")),
        });
    let backup_of = |group| {
        let finding = audit_of(survey, group)?.backup.as_ref()?;
        let is_reported = overdue(Duty::Backup, group).is_some_and(|duty| {
            let is_defect = duty.defects.iter().any(|defect| defect.ends_with(finding));
            is_defect || duty.blocker.as_ref().is_some_and(|blocker| finding.ends_with(blocker))
        });
        (!is_reported).then_some(finding)
    };
    let findings: BTreeSet<&String> = groups.filter_map(backup_of).collect();
    let backups = findings.into_iter().filter_map(|finding| {
        let groups = groups_where(survey, |group| backup_of(group) == Some(finding))?;
        Some(format!("the backup of {groups} {finding}"))
    });
    objects.chain(backups).collect()
}

/// The groups whose leaders are too new to know.
pub(super) fn warning(survey: &Survey) -> Option<String> {
    let is_pending = |group| audit_of(survey, group).is_some_and(|audit| audit.objects == ObjectAudit::Pending);
    groups_where(survey, is_pending).map(|groups| format!("the objects of {groups} have not been audited yet"))
}

/// The times that `cold.backup_retention` should cover, but that cannot be restored.
pub(super) fn period_warnings(survey: &Survey) -> Vec<String> {
    let period_of = |group| audit_of(survey, group)?.period.as_ref();
    let not_begun = groups_where(survey, |group| {
        period_of(group).is_some_and(|period| period.since_ms.is_none())
    });
    let not_begun =
        not_begun.map(|groups| format!("the backup retention of {groups} waits for a first backup with log format 11"));
    let gaps = (0..survey.groups.len()).filter_map(|group| {
        let gaps = &period_of(group)?.gaps;
        let [from, to] = <[u64; 2]>::from(*gaps.last()?).map(timestamp::format);
        Some(format!(
            "group {group} cannot be restored to a time between {from} and {to} (gaps in its backup: {})",
            gaps.len()
        ))
    });
    let audits = (0..survey.groups.len()).filter_map(|group| audit_of(survey, group));
    // Groups share files.
    let files: BTreeSet<String> = audits.flat_map(|audit| audit.file_warnings.clone()).collect();
    not_begun.into_iter().chain(gaps).chain(files).collect()
}
