//! Divides the data of a source into pieces, each of which one request can write.

use std::collections::VecDeque;

use bytes::Bytes;
use net::rt::Quantum;
use node_dataplane::copy_api::{AppendInfo, PAGE_APPENDS_MAX};
use node_model::stream::BLOB_BYTES_MAX;

use crate::{
    Failure, PIECE_BYTES, SourceStream, StreamInfo, messages,
    turn::{LARGE, Turn},
};

/// A piece ends with the append or message that reaches this size.
pub(crate) const PIECE: Quantum = Quantum::new(64..=PIECE_BYTES);

/// Whole messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) data: Bytes,
    /// Their lengths add up to that of `data`. Empty without history.
    pub(crate) appends: Vec<AppendInfo>,
}

pub(crate) struct Pieces {
    /// Of the next piece.
    offset: u64,
    tail: u64,
    is_json: bool,
    /// Those that are known to follow `offset`; `None` without history.
    appends: Option<VecDeque<AppendInfo>>,
    /// What the last read returned beyond the last piece.
    rest: Bytes,
    turn: Turn,
}

impl Pieces {
    /// The pieces from `offset` on: whole appends, if the source has history.
    pub(crate) fn new(info: &StreamInfo, offset: u64) -> Self {
        Self {
            offset,
            tail: info.tail(),
            is_json: info.is_json(),
            appends: info.writer.as_ref().map(|_| VecDeque::new()),
            rest: Bytes::new(),
            turn: Turn::default(),
        }
    }

    /// Ignores the boundaries of appends.
    pub(crate) fn merged(self) -> Self {
        Self { appends: None, ..self }
    }

    /// Waits for `turn` before it assembles a large piece.
    pub(crate) fn in_turn(self, turn: Turn) -> Self {
        Self { turn, ..self }
    }

    /// `None` at the tail.
    pub(crate) async fn next(&mut self, source: &mut dyn SourceStream) -> Result<Option<Piece>, Failure> {
        let appends = self.next_appends(source).await?;
        let data = match appends.iter().map(|append| append.len).sum::<u64>() {
            0 => self.messages(source).await?,
            len => self.exactly(source, len as usize).await?,
        };
        self.offset += data.len() as u64;
        Ok((!data.is_empty()).then_some(Piece { data, appends }))
    }

    async fn next_appends(&mut self, source: &mut dyn SourceStream) -> Result<Vec<AppendInfo>, Failure> {
        let Some(known) = self.appends.as_mut().filter(|_| self.offset < self.tail) else {
            return Ok(Vec::new());
        };
        if known.is_empty() {
            *known = source.appends(self.offset).await?.into();
        }
        let (mut appends, mut len, wanted) = (Vec::new(), 0, PIECE.get_u64());
        while len < wanted
            && appends.len() < PAGE_APPENDS_MAX
            && let Some(append) = known.pop_front()
        {
            if append.len == 0 || append.len > self.tail - self.offset - len {
                return Err(self.mismatch());
            }
            len += append.len;
            appends.push(append);
        }
        if appends.is_empty() {
            Err(self.mismatch())
        } else {
            Ok(appends)
        }
    }

    async fn exactly(&mut self, source: &mut dyn SourceStream, len: usize) -> Result<Bytes, Failure> {
        let mut data = Vec::new();
        while data.len() < len {
            if !self.fill(source, data.len()).await? {
                return Err(self.mismatch());
            }
            let part = self.rest.split_to(self.rest.len().min(len - data.len()));
            if part.len() == len {
                return Ok(part);
            }
            self.reserve(&mut data, len).await?;
            data.extend_from_slice(&part);
        }
        Ok(data.into())
    }

    /// Empty at the tail.
    async fn messages(&mut self, source: &mut dyn SourceStream) -> Result<Bytes, Failure> {
        let (mut data, mut is_whole) = (Vec::new(), true);
        while (!is_whole || data.len() < PIECE.get() / 2) && self.fill(source, data.len()).await? {
            let window = &self.rest[..self.rest.len().min(PIECE.get())];
            let whole = if self.is_json {
                messages::whole_len(window)
            } else {
                window.len()
            };
            is_whole = whole > 0;
            let len = if is_whole { whole } else { window.len() };
            let total = data.len() + len;
            self.reserve(&mut data, total).await?;
            data.extend_from_slice(&self.rest.split_to(len));
        }
        if !is_whole {
            return Err(Failure::refused(
                "invalid_json",
                "the source has an unterminated JSON message",
            ));
        }
        Ok(data.into())
    }

    /// Makes `rest` the bytes that follow the first `len` of the next piece. Returns whether there are any.
    async fn fill(&mut self, source: &mut dyn SourceStream, len: usize) -> Result<bool, Failure> {
        let offset = self.offset + len as u64;
        if self.rest.is_empty() && offset < self.tail {
            self.rest = source.read(offset).await?;
        }
        Ok(!self.rest.is_empty())
    }

    /// Makes room for `len` bytes in all. An archive can state any length, so that must not abort the process.
    async fn reserve(&mut self, data: &mut Vec<u8>, len: usize) -> Result<(), Failure> {
        if len > LARGE.get() {
            self.turn.take().await;
        }
        if len as u64 > BLOB_BYTES_MAX + PIECE_BYTES as u64 || data.try_reserve(len - data.len()).is_err() {
            let message = format!(
                "an append after offset {} is too large: {len} bytes do not fit in memory",
                self.offset
            );
            return Err(Failure::refused("body_too_large", message));
        }
        Ok(())
    }

    fn mismatch(&self) -> Failure {
        Failure::invalid_response(&format!(
            "the source's appends do not match its data at offset {}",
            self.offset
        ))
    }
}

impl Piece {
    /// The longest beginning of at most `limit` bytes that ends with an append, or else with a message. A first message
    /// that is longer stays whole.
    pub(crate) fn head(&self, limit: usize, is_json: bool) -> Self {
        let mut head = Self::default();
        let mut len = 0;
        for append in &self.appends {
            if len + append.len as usize > limit {
                break;
            }
            len += append.len as usize;
            head.appends.push(*append);
        }
        if len == 0 {
            len = self.data.len().min(limit.max(1));
            if is_json {
                len = messages::whole_len(&self.data[..len]).max(messages::first_len(&self.data));
            }
            if let Some(first) = self.appends.first() {
                len = len.min(first.len as usize);
                head.appends.push(AppendInfo {
                    len: len as u64,
                    ..*first
                });
            }
        }
        head.data = self.data.slice(..len);
        head
    }

    /// Removes a result of [`Self::head`]. Returns whether that splits an append.
    pub(crate) fn remove(&mut self, head: &Self) -> bool {
        self.data = self.data.slice(head.data.len()..);
        let splits = head.appends.first() != self.appends.first();
        if splits {
            self.appends[0].len -= head.data.len() as u64;
        } else {
            self.appends.drain(..head.appends.len());
        }
        splits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_is_split_between_appends_before_it_is_split_between_messages() {
        let appends = [(2, 10), (7, 20), (2, 30)].map(|(len, time_ms)| AppendInfo { len, time_ms });
        let table = [
            (11, true, "2@10 7@20 2@30", 0),
            (9, true, "2@10 7@20|2@30", 0),
            (6, true, "2@10|3@20|4@20 2@30", 1),
            (0, true, "2@10|3@20|4@20|2@30", 1),
            (3, false, "2@10|3@20|3@20|1@20 2@30", 2),
        ];
        for (limit, is_json, expected, expected_splits) in table {
            let mut piece = Piece {
                data: "1\n22\n333\n4\n".into(),
                appends: appends.to_vec(),
            };
            let (mut heads, mut splits) = (Vec::new(), 0);
            while !piece.data.is_empty() {
                let head = piece.head(limit, is_json);
                splits += u32::from(piece.remove(&head));
                let appends = head
                    .appends
                    .iter()
                    .map(|append| format!("{}@{}", append.len, append.time_ms));
                heads.push(Vec::from_iter(appends).join(" "));
            }
            assert_eq!(
                (heads.join("|").as_str(), splits),
                (expected, expected_splits),
                "{limit}"
            );
        }
    }
}
