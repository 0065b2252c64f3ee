//! Invalid HTTP framing. A fault can truncate the bytes of a connection, but not change them, so none explains it.

use std::error::Error;
use std::io::{self, ErrorKind};

use h2::Reason;

/// What is wrong with the head, the chunks or the frames of a response. `None` if it is only incomplete.
pub(super) fn syntax_error(error: &hyper::Error) -> Option<String> {
    if error.is_parse() {
        return Some(error.to_string());
    }
    if let Some(cause) = error.source()?.downcast_ref::<h2::Error>() {
        return violates_http2(cause).then(|| cause.to_string());
    }
    // hyper's decoder of chunks reports I/O errors, of kinds that no socket returns.
    let cause = error.source()?.downcast_ref::<io::Error>()?;
    matches!(cause.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidData).then(|| cause.to_string())
}

/// Whether the client has rejected a frame, as opposed to the server having ended the stream or the connection.
fn violates_http2(error: &h2::Error) -> bool {
    let violations = [
        Reason::PROTOCOL_ERROR,
        Reason::FLOW_CONTROL_ERROR,
        Reason::FRAME_SIZE_ERROR,
        Reason::COMPRESSION_ERROR,
    ];
    error.is_library() && error.reason().is_some_and(|reason| violations.contains(&reason))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_invalid_frame_is_a_violation_but_truncation_and_goaway_are_not() {
        let data_without_stream = [0, 0, 1, 0, 0, 0, 0, 0, 0, b'x'];
        let goaway = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        for (received, expected) in [
            (&data_without_stream[..], true),
            (&goaway[..12], false),
            (&goaway[..], false),
        ] {
            let handshake = h2::client::handshake(tokio::io::join(received, tokio::io::sink()));
            let (_sender, connection) = handshake.now_or_never().unwrap().unwrap();
            let error = connection.now_or_never().unwrap().unwrap_err();
            assert_eq!(violates_http2(&error), expected, "{error}");
        }
    }
}
