//! The arguments of `holdfast token create`, and the scopes that they mean.

use std::path::PathBuf;

use clap::Args;
use node::access::{Misspelling, Right, Scope, ScopeError};

use crate::units::{self, Expiry};

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// Token name, unique in the rule file.
    pub(super) name: String,
    /// Permissions to grant: read, append, create, delete, subscribe, operate, metrics.
    #[arg(long, value_name = "RIGHT,…", value_delimiter = ',', required = true)]
    pub(super) rights: Vec<Right>,
    /// Restrict the token to a bucket ("chat"), a stream and those below it ("chat/room-1"), or a prefix ("chat/room-*"); and
    /// subscribe to some ids ("__ds/chat-*"). Can be repeated. Default: all streams and subscriptions.
    #[arg(long, value_name = "STREAMS")]
    on: Vec<String>,
    /// Restrict the token to exactly this stream ("inbox/ann"). Can be repeated, and combined with --on.
    #[arg(long, value_name = "STREAM")]
    stream: Vec<String>,
    /// Validity period (seconds, or 12h, 90d), or its end (2026-07-01T12:00:00Z). Default: no expiry.
    #[arg(long, value_name = "DURATION|TIME", value_parser = units::expiry)]
    pub(super) expires: Option<Expiry>,
    /// Rule file (access.rules). It is created if it does not exist.
    #[arg(long, value_name = "FILE")]
    pub(super) file: PathBuf,
}

impl CreateArgs {
    /// The entries of `on` for the rule file, and warnings about them.
    pub(super) fn scopes(&self) -> Result<(Vec<String>, Vec<String>), ScopeFlagError> {
        let mut scopes = Vec::new();
        let mut warnings = Vec::new();
        for text in &self.on {
            if let Some(misspelling) = Misspelling::of(text) {
                return Err(reject("--on", text, &misspelling));
            }
            Scope::parse(text)?;
            scopes.push(text.clone());
        }
        for text in &self.stream {
            let exact = format!("={}", text.trim_start_matches('='));
            // `chat/room-*` is a mistake only as an exact name.
            match Misspelling::of(text).or_else(|| Misspelling::of(&exact)) {
                Some(list @ Misspelling::List(_)) => return Err(reject("--stream", text, &list)),
                Some(misspelling) => {
                    return Err(ScopeFlagError::NotOneStream(Box::new(reject(
                        "--on",
                        text,
                        &misspelling,
                    ))));
                }
                None => scopes.extend(Scope::parse(&exact)?.iter().map(Scope::to_string)),
            }
        }
        let cluster_wide = self
            .rights
            .iter()
            .find(|right| matches!(right, Right::Operate | Right::Metrics));
        if let Some(right) = cluster_wide.filter(|_| !scopes.is_empty()) {
            let right = right.name();
            warnings.push(format!(
                "{right} applies to the whole cluster; --on and --stream do not limit it"
            ));
        }
        Ok((scopes, warnings))
    }
}

/// Why a value of `--on` or `--stream` is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScopeFlagError {
    #[error(transparent)]
    Invalid(#[from] ScopeError),
    #[error("{text:?} would be matched literally; {remedy}")]
    Misspelled { text: String, remedy: String },
    #[error("--stream takes one name: {0}")]
    NotOneStream(Box<Self>),
}

fn reject(flag: &str, text: &str, misspelling: &Misspelling) -> ScopeFlagError {
    ScopeFlagError::Misspelled {
        text: text.to_owned(),
        remedy: misspelling.remedy("omit --on", |item| format!("{flag} {item}"), " "),
    }
}
