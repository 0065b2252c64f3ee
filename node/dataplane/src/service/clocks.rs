//! Comparison of the wall clocks of other nodes with this node's.

use std::time::Duration;

use bytes::Bytes;
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};

use super::Service;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to [`Message::Clock`].
pub fn encode_clock(service: &Service) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(&service.groups.wall_clock_ms().to_be_bytes())]
}

/// By how many milliseconds at least the clock of a peer is ahead of this node's, or behind if negative. `None` if the
/// peer does not answer.
pub async fn clock_ahead_of(service: &Service, peer: MemberId) -> Option<i64> {
    let asked = service.groups.wall_clock_ms();
    let answer = service
        .peers
        .request(peer, Message::Clock, GroupId(0), Vec::new(), ANSWER_TIMEOUT)
        .await;
    let answered = service.groups.wall_clock_ms();
    let theirs = u64::from_be_bytes(answer.ok()?[..].try_into().ok()?);
    Some(ahead(theirs, asked, answered))
}

/// The peer read its clock at some time between the request and its answer, so that a value in between is no difference.
fn ahead(theirs: u64, asked: u64, answered: u64) -> i64 {
    let ms = |difference: u64| i64::try_from(difference).unwrap_or(i64::MAX);
    if theirs < asked {
        -ms(asked - theirs)
    } else {
        ms(theirs.saturating_sub(answered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_no_difference_of_clocks() {
        assert_eq!([ahead(100, 100, 100), ahead(5_000, 100, 9_000)], [0, 0]);
        assert_eq!([ahead(9_500, 100, 9_000), ahead(40, 100, 9_000)], [500, -60]);
        assert_eq!(ahead(0, u64::MAX, u64::MAX), -i64::MAX);
    }
}
