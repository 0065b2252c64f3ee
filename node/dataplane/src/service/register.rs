//! A versioned register: a value that is stored as the last line of a reserved stream.
//!
//! So it is replicated, synced and backed up like everything else. `Stream-Seq` is the version: of two changes that are based on the
//! same version, the state machine accepts one. The callers submit the commands, and handle unknown outcomes.

use bytes::Bytes;
use node_model::stream::{
    Append, Command, Create, Lifetime, Offset, Op, Outcome, Refusal, Retention, StreamName, Trim,
};

const CONTENT_TYPE: &str = "application/x-ndjson";

/// The register in this stream.
pub struct Register(pub StreamName);

impl Register {
    /// Creates its stream.
    pub fn create(&self) -> Command {
        let create = Create {
            content_type: CONTENT_TYPE.into(),
            closed: false,
            if_match: None,
            lifetime: Lifetime::default(),
            retention: Retention::default(),
            retention_default: Retention::default(),
            registry_index: 0,
        };
        Command::new(self.0.clone(), Op::Create(create), Bytes::new())
    }

    /// Stores a version, unless the register has it or a later one.
    pub fn append(&self, version: u64, line: Bytes) -> Command {
        let append = Append {
            content_type: Some(CONTENT_TYPE.into()),
            close: false,
            producer: None,
            // With leading zeros, because sequences are compared as text.
            seq: Some(format!("{version:020}")),
            if_match: None,
        };
        Command::new(self.0.clone(), Op::Append(append), line)
    }

    /// Deletes the versions before an offset. If that fails, the next change deletes them.
    pub fn trim(&self, incarnation: u64, below: Offset) -> Command {
        Command::new(self.0.clone(), Op::Trim(Trim { incarnation, below }), Bytes::new())
    }

    /// What the outcome of [`Register::append`] with this line means.
    pub fn interpret(&self, outcome: &Outcome, line: &[u8]) -> Update {
        match outcome {
            Outcome::Appended { position, .. } => {
                let begin = Offset(position.tail.0 - line.len() as u64);
                Update::Stored(Box::new(self.trim(position.incarnation, begin)))
            }
            Outcome::Refused(Refusal::StreamSeq { .. }) => Update::Conflict,
            Outcome::Refused(Refusal::NotFound) => Update::NoStream,
            _ => Update::Unexpected,
        }
    }
}

/// The result of a change.
pub enum Update {
    /// With the command that deletes the earlier versions.
    Stored(Box<Command>),
    /// Another change came first.
    Conflict,
    NoStream,
    Unexpected,
}
