//! The findings of the leaders' audits of the object store. Pure.

use std::collections::BTreeSet;

use super::survey::{Survey, groups_where};
use crate::objects::{Audit, ObjectAudit};

fn audit_of(survey: &Survey, group: usize) -> Option<&Audit> {
    survey.replica(survey.groups[group].leader?, group)?.audit.as_ref()
}

/// What a restore would lack.
pub(super) fn problems(survey: &Survey) -> Vec<String> {
    let groups = 0..survey.groups.len();
    let objects = groups
        .clone()
        .filter_map(|group| match &audit_of(survey, group)?.objects {
            ObjectAudit::Pending | ObjectAudit::Complete => None,
            ObjectAudit::Missing { count, first } => Some(format!(
                "object {first} is missing from the object store ({count} in group {group}), so reads fail and the \
             backup is incomplete; see docs/object-store.md#errors"
            )),
            ObjectAudit::Failed(error) => Some(format!("the objects of group {group} cannot be audited: {error}")),
        });
    let backup_of = |group| audit_of(survey, group)?.backup.as_ref();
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
