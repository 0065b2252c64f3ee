//! What each way of bringing data back does to each kind of state (docs/operations/state.md).
//!
//! The table is the specification. `stored` assigns every stored field to one of its rows, and the tests of this crate
//! observe every cell on running nodes, and compare the manual with it.

mod stored;

pub use stored::stored_fields;

/// A way to bring data back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// `holdfast restore`.
    Restore,
    /// `holdfast restore --at`.
    RestoreToTime,
    /// `holdfast restore --clone`.
    Clone,
    /// `holdfast recover`.
    Recover,
    /// `holdfast backup extract`, into the cluster of the backup.
    Extract,
    /// `holdfast backup extract --archive`, and `holdfast import` into another cluster.
    ExtractAndImport,
    /// `holdfast stream copy '*' --subscriptions`, to another cluster.
    Copy,
    /// The same with `--mirror`.
    Mirror,
    /// `holdfast export`, and `holdfast import --subscriptions` into another cluster.
    ExportAndImport,
    /// The same with `--salvage`, for the intact items of a damaged archive.
    DamagedImport,
    /// `holdfast salvage`, and `holdfast import` into another cluster.
    SalvageAndImport,
}

impl Operation {
    /// The columns of the table, with their headings in the manual.
    pub const ALL: [(Self, &str); 11] = [
        (Self::Restore, "Restore"),
        (Self::RestoreToTime, "Restore to a time"),
        (Self::Clone, "Clone"),
        (Self::Recover, "Recover"),
        (Self::Extract, "Extract"),
        (Self::ExtractAndImport, "Extract and import"),
        (Self::Copy, "Copy"),
        (Self::Mirror, "Mirror"),
        (Self::ExportAndImport, "Export and import"),
        (Self::DamagedImport, "Import of a damaged archive"),
        (Self::SalvageAndImport, "Salvage and import"),
    ];
}

/// What an operation does to a kind of state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It is as the source had it at the time that was restored or copied.
    Kept,
    /// It gets a new value, or counts from the operation.
    Restarted,
    /// It stays as it was just before the operation: in the latest backup, or in the destination cluster.
    CarriedForward,
    /// The union of the source's and the destination's.
    Merged,
    /// It is absent afterwards.
    Dropped,
}

impl Effect {
    /// As in the manual.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::Restarted => "restarted",
            Self::CarriedForward => "carried forward",
            Self::Merged => "merged",
            Self::Dropped => "dropped",
        }
    }
}

macro_rules! table {
    ($( $kind:ident [$($effect:ident)*] $title:literal; )*) => {
        /// State that all operations treat as a unit.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            $( #[doc = $title] $kind, )*
        }

        impl Kind {
            /// The rows of the table, with their headings in the manual.
            pub const ALL: &[(Self, &str)] = &[$( (Self::$kind, $title) ),*];

            /// One cell of the table.
            #[must_use]
            pub fn effect(self, operation: Operation) -> Effect {
                use Effect::{CarriedForward as C, Dropped as D, Kept as K, Merged as M, Restarted as R};
                let row: [Effect; Operation::ALL.len()] = match self {
                    $( Self::$kind => [$($effect),*], )*
                };
                row[operation as usize]
            }
        }
    };
}

// Columns: restore, restore to a time, clone, recover, extract, extract and import, copy, mirror, export and import,
// import of a damaged archive, salvage and import.
table! {
    Data             [K K K K K K K K K K K] "Data, offsets and content type";
    CommitTimes      [K K K K K K K K K K K] "Commit and creation times";
    AppendBoundaries [K K K K K K K K K K K] "Append boundaries";
    Closure          [K K K K K K K K K K K] "Closed state and close reason";
    Producers        [K K K K K K K K K K K] "Producers and their epochs";
    StreamSeq        [K K K K K K K K K K K] "`Stream-Seq`";
    Snapshots        [K K K K K K K K K K K] "Snapshots";
    SnapshotTimes    [K K K K R R R R R R R] "When a snapshot was published";
    RetentionPolicy  [K K K K K K K K K K K] "Retention policies";
    Timeouts         [K K K K K K K K K K K] "TTL, expiry time and idle timeout";
    // Nobody could use the stream in between, so that time must not count against it.
    TtlCountdown     [R R R R R R R R R R R] "Time left of a TTL";
    IdleCountdown    [R R R R R R R R R R R] "Time left of an idle timeout";
    // An offset may be assigned again to other data, and readers must be able to notice.
    Incarnations     [R R R R R R R R R R R] "Incarnation tokens and entity tags";
    Forks            [K K K K D D D D D D D] "Links from forks to their sources";
    CopyOrigins      [K K K K R R R R R R R] "Which stream a copy was made from";
    // Bringing back streams changes nothing else.
    Buckets          [K K K K C K K K K K K] "Buckets and their default retention";
    Subscriptions    [K K K K C D K K K K D] "Subscriptions and their settings";
    Provenance       [K K K K C R R R R R R] "When and by whom a bucket or subscription was created";
    // Finished jobs stay finished, and unfinished ones run.
    Positions        [K K K K K D K K K K D] "Acknowledged offsets and closes";
    FailedAttempts   [K K K K D D D D D D D] "Failed attempts and parked streams";
    Wakes            [D D D D C D D D D D D] "Wakes in flight and their leases";
    // The source may still deliver, so the destination is paused.
    Running          [K K D K C D D D D D D] "Running state of subscriptions";
    // A key that was rotated, or a token that was revoked, may have leaked.
    WebhookKeys      [K C R K C C C C C C C] "Webhook signing keys";
    Revocations      [K C C K C M M M M M M] "Revoked tokens";
    // Carrying it forward would claim that data is erased which the restore has brought back.
    Erasure          [K K K K C C C C C C C] "Record of the last erasure";
    ClusterId        [K K R K C C C C C C C] "Cluster id";
}
