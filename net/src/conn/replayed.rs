//! Connection whose first bytes have been read already, and are read again.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::rt::forward_writes;

/// A connection that replays the bytes that were read from it before.
#[derive(Debug)]
pub struct Replayed<T> {
    first: Bytes,
    io: T,
}

impl<T> Replayed<T> {
    /// `first` is read before anything from `io`.
    pub fn new(first: Bytes, io: T) -> Self {
        Self { first, io }
    }

    /// The bytes that are still to be replayed.
    pub fn first(&self) -> &[u8] {
        &self.first
    }

    /// The connection.
    pub fn get_ref(&self) -> &T {
        &self.io
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Replayed<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buf);
        }
        let len = self.first.len().min(buf.remaining());
        buf.put_slice(&self.first.split_to(len));
        Poll::Ready(Ok(()))
    }
}

forward_writes!(impl[T: AsyncWrite + Unpin] for Replayed<T>);
