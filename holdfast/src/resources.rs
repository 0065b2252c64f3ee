//! Loads and validates everything that a configuration refers to. `serve`, SIGHUP and `config check` all call [`Resources::load`], so
//! they cannot disagree. It starts no task, sends no request and writes nothing.

use std::sync::Arc;

use net::{
    clock::{Clock, SystemClock},
    encryption::Encryption,
};
use node::{
    access::Access,
    config::{ColdBackend, Config},
};

use crate::{Failure, access, log, reload::Source, s3, tls, traces};

/// What a node gets from the files and variables that its settings name.
pub(crate) struct Resources {
    pub(crate) access: Arc<Access>,
    pub(crate) encryption: Option<Arc<dyn Encryption>>,
    /// The files behind `access` and `encryption`, which a reload updates.
    pub(crate) sources: Vec<Source>,
}

impl Resources {
    /// # Errors
    /// Everything that is invalid, one line for each part.
    pub(crate) async fn load(config: &Config) -> Result<Self, Failure> {
        let mut sources = Vec::new();
        let access = access::load(&config.access, &mut sources);
        let encryption = tls::open(config, &mut sources);
        let object_store = match config.cold.backend {
            ColdBackend::S3 => s3::check(&config.s3).await,
            // Not a rule of the configuration: the commands that read a backup need no backend.
            _ if config.s3.bucket.is_some() => Err(Failure::refused(
                "s3.bucket: nothing would be tiered or backed up to it: set cold.backend = \"s3\", or remove s3.bucket",
            )),
            ColdBackend::None | ColdBackend::Local => Ok(()),
        };
        let log_filter = log::filter(&config.log).map(drop).map_err(Failure::refused);
        let traces = config.traces.endpoint.as_deref().map(traces::url).transpose();
        let failures = [
            access.as_ref().err(),
            encryption.as_ref().err(),
            object_store.as_ref().err(),
            log_filter.as_ref().err(),
            traces.as_ref().err(),
        ];
        let messages: Vec<&str> = failures.into_iter().flatten().map(|it| it.message.as_str()).collect();
        if !messages.is_empty() {
            return Err(Failure::refused(messages.join("\n")));
        }
        Ok(Self {
            access: access?,
            encryption: encryption?,
            sources,
        })
    }

    /// The warnings that a node with these resources reports.
    pub(crate) fn warnings(&self) -> Vec<String> {
        node::credential_warnings(&self.access, self.encryption.as_deref(), SystemClock.now_ms())
    }
}
