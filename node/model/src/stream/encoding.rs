//! The encoding of commands in each [log format](super::log_format).
//!
//! An encoded command is a pair (meta, body). The bytes to store travel beside the rest, so that they are never copied.
//! A command is encoded in the oldest version that can express it.

use bytes::Bytes;

use super::{
    bucket::BucketOp,
    command::{Append, Command, CreateKind, ExternalBody, LifecycleOptions, Op, PIECE_BYTES, WriteOptions},
    etag::Condition,
    fork::ForkOp,
    log_format::{
        LOG_FORMAT, LOG_FORMAT_ATTEMPTS, LOG_FORMAT_ENDINGS, LOG_FORMAT_EXTERNAL_BODY, LOG_FORMAT_HISTORY,
        LOG_FORMAT_POOLS, LOG_FORMAT_REWIND, LOG_FORMAT_SEQUENCED, LOG_FORMAT_STORAGE, LOG_FORMAT_SUBSCRIPTIONS,
    },
    tiered::FrameLen,
    versioned::{self, BadFormat},
};

/// Version byte of a meta: the command.
const VERSION: u8 = 1;

/// Version byte of a meta: the external body, then the command.
const VERSION_EXTERNAL: u8 = LOG_FORMAT_EXTERNAL_BODY;

/// Added to either for the retry of an append ([`Condition::CreatedBefore`]), which older programs cannot read.
const RETRY: u8 = 2;

const VERSION_RETRY: u8 = VERSION + RETRY;
const VERSION_EXTERNAL_RETRY: u8 = VERSION_EXTERNAL + RETRY;

/// Version byte of a meta with [`Op::SequencedCreate`] or [`Op::EvictProducer`]: the external body, if there is one,
/// then the command.
const VERSION_SEQUENCED: u8 = LOG_FORMAT_SEQUENCED;

/// Version byte of a meta with [`WriteOptions`], [`Op::StartHistory`] or a change of retention: the external body, if
/// there is one, then the options, then the command.
const VERSION_HISTORY: u8 = LOG_FORMAT_HISTORY;

/// Version byte of a meta with [`Op::Subscription`] or [`Op::WakeEvent`]. The layout is that of [`VERSION_HISTORY`].
const VERSION_SUBSCRIPTIONS: u8 = LOG_FORMAT_SUBSCRIPTIONS;

/// Version byte of a meta with a [`PoolAction`](super::subscription::PoolAction). The layout is that of
/// [`VERSION_HISTORY`].
const VERSION_POOLS: u8 = LOG_FORMAT_POOLS;

/// Version byte of a meta that needs [`LOG_FORMAT_ENDINGS`]: as [`VERSION_HISTORY`], then the [`LifecycleOptions`].
const VERSION_ENDINGS: u8 = LOG_FORMAT_ENDINGS;

/// Version byte of a meta that needs [`LOG_FORMAT_STORAGE`]: as [`VERSION_ENDINGS`], then the frame lengths.
const VERSION_STORAGE: u8 = LOG_FORMAT_STORAGE;

/// Version byte of a meta that needs [`LOG_FORMAT_ATTEMPTS`]. The layout is that of [`VERSION_STORAGE`].
const VERSION_ATTEMPTS: u8 = LOG_FORMAT_ATTEMPTS;

/// Version byte of a meta that needs [`LOG_FORMAT_REWIND`]. The layout is that of [`VERSION_STORAGE`].
const VERSION_REWIND: u8 = LOG_FORMAT_REWIND;

impl Command {
    /// The version in which it is encoded. It may be proposed only after the cluster has negotiated that log format.
    #[must_use]
    pub fn log_format(&self) -> u8 {
        let version = match self.external_body {
            None => VERSION,
            Some(_) => VERSION_EXTERNAL,
        };
        match &self.op {
            Op::RewindTime | Op::RewindTimers => VERSION_REWIND,
            Op::Import(import) if import.records_end => VERSION_REWIND,
            Op::Discard | Op::Import(_) | Op::RestartTtl { .. } => VERSION_ATTEMPTS,
            Op::Carve(_) | Op::Fork(ForkOp::Narrow(_)) => VERSION_ATTEMPTS,
            Op::Append(append) if append.is_claim(self.body_len()) => VERSION_ATTEMPTS,
            _ if self.frame_lens().iter().any(Option::is_some) => VERSION_STORAGE,
            Op::Subscription(op) => op.log_format(),
            Op::Clip(_) => VERSION_STORAGE,
            Op::WakeEvent => VERSION_SUBSCRIPTIONS,
            op if self.options.lifecycle.records_snapshot && !matches!(op, Op::Snapshot(_)) => VERSION_STORAGE,
            Op::SequencedCreate(create) if matches!(create.kind, CreateKind::StreamAt(..)) => VERSION_STORAGE,
            Op::KeepAlive | Op::CloseIdle => VERSION_ENDINGS,
            _ if self.options.lifecycle != LifecycleOptions::default() => VERSION_ENDINGS,
            _ if self.options != WriteOptions::default() => VERSION_HISTORY,
            Op::StartHistory { .. }
            | Op::SetRetention(_)
            | Op::Bucket(BucketOp::SetRetention { .. } | BucketOp::Fence { .. }) => VERSION_HISTORY,
            Op::SequencedCreate(_) | Op::EvictProducer(_) => VERSION_SEQUENCED,
            Op::Append(Append {
                if_match: Some(Condition::CreatedBefore(_)),
                ..
            }) => version + RETRY,
            _ => version,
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
        let meta = match (self.log_format(), self.external_body.as_deref()) {
            (version @ (VERSION_HISTORY | VERSION_SUBSCRIPTIONS | VERSION_POOLS), external) => {
                versioned::encode(version, &(external, self.options, self))
            }
            (version @ (VERSION_STORAGE | VERSION_ATTEMPTS | VERSION_REWIND), external) => {
                let fields = (external, self.options, self, self.options.lifecycle, self.frame_lens());
                versioned::encode(version, &fields)
            }
            (version @ VERSION_ENDINGS, external) => {
                versioned::encode(version, &(external, self.options, self, self.options.lifecycle))
            }
            (VERSION_SEQUENCED, external) => versioned::encode(VERSION_SEQUENCED, &(external, self)),
            (version, None) => versioned::encode(version, self),
            (version, Some(external)) => versioned::encode(version, &(external, self)),
        };
        (meta.into(), self.body.clone())
    }

    /// The command of a meta and a body.
    ///
    /// # Errors
    /// When the meta is damaged or of an unknown version.
    pub fn decode(meta: &[u8], body: Bytes) -> Result<Self, BadFormat> {
        let what = "command";
        let found = meta.first().copied().unwrap_or_default();
        let (external, command): (Option<ExternalBody>, Self) = match found {
            VERSION | VERSION_RETRY => (None, versioned::decode(what, found, meta)?),
            VERSION_EXTERNAL | VERSION_EXTERNAL_RETRY => {
                let (external, command) = versioned::decode(what, found, meta)?;
                (Some(external), command)
            }
            VERSION_SEQUENCED => versioned::decode(what, found, meta)?,
            VERSION_HISTORY | VERSION_SUBSCRIPTIONS | VERSION_POOLS => {
                let (external, options, command) = versioned::decode(what, found, meta)?;
                (external, Self { options, ..command })
            }
            VERSION_ENDINGS => {
                let (external, options, command, lifecycle) = versioned::decode(what, found, meta)?;
                let options = WriteOptions { lifecycle, ..options };
                (external, Self { options, ..command })
            }
            _ => {
                // An unknown version is reported as differing from the newest.
                let version = match found {
                    VERSION_STORAGE | VERSION_ATTEMPTS => found,
                    _ => VERSION_REWIND,
                };
                let (mut external, options, mut command, lifecycle, frame_lens) =
                    versioned::decode(what, version, meta)?;
                set_frame_lens(&mut command, &mut external, frame_lens)?;
                if let Op::Import(import) = &mut command.op {
                    import.records_end = version == VERSION_REWIND;
                }
                let options = WriteOptions { lifecycle, ..options };
                (external, Self { options, ..command })
            }
        };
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
