//! Errors of the steps that clean up after a fork.

use std::io;

use node_model::ids::GroupId;
use node_model::stream::StreamName;

use crate::service::error::{ReadError, WriteError};

/// Why a reference or an intent could not be confirmed, narrowed, released or aborted. The step may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot read the index: {0}")]
    Index(#[from] io::Error),
    #[error("the reference to fork {fork} names the wrong group ({group})")]
    WrongGroup { fork: StreamName, group: GroupId },
}
