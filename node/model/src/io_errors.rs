//! Conversions to I/O errors, which the pure state machine does not know.

use std::io;

use crate::stream::BadFormat;

impl From<BadFormat> for io::Error {
    fn from(bad: BadFormat) -> Self {
        Self::new(io::ErrorKind::InvalidData, bad)
    }
}
