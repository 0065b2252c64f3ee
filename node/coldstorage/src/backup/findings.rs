//! Publishes the results of the audit. It has two parts: the garbage collector lists the objects of a group, and the
//! auditor of the backup lists the files.

use std::collections::BTreeMap;

use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_raftstore::objects::{BackupState, Defect, ObjectAudit, Store, key_of};
use node_raftstore::replication::Duty;

/// The finding that follows from the defects of referenced objects. Logs them.
pub(crate) fn object_audit(cluster: u128, group: GroupId, defects: &BTreeMap<ObjectId, Defect>) -> ObjectAudit {
    let Some((first, &defect)) = defects.first_key_value() else {
        return ObjectAudit::Complete;
    };
    let (count, first) = (defects.len() as u64, key_of(cluster, group, *first));
    tracing::error!(
        event = "objects_missing",
        group = group.0,
        count,
        first,
        ?defect,
        "referenced objects are missing from the object store, truncated or archived"
    );
    ObjectAudit::Missing { count, first, defect }
}

/// Publishes what is known of the objects of a group.
pub(crate) fn publish_object_audit(service: &Service, store: &Store, group: GroupId, finding: ObjectAudit) {
    let duty = service.groups.duties().of(Duty::Audit, group);
    match &finding {
        ObjectAudit::Pending => {}
        ObjectAudit::Failed(error) => duty.blocked(error),
        ObjectAudit::Complete => {
            duty.set_defect("objects", None);
            duty.pending(0);
            record_part(service, store, group, |state| state.has_audited_objects = true);
        }
        ObjectAudit::Missing { count, first, defect } => {
            let text = format!(
                "object {first} {defect} ({count} in all), so reads fail and the backup is incomplete; see \
                 docs/operations/cold.md#errors"
            );
            duty.set_defect("objects", Some(text));
            duty.pending(*count);
            // The audit is not stalled, and another leader would find the same.
            record_part(service, store, group, |state| state.has_audited_objects = true);
        }
    }
    store.update_audit(group, |audit| audit.objects = finding);
}

/// Records that the backup files of a group were audited.
pub(super) fn record_file_audit(service: &Service, store: &Store, group: GroupId) {
    record_part(service, store, group, |state| state.has_audited_files = true);
}

/// The audit counts as done only once both parts are, so that neither hides that the other hangs.
fn record_part(service: &Service, store: &Store, group: GroupId, mark: impl FnOnce(&mut BackupState)) {
    let is_done = store.with_backup_state(group, |state| {
        mark(state);
        let is_done = state.has_audited_objects && (state.has_audited_files || !service.config.cold.has_backup());
        if is_done {
            (state.has_audited_objects, state.has_audited_files) = (false, false);
        }
        is_done
    });
    if is_done {
        service.groups.duties().of(Duty::Audit, group).progressed();
    }
}
