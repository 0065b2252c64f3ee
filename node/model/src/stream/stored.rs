//! Reads what only earlier releases wrote: the commands and blocks of rows from before log format 12.
//!
//! They are converted on each read, because old backups are replayed for ever. Each version added fields to the
//! previous one, so what an older one lacks has its default. `docs/internals/formats.md` lists the versions.

use serde::de::DeserializeOwned;

use super::{
    command::{LifecycleOptions, Meta, WriteOptions},
    log_format::LOG_FORMAT,
    versioned::{BadFormat, decode},
};

/// A meta whose first byte is `version`.
pub(super) fn command(version: u8, meta: &[u8]) -> Result<Meta, BadFormat> {
    let what = "command";
    let (options, lifecycle, frame_lens) = (WriteOptions::default(), LifecycleOptions::default(), Vec::new());
    Ok(match version {
        1 | 3 => (None, options, decode(what, version, meta)?, lifecycle, frame_lens),
        2 | 4 => {
            let (external, command) = decode(what, version, meta)?;
            (Some(external), options, command, lifecycle, frame_lens)
        }
        5 => {
            let (external, command) = decode(what, version, meta)?;
            (external, options, command, lifecycle, frame_lens)
        }
        // Format 8 added no command.
        6 | 7 | 9 => {
            let (external, options, command) = decode(what, version, meta)?;
            (external, options, command, lifecycle, frame_lens)
        }
        10 => {
            let (external, options, command, lifecycle) = decode(what, version, meta)?;
            (external, options, command, lifecycle, frame_lens)
        }
        11 => decode(what, version, meta)?,
        found => {
            let known = LOG_FORMAT;
            return Err(BadFormat::Version { what, found, known });
        }
    })
}

/// Rows, the indexes of the streams in JSON mode, and extensions of rows.
pub(super) type Block<Row, Extension> = (Vec<Row>, Vec<usize>, Vec<(usize, Extension)>);

/// A block of rows. `None` unless its version is an earlier one.
pub(super) fn block<R: DeserializeOwned, E: DeserializeOwned>(block: &[u8]) -> Option<Result<Block<R, E>, BadFormat>> {
    let what = "image block";
    Some(match *block.first()? {
        1 => decode(what, 1, block).map(|rows| (rows, Vec::new(), Vec::new())),
        version @ 2..=4 => decode(what, version, block).map(|(rows, json_modes)| (rows, json_modes, Vec::new())),
        5 => decode(what, 5, block),
        _ => return None,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use crate::stream::Command;

    pub(crate) fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    pub(crate) fn unhex(text: &str) -> Vec<u8> {
        let text = text.replace(' ', "");
        let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        (0..text.len()).step_by(2).map(byte).collect()
    }

    /// Checks that a command is read from a meta that an earlier release wrote, and from its own encoding.
    #[track_caller]
    pub(crate) fn assert_reads(golden: &str, command: &Command) {
        let (meta, body) = command.encode();
        for meta in [&unhex(golden)[..], &meta] {
            assert_eq!(Command::decode(meta, body.clone()).as_ref(), Ok(command), "{golden}");
        }
    }
}
