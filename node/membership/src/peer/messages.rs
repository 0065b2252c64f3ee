//! The table of peer messages. The kinds are part of the wire format: never change or reuse one.
//!
//! Each payload is encoded by the module that handles the message. A node rejects a kind that its version does not
//! know, so a new message is sent only once the cluster has a new log format. Kind `0x58` is retired.

use super::error::NotExecuted;

/// The bit of a kind that selects [`Lane::Bulk`]. It is on the wire because the receiver limits bulk requests separately.
pub const BULK: u8 = 0x80;

/// The send queue of a request. Lanes are served in this order, and each has its own limits. Requests of one kind keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Short requests that must not wait behind log entries. They have a connection of their own.
    Urgent,
    /// Log entries, and requests that may wait behind them.
    Ordinary,
    /// Large requests that must not delay log entries. Raft snapshots have a queue of their own, and a minimum share of the link.
    Bulk,
}

macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident = $kind:literal, $lane:ident, $request:literal => $response:literal;)*) => {
        /// A request that one node sends to another.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Message {
            $(
                $(#[$doc])*
                #[doc = concat!("\n\nRequest: ", $request, ". Response: ", $response, ".")]
                $name = $kind,
            )*
        }

        impl Message {
            /// All messages.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The lane in which it is sent.
            #[must_use]
            pub const fn lane(self) -> Lane {
                match self {
                    $(Self::$name => Lane::$lane,)*
                }
            }
        }

        impl TryFrom<u8> for Message {
            type Error = NotExecuted;

            fn try_from(kind: u8) -> Result<Self, NotExecuted> {
                match kind {
                    $($kind => Ok(Self::$name),)*
                    _ => Err(NotExecuted(format!("requests of kind {kind} are not known here; run the same version on all nodes"))),
                }
            }
        }

        const _: () = {
            $(assert!(($kind >= BULK) == matches!(Lane::$lane, Lane::Bulk), "the lane must match the BULK bit");)*
        };
    };
}

messages! {
    /// Raft AppendEntries. Heartbeats use the urgent lane instead.
    AppendEntries = 0x01, Ordinary, "`AppendRequest`" => "`AppendResponse`";
    /// Raft RequestVote.
    Vote = 0x02, Urgent, "`VoteRequest`" => "`VoteResponse`";
    /// Raft pre-vote, which changes no state.
    PreVote = 0x03, Urgent, "`VoteRequest`" => "`VoteResponse`";
    /// Leadership transfer.
    TransferLeader = 0x04, Ordinary, "`TransferRequest`" => "`TransferResponse`";
    /// Compares the digests of two replicas.
    Compare = 0x05, Ordinary, "`CompareRequest`" => "`Comparison`";
    /// Asks the leader for a read index.
    ReadIndex = 0x40, Ordinary, "empty" => "the index and the leader's time in Unix milliseconds, both big-endian `u64`";
    /// Asks for the wall clock.
    Clock = 0x41, Urgent, "empty" => "Unix milliseconds, big-endian `u64`";
    /// Exchanges the availability of two nodes.
    Notice = 0x42, Urgent, "the sender's notice" => "the receiver's notice";
    /// Reports the sender's usage, for limits that apply to the whole cluster.
    Usage = 0x43, Urgent, "a version byte and the usage" => "empty";
    /// Announces the groups that the sender leads, to a node that does not vote in them.
    Announce = 0x44, Urgent, "`Announcement`" => "empty";
    /// Exchanges the revoked access tokens of two nodes.
    Revocations = 0x51, Urgent, "the sender's digests, as JSON" => "those that it lacks, as JSON";
    /// Asks whether the receiver reaches groups that the sender does not.
    Reach = 0x47, Urgent, "the groups, as JSON" => "`Reach` as JSON";
    /// Asks for a health report, or probes the connection.
    Health = 0x48, Urgent, "JSON, or empty for a probe" => "`MemberReport` as JSON, or empty for a probe";
    /// Asks for the state of a scrub.
    Scrub = 0x49, Ordinary, "1 to start a scrub first; another 1 to include the S3 bucket" => "`ScrubState` as JSON";
    /// Asks how far the groups that the receiver leads are backed up, and optionally for a verified backup.
    BackupStatus = 0x59, Ordinary, "`Question` as JSON" => "an `Answer` for each of these groups, as JSON";
    /// Asks whether every group has a healthy quorum without the sender.
    ConfirmQuorum = 0x4a, Ordinary, "empty" => "empty, or a rejection if not";
    /// Asks the leader to confirm that the sender is no member, so that it may delete its replica.
    Release = 0x4b, Ordinary, "`ReleaseRequest`" => "`Confirmation`";
    /// Asks the leader for a Raft snapshot, for a replica that was released.
    Refill = 0x4c, Ordinary, "the sender's member id" => "empty, after the transfer";
    /// Asks for the free space of a node and the sizes of its replicas, to plan moves.
    Capacity = 0x4d, Ordinary, "empty" => "JSON, see `operations`";
    /// Asks how well the receiver could lead.
    Fitness = 0x4f, Ordinary, "one byte, 1 to probe the object store first" => "JSON, see `service::fitness`";
    /// Asks whether the receiver's object store has a mark.
    FindMark = 0x50, Ordinary, "a `Mark` or null, as JSON" => "JSON, see `service::store_check`";
    /// Starts a step of an erasure, or asks for its state.
    Erase = 0x5c, Ordinary, "`Step` as JSON" => "`StepState` as JSON";
    /// A piece of a Raft snapshot.
    SnapshotPiece = 0x81, Bulk, "`Piece` and its bytes" => "`PieceReply`";
    /// Asks which bytes of a Raft snapshot the receiver already has.
    SnapshotOffer = 0x82, Bulk, "`Offer`" => "`OfferReply`";
    /// Asks for intact copies of corrupt bytes.
    Repair = 0x83, Bulk, "a list of `Item`" => "the length of each copy, and their bytes";
    /// Asks any replica for the state of its group, to rebuild a corrupt index.
    FetchState = 0x84, Bulk, "`StateRequest`" => "empty for a probe, or `PieceContent` and its bytes";
    /// Forwards a command to the leader.
    Forward = 0xc0, Bulk, "big-endian `u32` length of the metadata, metadata, body" => "a status byte, and the outcome if there is one";
    /// Reads from a replica, for a node that has none.
    Query = 0xc1, Bulk, "a query, see `service::view`" => "its result";
    /// Waits for a change of streams, for a node that has no replica of them.
    Wait = 0xc2, Bulk, "what the sender has seen, see `service::mirror`" => "what has changed";
}

impl Message {
    /// Its number on the wire.
    #[must_use]
    pub const fn kind(self) -> u8 {
        self as u8
    }

    /// Whether it copies data to or from a replica. Its deadline is then measured from the last progress of the connection, unless it is
    /// sent as urgent.
    pub(super) const fn is_transfer(self) -> bool {
        matches!(
            self,
            Self::AppendEntries | Self::SnapshotPiece | Self::SnapshotOffer | Self::Repair | Self::FetchState
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden: nodes of different releases exchange these kinds.
    #[test]
    fn kinds_are_stable() {
        let kinds = Message::ALL
            .iter()
            .map(|message| format!("{message:?}={:02x}", message.kind()));
        assert_eq!(
            kinds.collect::<Vec<_>>().join(" "),
            "AppendEntries=01 Vote=02 PreVote=03 TransferLeader=04 Compare=05 ReadIndex=40 Clock=41 Notice=42 Usage=43 Announce=44 \
             Revocations=51 \
             Reach=47 Health=48 Scrub=49 BackupStatus=59 \
             ConfirmQuorum=4a Release=4b Refill=4c Capacity=4d Fitness=4f FindMark=50 \
             Erase=5c SnapshotPiece=81 SnapshotOffer=82 Repair=83 FetchState=84 Forward=c0 Query=c1 Wait=c2"
        );
    }
}
