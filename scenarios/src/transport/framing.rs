//! Invalid HTTP/1 framing. A fault can truncate the bytes of a connection, but not change them, so none explains it.

use std::error::Error;
use std::io::{self, ErrorKind};

/// What is wrong with the head or the chunks of a response. `None` if it is only incomplete.
pub(super) fn syntax_error(error: &hyper::Error) -> Option<String> {
    if error.is_parse() {
        return Some(error.to_string());
    }
    // hyper's decoder of chunks reports I/O errors, of kinds that no socket returns.
    let cause = error.source()?.downcast_ref::<io::Error>()?;
    matches!(cause.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidData).then(|| cause.to_string())
}
