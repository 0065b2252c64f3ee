//! The forwarding protocol, by which a follower sends a command to the leader. It makes one attempt, and never retries.
//!
//! The request is `u32 length of meta | meta | body`, big-endian. The response is one status byte, which for [`DONE`] is followed by
//! the encoded outcome, and for [`DONE_WITH_TOKEN`] by an incarnation token and the outcome. A node that does not lead the group rejects the request as not executed.

use bytes::{Buf, Bytes};
use net::rt::Instant;
use node_membership::peer::{Message, NotExecuted, PeerError, Peers, detach_short};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{Command, IncarnationToken, Outcome, versioned};

use super::attempt::AttemptError;
use crate::service::error::WriteError;

/// An outcome follows.
const DONE: u8 = 0;
/// The outcome is unknown. An unknown status byte means the same.
const UNKNOWN: u8 = 1;
/// Not stored: too many writes are in flight.
const OVERLOADED: u8 = 2;
/// Not stored: the journal is full of data that could not be tiered.
const COLD_BEHIND: u8 = 3;
/// Not stored: too few voters have free space.
const DISK_FULL: u8 = 4;
/// The token of the outcome's position follows, and the outcome.
const DONE_WITH_TOKEN: u8 = 5;
/// The token, close reason and idle timeout of the position follow, and the outcome, in postcard. Sent only for a
/// stream with one of the latter two.
const DONE_WITH_LIFECYCLE: u8 = 6;

/// Sends a command to `leader`, and waits for its outcome.
pub(super) async fn send(
    peers: &Peers,
    leader: MemberId,
    group: GroupId,
    command: &Command,
    deadline: Instant,
) -> Result<Outcome, AttemptError> {
    let request = encode_request(command);
    let timeout = deadline.saturating_duration_since(Instant::now());
    decode_response(
        leader,
        peers.request(leader, Message::Forward, group, request, timeout).await,
    )
}

fn encode_request(command: &Command) -> Vec<Bytes> {
    let (meta, body) = command.encode();
    let len = u32::try_from(meta.len()).expect("a command without its body is small");
    vec![[&len.to_be_bytes()[..], &meta].concat().into(), body]
}

/// Decodes a forwarded command.
///
/// # Errors
/// If it is malformed, or needs a newer format than `log_format`.
pub(super) fn decode_request(log_format: u8, mut payload: Bytes) -> Result<Command, NotExecuted> {
    let truncated = || NotExecuted("truncated forwarded command".into());
    let meta_len = payload.try_get_u32().map_err(|_| truncated())? as usize;
    if payload.len() < meta_len {
        return Err(truncated());
    }
    let meta = payload.split_to(meta_len);
    Command::decode_up_to(log_format, &meta, detach_short(payload)).map_err(|error| NotExecuted(error.to_string()))
}

/// Encodes the result of the leader's proposal.
///
/// # Errors
/// If the follower should try another leader.
pub(super) fn encode_response(attempt: Result<Outcome, AttemptError>) -> Result<Vec<Bytes>, NotExecuted> {
    let status = match attempt {
        Ok(outcome) => {
            let token = outcome.position().and_then(|position| position.token);
            if let Some(position) = outcome.position()
                && (position.close_reason.is_some() || position.idle_timeout_s.is_some())
            {
                let fields = (token, position.close_reason, position.idle_timeout_s);
                return Ok(vec![versioned::encode(DONE_WITH_LIFECYCLE, &(fields, outcome)).into()]);
            }
            let (status, encoded) = match token {
                Some(token) => (&[DONE_WITH_TOKEN], [&token.to_bytes()[..], &outcome.encode()].concat()),
                None => (&[DONE], outcome.encode()),
            };
            return Ok(vec![Bytes::from_static(status), encoded.into()]);
        }
        Err(AttemptError::Failed(WriteError::Unknown { .. })) => UNKNOWN,
        Err(AttemptError::Failed(WriteError::Overloaded)) => OVERLOADED,
        Err(AttemptError::Failed(WriteError::ColdBehind)) => COLD_BEHIND,
        Err(AttemptError::Failed(WriteError::DiskFull)) => DISK_FULL,
        Err(error) => return Err(NotExecuted(error.to_string())),
    };
    Ok(vec![Bytes::copy_from_slice(&[status])])
}

fn decode_response(leader: MemberId, response: Result<Bytes, PeerError>) -> Result<Outcome, AttemptError> {
    let node = leader.node();
    let unknown = |because: String| AttemptError::Failed(WriteError::Unknown { because });
    let malformed = |error| unknown(format!("malformed outcome from node {node}: {error}"));
    let decode = |outcome: &[u8]| Outcome::decode(outcome).map_err(malformed);
    match response {
        Ok(response) => match response.split_first() {
            Some((&DONE, outcome)) => decode(outcome),
            Some((&DONE_WITH_TOKEN, rest)) => {
                let (token, outcome) = rest
                    .split_first_chunk()
                    .ok_or_else(|| unknown(format!("truncated outcome from node {node}")))?;
                let mut outcome = decode(outcome)?;
                outcome.set_token(IncarnationToken::from_bytes(*token));
                Ok(outcome)
            }
            Some((&DONE_WITH_LIFECYCLE, _)) => {
                let decoded = versioned::decode("outcome", DONE_WITH_LIFECYCLE, &response);
                let (fields, mut outcome): (_, Outcome) = decoded.map_err(malformed)?;
                if let Some(position) = outcome.position_mut() {
                    (position.token, position.close_reason, position.idle_timeout_s) = fields;
                }
                Ok(outcome)
            }
            Some((&OVERLOADED, _)) => Err(AttemptError::Failed(WriteError::Overloaded)),
            Some((&COLD_BEHIND, _)) => Err(AttemptError::Failed(WriteError::ColdBehind)),
            Some((&DISK_FULL, _)) => Err(AttemptError::Failed(WriteError::DiskFull)),
            _ => Err(unknown(format!("node {node} could not determine the outcome"))),
        },
        Err(error) if error.sent => Err(unknown(format!("node {node}: {error}"))),
        Err(error) => Err(AttemptError::NotStored(format!("node {node}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::peer::PeerErrorKind;
    use node_model::stream::{Append, LOG_FORMAT, Op, StreamName, StreamRow};

    const LEADER: MemberId = MemberId(2);

    #[test]
    fn a_request_round_trips_and_a_truncated_one_is_rejected() {
        let append = Append {
            content_type: None,
            close: false,
            producer: None,
            seq: None,
            if_match: None,
        };
        let command = Command::new(
            StreamName::from_parts("b", "s"),
            Op::Append(append),
            Bytes::from_static(b"data"),
        );
        let parts = encode_request(&command);
        let request = Bytes::from(parts.concat());
        assert_eq!(request[..4], (parts[0].len() as u32 - 4).to_be_bytes());
        assert_eq!(decode_request(LOG_FORMAT, request.clone()).ok(), Some(command));
        for len in 0..parts[0].len() {
            assert!(decode_request(LOG_FORMAT, request.slice(..len)).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn each_result_keeps_its_status_byte() {
        let failed = |error| Err(AttemptError::Failed(error));
        let because = "node 2 could not determine the outcome".to_owned();
        let table = [
            (Ok(Outcome::Deleted), 0),
            (failed(WriteError::Unknown { because }), 1),
            (failed(WriteError::Overloaded), 2),
            (failed(WriteError::ColdBehind), 3),
            (failed(WriteError::DiskFull), 4),
        ];
        for (attempt, status) in table {
            let response = Bytes::from(encode_response(attempt.clone()).expect("a response").concat());
            assert_eq!(response[0], status);
            assert_eq!(decode_response(LEADER, Ok(response)), attempt);
        }
        assert!(encode_response(failed(WriteError::Stopping)).is_err());
        assert!(encode_response(Err(AttemptError::NotStored(String::new()))).is_err());
    }

    #[test]
    fn a_response_carries_the_token() {
        let row = StreamRow::new(7, "text/plain".to_owned(), 1000);
        let plain = Outcome::Created {
            position: row.position(),
        };
        let mut identified = plain.clone();
        identified.set_token(Some(IncarnationToken::of(&StreamName::from_parts("b", "s"), &row, 0)));
        let response = Bytes::from(encode_response(Ok(identified.clone())).expect("a response").concat());
        assert_eq!(response[0], 5);
        assert_eq!(decode_response(LEADER, Ok(response)), Ok(identified));
    }

    #[test]
    fn only_an_unsent_request_is_certainly_not_stored() {
        let timeout = |sent| {
            Err(PeerError {
                sent,
                kind: PeerErrorKind::Deadline,
            })
        };
        assert!(matches!(
            decode_response(LEADER, timeout(false)),
            Err(AttemptError::NotStored(_))
        ));
        let bytes = |bytes| Ok(Bytes::from_static(bytes));
        for response in [
            timeout(true),
            bytes(&[]),
            bytes(&[DONE]),
            bytes(&[DONE_WITH_TOKEN, 1]),
            bytes(&[DONE_WITH_LIFECYCLE, 1]),
            bytes(&[0xff]),
        ] {
            let attempt = decode_response(LEADER, response);
            assert!(
                matches!(attempt, Err(AttemptError::Failed(WriteError::Unknown { .. }))),
                "{attempt:?}"
            );
        }
    }
}
