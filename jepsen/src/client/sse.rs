//! Parser of server-sent events, as the HTML standard defines them. The server ends lines with line feeds.

use std::borrow::Cow;

/// The fields up to an empty line. Without `data`, it dispatches no event.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// The field `id`.
    pub id: Option<String>,
    /// The field `event`, or empty.
    pub event: String,
    /// The fields `data`, joined by line feeds.
    pub data: Option<String>,
    /// Whether invalid UTF-8 was replaced.
    pub is_invalid: bool,
}

/// Parses blocks from bytes that come in pieces.
#[derive(Default)]
pub struct Blocks {
    bare: bool,
    bytes: Vec<u8>,
    /// Where the next block begins.
    start: usize,
    /// How many of its bytes are known not to begin its end.
    searched: usize,
}

impl Blocks {
    /// `bare`: the server puts no space behind `data:`. A parser by the standard removes one, and so the first space of a line.
    #[must_use]
    pub fn new(bare: bool) -> Self {
        Self {
            bare,
            ..Self::default()
        }
    }

    /// Adds the next bytes.
    pub fn push(&mut self, piece: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.start));
        self.bytes.extend_from_slice(piece);
    }

    /// The next complete block.
    pub fn pop(&mut self) -> Option<Block> {
        let unread = &self.bytes[self.start..];
        let Some(found) = unread[self.searched..].windows(2).position(|two| two == b"\n\n") else {
            self.searched = unread.len().saturating_sub(1);
            return None;
        };
        let end = std::mem::take(&mut self.searched) + found;
        self.start += end + 2;
        let text = String::from_utf8_lossy(&unread[..end]);
        let mut block = Block {
            is_invalid: matches!(text, Cow::Owned(_)),
            ..Block::default()
        };
        for line in text.split('\n') {
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let is_bare = self.bare && field == "data";
            let value = value.strip_prefix(' ').filter(|_| !is_bare).unwrap_or(value);
            match (field, &mut block.data) {
                ("id", _) => block.id = Some(value.to_owned()),
                ("event", _) => value.clone_into(&mut block.event),
                ("data", Some(data)) => data.extend(["\n", value]),
                ("data", data) => *data = Some(value.to_owned()),
                _ => {}
            }
        }
        Some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_complete_at_an_empty_line() {
        let mut blocks = Blocks::default();
        blocks.push(b"event: data\ndata:a\ndata:\n\nid: 2~7\n");
        assert_eq!(blocks.pop().and_then(|block| block.data), Some("a\n".into()));
        assert_eq!(blocks.pop(), None);
        blocks.push(b"\n");
        let id = Some("2~7".into());
        assert_eq!(blocks.pop(), Some(Block { id, ..Block::default() }));
    }
}
