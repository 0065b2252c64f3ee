//! Exchange: the request for intact copies, and how a replica responds to it.
//!
//! Journals differ between nodes, so a request names what the bytes are, and not where.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use net::rt::{self, Instant, Quantum};
use node_membership::peer::{Message, NotExecuted, PeerError};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::Offset;
use serde::{Deserialize, Serialize};
use storage::journal::{JournalError, Position, with_padding};

use super::Repairer;
use super::donor::{StateRequest, rejection};
use super::intact::is_intact;
use crate::replication::{
    adapter::types::log_id,
    error::RequestError,
    log::codec::encode_entry,
    read::{chunks::OnCorruption, error::ReadError, view::GroupView},
    state_machine::StateMachine,
    suspects::{Finder, Suspect},
    transport::{transmission_time, wire},
};

/// The most items of one request, and their bytes. A single item may be larger.
pub(super) const REQUEST_ITEMS: Quantum = Quantum::new(1..=4096);
pub(super) const REQUEST_BYTES: u64 = 4 << 20;

/// The items of the first request to a peer, which may need a disk read for each.
const FIRST_ITEMS: Quantum = Quantum::new(1..=16);

/// What corrupt bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    /// An encoded log entry.
    Entry { term: u64, index: u64 },
    /// The bytes of a stream or blob that end at this offset.
    Bytes { incarnation: u64, end: u64, len: u32 },
}

/// Corrupt bytes, with their checksum as this node has stored it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) item: Item,
    pub(super) position: Position,
    pub(super) len: u32,
    pub(super) crc32c: u32,
}

impl Wanted {
    /// What to write, if a copy is the original.
    fn verify(&self, copy: Bytes) -> Option<Bytes> {
        if copy.len() != self.len as usize {
            return None;
        }
        let stored = match self.item {
            Item::Entry { .. } => with_padding(&copy),
            Item::Bytes { .. } => copy,
        };
        (crc32c::crc32c(&stored) == self.crc32c).then_some(stored)
    }
}

/// The head of a response: for each item the length of its copy in the tail, if there is one. It ends early
/// at an item that the peer cannot provide now.
type Lengths = Vec<Option<u32>>;

/// How the other nodes responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peers {
    /// There are none, or all reject the request.
    Unable,
    /// None responded, but one might later.
    Unreachable,
    /// Some responded, but not all of them for every item.
    Incomplete,
    /// All responded for every item that is still missing.
    Responded,
}

/// How far one peer has been asked.
struct Cursor {
    peer: MemberId,
    /// The first item that it has not responded for.
    next: usize,
    /// The most items of its next request.
    window: usize,
}

/// A completed request.
struct Exchange {
    cursor: Cursor,
    /// The numbers of its items.
    asked: Vec<usize>,
    took: Duration,
    response: Result<Bytes, PeerError>,
}

impl Repairer {
    /// Asks all other nodes, and returns the first verified copy of each item. Continues while any of them responds:
    /// the requests to each grow while it is fast, and shrink to one item after a timeout.
    pub(super) async fn fetch(&self, group: GroupId, wanted: &[Wanted]) -> (Vec<Option<Bytes>>, Peers) {
        let ask = |cursor: Cursor, copies: &[Option<Bytes>]| {
            let missing = (cursor.next..wanted.len()).filter(|at| copies[*at].is_none());
            let asked: Vec<usize> = missing.take(cursor.window).collect();
            (!asked.is_empty()).then(|| self.exchange(group, wanted, cursor, asked))
        };
        let mut copies = vec![None; wanted.len()];
        let mut calls = FuturesUnordered::new();
        for peer in self.transport.peers() {
            let (next, window) = (0, FIRST_ITEMS.get());
            calls.extend(ask(Cursor { peer, next, window }, &copies));
        }
        let (mut has_response, mut may_respond, mut is_complete) = (false, false, true);
        while copies.contains(&None)
            && let Some(exchange) = calls.next().await
        {
            let (mut cursor, asked) = (exchange.cursor, exchange.asked);
            match exchange.response {
                Ok(response) => {
                    let covered = take_verified(wanted, &asked, &response, &mut copies);
                    has_response = true;
                    // An item that the peer cannot read now must not block those after it.
                    is_complete &= covered > 0;
                    cursor.next = asked[covered.saturating_sub(1)] + 1;
                    if exchange.took < self.deadline / 4 {
                        cursor.window = 2 * covered.max(1);
                    }
                }
                Err(error) if error.sent && !error.is_rejection() && asked.len() > 1 => cursor.window = 1,
                Err(error) => {
                    may_respond |= !error.is_rejection() || error.is_overload();
                    is_complete = false;
                    continue;
                }
            }
            calls.extend(ask(cursor, &copies));
        }
        let peers = match has_response {
            true if is_complete => Peers::Responded,
            true => Peers::Incomplete,
            false if may_respond => Peers::Unreachable,
            false => Peers::Unable,
        };
        (copies, peers)
    }

    async fn exchange(&self, group: GroupId, wanted: &[Wanted], cursor: Cursor, asked: Vec<usize>) -> Exchange {
        let items: Vec<Item> = asked.iter().map(|at| wanted[*at].item).collect();
        let deadline = self.deadline + transmission_time(asked.iter().map(|at| wanted[*at].len as usize).sum());
        let (request, began) = (wire::encode(&items, Vec::new()), Instant::now());
        let response = self
            .transport
            .request(cursor.peer, Message::Repair, group, request, deadline)
            .await;
        Exchange {
            cursor,
            asked,
            took: began.elapsed(),
            response,
        }
    }
}

/// Returns how many of the items that were asked for the response covers.
fn take_verified(wanted: &[Wanted], asked: &[usize], response: &Bytes, copies: &mut [Option<Bytes>]) -> usize {
    let Ok((lengths, mut tail)) = wire::decode::<Lengths>("repair response", response) else {
        return 0;
    };
    for (&at, &len) in asked.iter().zip(&lengths) {
        let Some(len) = len else { continue };
        let bytes = tail.split_to(tail.len().min(len as usize));
        if copies[at].is_none() {
            copies[at] = wanted[at].verify(bytes);
        }
    }
    lengths.len().min(asked.len())
}

/// Serves other nodes' repairs from this node's data, whether or not its groups run. Clones are the same.
#[derive(Clone)]
pub struct RepairSource(pub(in crate::replication) Arc<Repairer>);

impl RepairSource {
    /// Responds with the copies that this node can read. It never waits for a repair of its own: two nodes would wait for each other.
    ///
    /// # Errors
    /// If the request is malformed.
    pub async fn respond(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        let machine = self.0.machines.get(group.index());
        respond(machine.ok_or(RequestError::NoSuchGroup(group))?, &payload).await
    }

    /// Handles [`Message::FetchState`].
    ///
    /// # Errors
    /// If this node cannot send the state.
    pub async fn send_state(&self, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        let repairer = &self.0;
        let machine = repairer.machines.get(group.index());
        let machine = machine.ok_or(RequestError::NoSuchGroup(group))?;
        let (request, _) = wire::decode("request for a state", &payload).map_err(RequestError::from)?;
        let entries = match request {
            StateRequest::Probe { entries } => entries,
            StateRequest::Piece { member, id, number } => {
                return repairer.donations.next_piece(machine, member, id, number).await;
            }
        };
        if machine.is_released() || machine.applied_lower_bound() < entries {
            return Err(rejection("its replica is missing or behind"));
        }
        // The corruption may be in another group.
        if repairer.suspects.index.is_corrupt() && !is_intact(machine).await.map_err(rejection)? {
            return Err(rejection("its replica is corrupt, too"));
        }
        Ok(Vec::new())
    }
}

/// As [`RepairSource::respond`], from one replica.
pub(in crate::replication) async fn respond(
    machine: &Arc<StateMachine>,
    payload: &Bytes,
) -> Result<Vec<Bytes>, NotExecuted> {
    let (items, _) = wire::decode::<Vec<Item>>("repair request", payload).map_err(RequestError::from)?;
    let mut lengths = Lengths::new();
    let mut tail = Vec::new();
    let mut total = 0;
    for item in items.into_iter().take(REQUEST_ITEMS.get()) {
        let copy = match item {
            Item::Entry { term, index } => read_entry(machine, term, index).await,
            Item::Bytes { incarnation, end, len } => match read_bytes(machine, incarnation, end, len).await {
                Ok(pieces) => Some(pieces),
                Err(ReadError::Gone | ReadError::Damaged { .. }) => None,
                // The copy may be intact.
                Err(_) => break,
            },
        };
        let len = copy.as_ref().map(|pieces| pieces.iter().map(Bytes::len).sum::<usize>());
        let is_first = total == 0;
        total += len.unwrap_or(0) as u64;
        if total > REQUEST_BYTES && !is_first {
            break;
        }
        lengths.push(len.map(|len| len as u32));
        tail.extend(copy.into_iter().flatten());
    }
    Ok(wire::encode(&lengths, tail))
}

/// An encoded entry, if the log has it intact.
pub(in crate::replication) async fn read_entry(machine: &StateMachine, term: u64, index: u64) -> Option<Vec<Bytes>> {
    let location = {
        let state = machine.log.state();
        let slot = state.slot(index).filter(|slot| slot.term == term)?;
        if let Some(entry) = state.cached(index) {
            return Some(encode_entry(entry));
        }
        slot.location
    };
    let journal = machine.journal.clone();
    let read = rt::offload(async move { journal.read_records(&[location]).await }).await;
    if let Ok(Err(JournalError::Damaged { .. })) = &read {
        let suspect = Suspect::entry(machine.group, log_id(term, index), location);
        machine.log.suspects.report(suspect, Finder::Read);
    }
    read.map_err(io::Error::other).ok()?.ok()
}

/// Reads from memory, the journal or the object store.
pub(in crate::replication) async fn read_bytes(
    machine: &Arc<StateMachine>,
    incarnation: u64,
    end: u64,
    len: u32,
) -> Result<Vec<Bytes>, ReadError> {
    if u64::from(len) > REQUEST_BYTES {
        return Err(ReadError::Gone);
    }
    let machine = machine.clone();
    let view = GroupView { machine };
    let mut at = end.checked_sub(len.into()).ok_or(ReadError::Gone)?;
    let mut pieces = Vec::new();
    while at < end {
        let read = view.read_or(OnCorruption::Report, incarnation, Offset(at), Offset(end));
        let read = read.await?;
        at += read.iter().map(|piece| piece.len() as u64).sum::<u64>();
        pieces.extend(read);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, ready};
    use node_membership::peer::PeerErrorKind;

    use super::*;
    use crate::replication::{state_machine::apply::tests::with_log_async, tests::LossyIndex, transport::Transport};

    const ENTRY: Item = Item::Entry { term: 2, index: 300 };
    const BYTES: Item = Item::Bytes {
        incarnation: 7,
        end: 9,
        len: 4,
    };

    /// Golden: nodes of different releases exchange these messages.
    #[test]
    fn the_messages_keep_their_format() {
        let request = wire::encode(&vec![ENTRY, BYTES], Vec::new());
        assert_eq!(request.concat(), [1, 9, 2, 0, 2, 0xac, 2, 1, 7, 9, 4]);
        let lengths: Lengths = vec![None, Some(4)];
        let response = wire::encode(&lengths, vec![Bytes::from_static(b"body")]);
        assert_eq!(response.concat(), b"\x01\x04\x02\x00\x01\x04body");
        let probe = wire::encode(&StateRequest::Probe { entries: 300 }, Vec::new());
        assert_eq!(probe.concat(), [1, 3, 0, 0xac, 2]);
        let (member, id, number) = (MemberId(2), 7, 5);
        let piece = wire::encode(&StateRequest::Piece { member, id, number }, Vec::new());
        assert_eq!(piece.concat(), [1, 4, 1, 2, 7, 5]);
    }

    #[test]
    fn only_copies_that_match_the_local_checksum_are_taken() {
        let wanted = |item, stored: &[u8]| Wanted {
            item,
            position: Position {
                segment: 1,
                offset: 104,
            },
            len: 4,
            crc32c: crc32c::crc32c(stored),
        };
        let wanted = [wanted(ENTRY, b"meta\0\0\0\0"), wanted(BYTES, b"body")];
        let table: [(Lengths, &str, [Option<&str>; 2]); 6] = [
            (vec![Some(4), Some(4)], "metabody", [Some("meta\0\0\0\0"), Some("body")]),
            (vec![None, Some(4)], "body", [None, Some("body")]),
            (vec![Some(4), Some(4)], "mETabodY", [None, None]),
            (vec![Some(5), Some(4)], "meta\0body", [None, Some("body")]),
            (vec![Some(4), Some(4)], "metabo", [Some("meta\0\0\0\0"), None]),
            (vec![], "metabody", [None, None]),
        ];
        for (lengths, tail, expected) in table {
            let response = wire::encode(&lengths, vec![tail.into()]).concat().into();
            let mut copies = [None, None];
            take_verified(&wanted, &[0, 1], &response, &mut copies);
            assert_eq!(copies, expected.map(|copy| copy.map(Bytes::from)), "{tail:?}");
        }
    }

    /// One peer for each letter: it has no copy (`a`), cannot read it now (`e`),
    /// rejects the request (`r`), or is unreachable (`u`).
    struct Scripted(&'static str);

    impl Transport for Scripted {
        fn peers(&self) -> Vec<MemberId> {
            (0..self.0.len() as u64).map(MemberId).collect()
        }

        fn call(
            &self,
            to: MemberId,
            _: u8,
            _: GroupId,
            _: Vec<Bytes>,
            _: Duration,
        ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
            let unsent = |kind| Err(PeerError { sent: false, kind });
            Box::pin(ready(match self.0.as_bytes()[to.0 as usize] {
                b'a' => Ok(wire::encode(&vec![None::<u32>], Vec::new()).concat().into()),
                b'e' => Ok(wire::encode(&Lengths::new(), Vec::new()).concat().into()),
                b'r' => unsent(PeerErrorKind::NotExecuted("rejected".into())),
                _ => unsent(PeerErrorKind::NoAddress),
            }))
        }
    }

    #[test]
    fn no_response_is_distinguished_from_no_copy() {
        let table: [(&[&str], Peers); 4] = [
            (&["", "r", "rr"], Peers::Unable),
            (&["u", "ru", "ur"], Peers::Unreachable),
            (&["au", "ua", "ar", "ra", "e", "ae"], Peers::Incomplete),
            (&["a", "aa"], Peers::Responded),
        ];
        with_log_async(LossyIndex::new(), &[], async |machine, _| {
            let wanted = Wanted {
                item: BYTES,
                position: Position { segment: 1, offset: 64 },
                len: 4,
                crc32c: 0,
            };
            for (scripts, expected) in table {
                for script in scripts {
                    let repairer = Repairer {
                        machines: Vec::new(),
                        journal: machine.journal.clone(),
                        transport: Arc::new(Scripted(script)),
                        deadline: Duration::ZERO,
                        suspects: Arc::default(),
                        scrubbing: tokio::sync::Mutex::default(),
                        reviews: crate::replication::repair::reviews::Reviews::default(),
                        duties: crate::replication::Duties::default(),
                        donations: crate::replication::repair::donor::Donations::default(),
                    };
                    assert_eq!(
                        repairer.fetch(GroupId(0), &[wanted]).await,
                        (vec![None], expected),
                        "{script}"
                    );
                }
            }
        });
    }
}
