//! One request on a connection of its own, to a node that is not admitted yet.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::StreamExt;
use net::rt;
use tokio::io::AsyncWriteExt;

use super::{
    ConnectError, HandshakePolicy, Message, PeerOptions,
    frame::{self, FrameType, HEADER_BYTES},
    handshake::{self, Purpose},
};

/// The peer may probe its own peers before it answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the answer of the node at an address.
///
/// # Errors
/// If the connection fails, or the node rejects it or the request.
pub(crate) async fn ask(
    policy: &dyn HandshakePolicy,
    address: &str,
    message: Message,
    payload: Bytes,
    options: &PeerOptions,
) -> Result<Bytes, ConnectError> {
    // Unlike a main connection, an urgent one does not end the other connections of this node.
    let (mut frames, welcome, _) = handshake::connect(policy, address, Purpose::Urgent, options).await?;
    if let Some(refusal) = welcome.refusal {
        return Err(ConnectError::Rejected(refusal));
    }
    handshake::allow_payloads(&mut frames, options.payload_bytes_max);
    let mut request = Vec::new();
    request.put_u32((HEADER_BYTES + payload.len()) as u32);
    request.put_slice(&[FrameType::Request as u8, message.kind()]);
    // Group and id.
    request.put_bytes(0, HEADER_BYTES - 2);
    request.put_slice(&payload);
    let exchange = async {
        frames.get_mut().write_all(&request).await?;
        frames.get_mut().flush().await?;
        loop {
            let frame = frames.next().await.ok_or(ConnectError::Closed)??;
            let (header, answer) = frame::decode(frame).map_err(|_| ConnectError::Malformed("invalid frame"))?;
            match header.frame_type {
                FrameType::Answer => return Ok(answer),
                FrameType::Refusal => return Err(ConnectError::Rejected(String::from_utf8_lossy(&answer).into())),
                FrameType::Request | FrameType::Ping | FrameType::Pong => {}
            }
        }
    };
    let answered = rt::timeout(ANSWER_TIMEOUT, exchange).await;
    answered.unwrap_or(Err(ConnectError::HandshakeTimeout))
}
