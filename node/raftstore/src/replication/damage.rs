//! Classification of errors by their cause. The repair depends only on what is damaged, not on the code that met it.

use std::io;

use node_model::stream::BadFormat;
use storage::journal::JournalError;

/// The part of a data directory that is damaged. For objects, see
/// [`Store::is_damage`](crate::objects::Store::is_damage).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage {
    /// The index is rebuilt at the next start.
    Index,
    /// Records are repaired in place. If that is impossible, the directory is quarantined.
    Journal,
}

impl Damage {
    /// The damage that has caused an error; `None` for any other cause, such as a full disk or a wrong setting.
    pub(crate) fn of(error: &io::Error) -> Option<Self> {
        let cause = error.get_ref();
        if let Some(error) = cause.and_then(|cause| cause.downcast_ref()) {
            return Self::of_journal(error);
        }
        match cause.and_then(|cause| cause.downcast_ref()) {
            Some(BadFormat::HeldBack { .. }) => None,
            // The index reports failed checksums with this kind, and so do the decoders of its rows.
            _ => (error.kind() == io::ErrorKind::InvalidData).then_some(Self::Index),
        }
    }

    pub(crate) fn of_journal(error: &JournalError) -> Option<Self> {
        matches!(error, JournalError::Damaged { .. }).then_some(Self::Journal)
    }

    /// For records whose checksums are valid, but which are malformed or contradict each other.
    pub(crate) fn of_records(error: &BadFormat) -> Option<Self> {
        match error {
            BadFormat::Empty { .. } | BadFormat::Damaged { .. } => Some(Self::Journal),
            BadFormat::Version { .. } | BadFormat::HeldBack { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_classified_by_its_cause() {
        let (segment, offset, what) = (1, 64, "checksum mismatch".into());
        let (found, log_format) = (9, 8);
        let table = [
            (io::ErrorKind::InvalidData.into(), Some(Damage::Index)),
            (BadFormat::Empty { what: "row" }.into(), Some(Damage::Index)),
            (
                io::Error::other(JournalError::Damaged { segment, offset, what }),
                Some(Damage::Journal),
            ),
            (io::Error::other(JournalError::Closed), None),
            (BadFormat::HeldBack { found, log_format }.into(), None),
            (io::ErrorKind::StorageFull.into(), None),
        ];
        for (error, expected) in table {
            assert_eq!(Damage::of(&error), expected, "{error}");
        }
    }
}
