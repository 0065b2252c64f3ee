//! Server-sent events with their ids, as an `EventSource` parses them.

/// The fields up to an empty line. Without `data`, it dispatches no event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) id: Option<String>,
    pub(super) event: String,
    pub(super) data: Option<String>,
}

/// Parses blocks from ASCII text that comes in pieces.
#[derive(Default)]
pub(super) struct Blocks {
    unread: String,
}

impl Blocks {
    pub(super) fn push(&mut self, piece: &[u8]) {
        self.unread.push_str(&String::from_utf8_lossy(piece));
    }

    /// The next complete block.
    pub(super) fn pop(&mut self) -> Option<Block> {
        let end = self.unread.find("\n\n")?;
        let mut block = Block::default();
        for line in self.unread[..end].split('\n') {
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match (field, &mut block.data) {
                ("id", _) => block.id = Some(value.to_owned()),
                ("event", _) => value.clone_into(&mut block.event),
                ("data", Some(data)) => data.extend(["\n", value]),
                ("data", data) => *data = Some(value.to_owned()),
                _ => {}
            }
        }
        self.unread.drain(..end + 2);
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
