//! Layout of a range of a stream, from the index alone: where its appends end, and which parts cost a read of an object.

use node_model::stream::Offset;
use serde::{Deserialize, Serialize};

use super::{error::ReadError, view::GroupView};
use crate::keys::Location;

/// The layout of consecutive bytes. Responses to queries contain it: the order of its fields is a format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Layout {
    /// Where appends end among them, ascending.
    pub append_ends: Vec<Offset>,
    /// Where the chunks begin that hold some of them in the object store, ascending. The first may begin before the range.
    pub cold_chunks: Vec<Offset>,
}

impl GroupView {
    /// Adds the next part of the bytes `from..to` to a layout, and returns where that part ends.
    ///
    /// # Errors
    /// If the bytes are gone, or the index fails.
    pub fn extend_layout(
        &self,
        layout: &mut Layout,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<Offset, ReadError> {
        let known = self.visit_chunks(incarnation, from, to, |end, chunk| {
            let ends = chunk.append_ends(end).filter(|end| from < *end && *end <= to);
            layout.append_ends.extend(ends);
            if matches!(chunk.location, Location::Cold(_)) {
                layout.cold_chunks.push(Offset(end.0.saturating_sub(chunk.len.into())));
            }
        })?;
        Ok(known.min(to))
    }
}
