//! The encoding of commands.
//!
//! An encoded command is a pair (meta, body). The bytes to store travel beside the rest, so that they are never copied.
//! The meta begins with the oldest [log format](super::log_format) that can express the command.

use bytes::Bytes;

use super::{
    command::{Command, ExternalBody, Meta, Op, PIECE_BYTES, WriteOptions},
    log_format::{LOG_FORMAT, LOG_FORMAT_MIN, LOG_FORMAT_REWIND},
    stored,
    tiered::FrameLen,
    versioned::{self, BadFormat},
};

impl Command {
    /// The version in which it is encoded. It may be proposed only after the cluster has negotiated that log format.
    #[must_use]
    pub fn log_format(&self) -> u8 {
        match &self.op {
            Op::RewindTime | Op::RewindTimers => LOG_FORMAT_REWIND,
            Op::Import(import) if import.records_end => LOG_FORMAT_REWIND,
            _ => LOG_FORMAT_MIN,
        }
    }

    /// The frame lengths of its tiered runs, or of the pieces of its external body.
    fn frame_lens(&self) -> Vec<FrameLen> {
        match (&self.op, &self.external_body) {
            (Op::Tiered(tiered), _) => tiered.runs.iter().map(|run| run.frame_len).collect(),
            (_, Some(external)) => external.frame_lens.clone(),
            (_, None) => Vec::new(),
        }
    }

    /// Meta and body. The body is shared, not copied.
    #[must_use]
    pub fn encode(&self) -> (Bytes, Bytes) {
        let external = self.external_body.as_deref();
        let fields = (external, self.options, self, self.options.lifecycle, self.frame_lens());
        (versioned::encode(self.log_format(), &fields).into(), self.body.clone())
    }

    /// The command of a meta and a body.
    ///
    /// # Errors
    /// When the meta is damaged or of an unknown version.
    pub fn decode(meta: &[u8], body: Bytes) -> Result<Self, BadFormat> {
        let what = "command";
        let found = *meta.first().ok_or(BadFormat::Empty { what })?;
        let (mut external, options, mut command, lifecycle, frame_lens): Meta = match found {
            ..LOG_FORMAT_MIN => stored::command(found, meta)?,
            // An unknown version is reported as differing from the newest.
            _ => versioned::decode(what, found.min(LOG_FORMAT), meta)?,
        };
        set_frame_lens(&mut command, &mut external, frame_lens)?;
        if let Op::Import(import) = &mut command.op {
            import.records_end = found >= LOG_FORMAT_REWIND;
        }
        command.options = WriteOptions { lifecycle, ..options };
        let Some(external) = external else {
            return Ok(Self { body, ..command });
        };
        let pieces = external.len.div_ceil(PIECE_BYTES as u64);
        if pieces != external.crc32c.len() as u64 || !body.is_empty() {
            let (sums, bytes) = (external.crc32c.len(), external.len);
            let because = format!(
                "{sums} checksums for an external body of {bytes} bytes, {} bytes inline",
                body.len()
            );
            return Err(BadFormat::Damaged { what, because });
        }
        Ok(Self {
            external_body: Some(external.into()),
            ..command
        })
    }

    /// As [`Command::decode`], for a node that is configured to read no newer format than `log_format`.
    ///
    /// # Errors
    /// Also when the meta is of a newer format.
    pub fn decode_up_to(log_format: u8, meta: &[u8], body: Bytes) -> Result<Self, BadFormat> {
        match meta.first() {
            Some(&found) if found > log_format && found <= LOG_FORMAT => Err(BadFormat::HeldBack { found, log_format }),
            _ => Self::decode(meta, body),
        }
    }
}

/// The inverse of [`Command::frame_lens`].
fn set_frame_lens(
    command: &mut Command,
    external: &mut Option<ExternalBody>,
    lens: Vec<FrameLen>,
) -> Result<(), BadFormat> {
    match (&mut command.op, external) {
        _ if lens.is_empty() => {}
        (Op::Tiered(tiered), _) if tiered.runs.len() == lens.len() => {
            for (run, frame_len) in tiered.runs.iter_mut().zip(lens) {
                run.frame_len = frame_len;
            }
        }
        (_, Some(external)) if external.crc32c.len() == lens.len() => external.frame_lens = lens,
        _ => {
            let (what, because) = ("command", format!("{} frame lengths do not match its runs", lens.len()));
            return Err(BadFormat::Damaged { what, because });
        }
    }
    Ok(())
}
