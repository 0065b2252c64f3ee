//! Frames of connections between nodes, and batches of them that are written together.
//!
//! ```text
//! u32 length of the rest | u8 frame type | u8 kind | u32 group | u64 id | payload
//! ```
//! Integers are big-endian. The version of this format is part of the handshake. Payloads are never copied: received
//! ones are slices of the read buffer, and sent ones are passed to the socket as they are, many frames in one vectored
//! write.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use node_model::ids::GroupId;
use tokio::io::AsyncWrite;
use tokio_util::codec::LengthDelimitedCodec;

/// Bytes of a frame after its length and before its payload.
pub(super) const HEADER_BYTES: usize = 1 + 1 + 4 + 8;

/// Parts up to this size are copied next to the headers, which is cheaper than a slice of their own in a vectored
/// write.
const COPY_UP_TO_BYTES: usize = 256;

/// Bytes shorter than this are copied out of the read buffer if they are kept.
const COPY_TO_KEEP_BYTES: usize = 64 * 1024;

/// Most slices of a vectored write.
const PIECES_PER_WRITE: usize = 64;

/// Separates the frames of a connection. `payload_bytes_max` bounds one payload.
pub(super) fn codec(payload_bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .length_field_length(4)
        .max_frame_length(HEADER_BYTES + payload_bytes_max)
        .new_codec()
}

/// Detaches bytes that outlive their message from the read buffer, if they are short: they would keep all of it in
/// memory, which may be hundreds of times as much.
pub fn detach_short(bytes: Bytes) -> Bytes {
    if bytes.len() < COPY_TO_KEEP_BYTES {
        return Bytes::copy_from_slice(&bytes);
    }
    bytes
}

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameType {
    /// A request.
    Request = 1,
    /// The answer to a request.
    Answer = 2,
    /// The request was not executed; the payload says why.
    Refusal = 3,
    /// Checks that the peer is alive.
    Ping = 4,
    /// The answer to a ping, or a [`PROGRESS_REPORT`].
    Pong = 5,
}

/// The kind of a pong that is sent unasked while a request arrives slowly. Its id is the number of complete requests so
/// far.
pub(super) const PROGRESS_REPORT: u8 = 1;

/// The fixed part of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) frame_type: FrameType,
    /// The kind of request, which the handler knows; zero in pings and their answers.
    pub(super) kind: u8,
    /// The Raft group that the request concerns.
    pub(super) group: GroupId,
    /// Identifies the request; its answer has the same.
    pub(super) id: u64,
}

impl FrameHeader {
    /// The header of a ping or pong.
    pub(super) fn bare(frame_type: FrameType) -> FrameHeader {
        FrameHeader {
            frame_type,
            kind: 0,
            group: GroupId(0),
            id: 0,
        }
    }
}

/// Why a frame is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidFrame {
    #[error("protocol error: frame of {0} bytes is shorter than its header")]
    Short(usize),
    #[error("protocol error: unknown frame type {0}")]
    Type(u8),
}

/// Header and payload of a frame. The payload is a slice of the read buffer.
pub(super) fn decode(mut frame: BytesMut) -> Result<(FrameHeader, Bytes), InvalidFrame> {
    if frame.len() < HEADER_BYTES {
        return Err(InvalidFrame::Short(frame.len()));
    }
    let frame_type = match frame.get_u8() {
        1 => FrameType::Request,
        2 => FrameType::Answer,
        3 => FrameType::Refusal,
        4 => FrameType::Ping,
        5 => FrameType::Pong,
        other => return Err(InvalidFrame::Type(other)),
    };
    let header = FrameHeader {
        frame_type,
        kind: frame.get_u8(),
        group: GroupId(frame.get_u32()),
        id: frame.get_u64(),
    };
    Ok((header, frame.freeze()))
}

/// Frames that wait to be written. Headers and short parts are copied together, long parts stay as they are.
#[derive(Default)]
pub(super) struct Batch {
    pieces: VecDeque<Bytes>,
    scratch: BytesMut,
    /// Bytes in `pieces` and `scratch` together.
    bytes: usize,
}

impl Batch {
    /// Adds a frame, whose payload is the concatenation of the parts. The caller has bounded its length.
    pub(super) fn push(&mut self, header: FrameHeader, parts: Vec<Bytes>) {
        let payload: usize = parts.iter().map(Bytes::len).sum();
        let length = u32::try_from(HEADER_BYTES + payload).expect("payloads are bounded far below 4 GiB");
        self.scratch.reserve(4 + HEADER_BYTES);
        self.scratch.put_u32(length);
        self.scratch.put_u8(header.frame_type as u8);
        self.scratch.put_u8(header.kind);
        self.scratch.put_u32(header.group.0);
        self.scratch.put_u64(header.id);
        for part in parts {
            if part.len() <= COPY_UP_TO_BYTES {
                self.scratch.extend_from_slice(&part);
            } else {
                self.seal();
                self.pieces.push_back(part);
            }
        }
        self.bytes += 4 + HEADER_BYTES + payload;
    }

    /// Bytes not yet written.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes as much as the socket takes. Ready: everything is written.
    ///
    /// # Errors
    /// Those of the socket; [`io::ErrorKind::WriteZero`] if it will never take more.
    pub(super) fn poll_write<IO>(&mut self, io: &mut IO, cx: &mut Context<'_>) -> Poll<io::Result<()>>
    where
        IO: AsyncWrite + Unpin,
    {
        self.seal();
        while self.bytes > 0 {
            let mut io = Pin::new(&mut *io);
            let written = if io.is_write_vectored() {
                let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE];
                let mut count = 0;
                for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                    *slice = IoSlice::new(piece);
                    count += 1;
                }
                ready!(io.as_mut().poll_write_vectored(cx, &slices[..count]))?
            } else {
                ready!(
                    io.as_mut()
                        .poll_write(cx, self.pieces.front().map_or(&[], |piece| &piece[..]))
                )?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    /// Appends the scratch buffer to the pieces.
    fn seal(&mut self) {
        if !self.scratch.is_empty() {
            self.pieces.push_back(self.scratch.split().freeze());
        }
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while written > 0 {
            let Some(piece) = self.pieces.front_mut() else { return };
            if written < piece.len() {
                piece.advance(written);
                return;
            }
            written -= piece.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use proptest::prelude::*;
    use tokio_util::codec::Decoder;

    use super::*;

    /// A socket that takes few bytes at a time.
    struct Narrow {
        taken: Vec<u8>,
        width: usize,
        vectored: bool,
    }

    impl AsyncWrite for Narrow {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let count = bytes.len().min(self.width);
            self.taken.extend_from_slice(&bytes[..count]);
            Poll::Ready(Ok(count))
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
            let count = all.len().min(self.width);
            self.taken.extend_from_slice(&all[..count]);
            Poll::Ready(Ok(count))
        }

        fn is_write_vectored(&self) -> bool {
            self.vectored
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn headers() -> impl Strategy<Value = FrameHeader> {
        let types = prop_oneof![
            Just(FrameType::Request),
            Just(FrameType::Answer),
            Just(FrameType::Refusal),
            Just(FrameType::Ping),
            Just(FrameType::Pong)
        ];
        (types, any::<u8>(), any::<u32>(), any::<u64>()).prop_map(|(frame_type, kind, group, id)| FrameHeader {
            frame_type,
            kind,
            group: GroupId(group),
            id,
        })
    }

    fn parts() -> impl Strategy<Value = Vec<Bytes>> {
        let part = prop_oneof![0..8usize, 250..262usize, 0..5000usize];
        prop::collection::vec(part.prop_map(|len| Bytes::from(vec![len as u8; len])), 0..5)
    }

    proptest! {
        #[test]
        fn frames_survive_partial_writes(
            frames in prop::collection::vec((headers(), parts()), 1..20),
            width in 1..4000usize,
            vectored: bool,
        ) {
            let mut batch = Batch::default();
            for (header, parts) in &frames {
                batch.push(*header, parts.clone());
            }
            let mut io = Narrow { taken: Vec::new(), width, vectored };
            futures_util::FutureExt::now_or_never(poll_fn(|cx| batch.poll_write(&mut io, cx)))
                .expect("never pending").expect("never fails");
            prop_assert_eq!(batch.bytes(), 0);

            let mut wire = BytesMut::from(&io.taken[..]);
            let mut codec = codec(1 << 20);
            for (header, parts) in frames {
                let frame = codec.decode(&mut wire).unwrap().expect("a frame");
                prop_assert_eq!(decode(frame).unwrap(), (header, Bytes::from(parts.concat())));
            }
            prop_assert!(wire.is_empty());
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut codec = codec(128);
            let mut wire = BytesMut::from(&bytes[..]);
            while let Ok(Some(frame)) = codec.decode(&mut wire) {
                prop_assert!(frame.len() <= HEADER_BYTES + 128);
                let _ = decode(frame);
            }
        }
    }

    #[test]
    fn a_length_beyond_the_bound_is_an_error_before_memory_is_allocated() {
        let mut wire = BytesMut::from(&u32::MAX.to_be_bytes()[..]);
        let before = wire.capacity();
        assert!(codec(1024).decode(&mut wire).is_err());
        assert!(wire.capacity() <= before.max(64));
    }

    #[test]
    fn the_format_is_as_documented() {
        let mut batch = Batch::default();
        let header = FrameHeader {
            frame_type: FrameType::Request,
            kind: 7,
            group: GroupId(0x0102_0304),
            id: 0x0506_0708_090a_0b0c,
        };
        batch.push(header, vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")]);
        let mut io = Narrow {
            taken: Vec::new(),
            width: 1000,
            vectored: true,
        };
        futures_util::FutureExt::now_or_never(poll_fn(|cx| batch.poll_write(&mut io, cx)))
            .unwrap()
            .unwrap();
        assert_eq!(
            io.taken,
            b"\x00\x00\x00\x11\x01\x07\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0cabc"
        );
    }

    #[test]
    fn a_socket_that_takes_nothing_fails_the_write() {
        let (mut batch, mut socket) = (
            Batch::default(),
            Narrow {
                taken: Vec::new(),
                width: 0,
                vectored: false,
            },
        );
        batch.push(FrameHeader::bare(FrameType::Ping), Vec::new());
        let written = batch.poll_write(&mut socket, &mut Context::from_waker(std::task::Waker::noop()));
        assert!(matches!(written, Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::WriteZero));
    }
}
